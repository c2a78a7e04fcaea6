//! A sharded cluster: config servers and shards of one member each, and a mongos.

mod router;
mod shared;
mod transaction;

use anyhow::{Context, Result};
use bson::doc;
use futures::future::try_join_all;

pub use router::Router;
pub(crate) use router::split;
pub use shared::Shared;
pub use transaction::Transaction;

use crate::environment::TestEnvironment;
use crate::mongos::Mongos;
use crate::replica_set::{ReplicaSet, ReplicaSetSpec};

/// The name of the config servers' replica set.
pub const CONFIG: &str = "cfg";

/// A running cluster. Dropping it kills its servers.
#[derive(Debug)]
pub struct Cluster {
    spec: ReplicaSetSpec,
    mongos: Option<Mongos>,
    config: ReplicaSet,
    shards: Vec<ReplicaSet>,
}

impl Cluster {
    /// Starts config servers, shards `sh0`, `sh1`, … and a mongos, and joins them. The balancer is off.
    pub async fn start(env: &TestEnvironment, shards: usize) -> Result<Cluster> {
        Cluster::start_with(env, shards, ReplicaSetSpec::single()).await
    }

    /// Like [`Cluster::start`], with these options for every replica set.
    pub async fn start_with(env: &TestEnvironment, shards: usize, spec: ReplicaSetSpec) -> Result<Cluster> {
        let mut cluster = Cluster::apart(env, shards, spec).await?;
        cluster.start_mongos(env).await?;
        for shard in &cluster.shards {
            cluster.join(shard).await?;
        }
        cluster.router().await?.run("admin", doc! { "balancerStop": 1 }).await?;
        Ok(cluster)
    }

    /// Starts config servers and shards without joining them, and no mongos.
    pub async fn apart(env: &TestEnvironment, shards: usize, spec: ReplicaSetSpec) -> Result<Cluster> {
        let config = env.replica_set(member(&spec, CONFIG, "--configsvr"));
        let shards = try_join_all((0..shards).map(|number| env.replica_set(shard(&spec, number))));
        let (config, shards) = tokio::try_join!(config, shards)?;
        Ok(Cluster {
            spec,
            mongos: None,
            config,
            shards,
        })
    }

    /// Starts a mongos for a cluster that has none.
    pub async fn start_mongos(&mut self, env: &TestEnvironment) -> Result<()> {
        self.mongos = Some(Mongos::start(&self.config, &env.new_folder("mongos")?).await?);
        Ok(())
    }

    /// Starts another shard and adds it to the cluster.
    pub async fn add_shard(&mut self, env: &TestEnvironment) -> Result<()> {
        self.start_shard(env).await?;
        self.join(&self.shards[self.shards.len() - 1]).await
    }

    /// Starts another shard without adding it.
    pub async fn start_shard(&mut self, env: &TestEnvironment) -> Result<()> {
        let shard = env.replica_set(shard(&self.spec, self.shards.len())).await?;
        self.shards.push(shard);
        Ok(())
    }

    async fn join(&self, shard: &ReplicaSet) -> Result<()> {
        let command = doc! { "addShard": format!("{}/{}", shard.name(), shard.member(0).address()) };
        self.router().await?.run("admin", command).await.map(drop)
    }

    /// Shuts every mongod down cleanly, restarts it, and waits until it takes writes.
    pub async fn restart(&mut self) -> Result<()> {
        for set in [&mut self.config].into_iter().chain(&mut self.shards) {
            set.restart_member(0).await?;
        }
        Ok(())
    }

    /// The connection string of the mongos; without one, that of the config servers.
    pub fn uri(&self) -> String {
        self.mongos.as_ref().map_or_else(|| self.config.uri(), Mongos::uri)
    }

    /// The port of the mongos.
    pub fn mongos_port(&self) -> Result<u16> {
        Ok(self.mongos.as_ref().context("the cluster has no mongos")?.port())
    }

    /// The config servers.
    pub fn config(&self) -> &ReplicaSet {
        &self.config
    }

    /// The config servers, to stop, kill or restart their member.
    pub fn config_mut(&mut self) -> &mut ReplicaSet {
        &mut self.config
    }

    /// A shard.
    pub fn shard(&self, number: usize) -> &ReplicaSet {
        &self.shards[number]
    }

    /// A shard, to stop, kill or restart its member.
    pub fn shard_mut(&mut self, number: usize) -> &mut ReplicaSet {
        &mut self.shards[number]
    }

    /// The replica sets of the shards.
    pub fn shards(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.shards.iter()
    }

    /// Creates a router, with its own connections.
    pub async fn router(&self) -> Result<Router> {
        let mongos = self.mongos.as_ref().context("the cluster has no mongos")?;
        Router::connect(mongos, [&self.config].into_iter().chain(&self.shards)).await
    }
}

fn shard(spec: &ReplicaSetSpec, number: usize) -> ReplicaSetSpec {
    member(spec, &format!("sh{number}"), "--shardsvr")
}

fn member(spec: &ReplicaSetSpec, name: &str, role: &str) -> ReplicaSetSpec {
    let mut spec = spec.clone().not_replayable().oplog_mib(256);
    spec.name = name.to_owned();
    spec.mongod.arguments.push(role.to_owned());
    spec
}

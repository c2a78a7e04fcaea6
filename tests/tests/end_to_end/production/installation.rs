//! Three daemons with TLS and encryption, two agents, a versioned bucket, a slow second copy, a webhook and a follower. They back up
//! a sharded cluster as `shop`, and a filtered replica set as `default`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use headwater_tests::bank::Bank;
use headwater_tests::certificates::Authority;
use headwater_tests::firewall::Firewall;
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::notified::Services;
use headwater_tests::s3::{self, S3};
use headwater_tests::sharded::{Cluster, Shared};
use headwater_tests::slow_link::SlowLink;
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, ThreeDaemons};
use serde_json::Value;

use crate::follow::setup::follow;

pub const BANK: Bank = Bank { shards: 2, each: 60 };
/// The names of the deployments.
pub const DEPLOYMENTS: [&str; 2] = ["shop", "default"];
/// The config servers, the shards and the replica set.
pub const SETS: usize = BANK.shards + 2;
/// The database of the workload that the filter leaves out.
pub const EXCLUDED: &str = "Lager-2";
/// The prefix of the store in its bucket, and of the copy in its own.
pub const PREFIX: &str = "prod";

/// Caches that fill within minutes, and an allocator that returns what is freed. Memory that still grows is then a leak.
const SMALL_MEMORY: [(&str, &str); 5] = [
    ("HEADWATER_HEAD_BLOCK_CACHE", "4MiB"),
    ("HEADWATER_HEAD_MEMTABLE_BUDGET", "4MiB"),
    ("MALLOC_MMAP_THRESHOLD_", "131072"),
    ("MALLOC_TRIM_THRESHOLD_", "131072"),
    ("MALLOC_TOP_PAD_", "131072"),
];

/// The servers of MongoDB.
pub struct Sources {
    pub cluster: Shared,
    pub set: ReplicaSet,
    pub standby: ReplicaSet,
}

impl Sources {
    pub async fn start(env: &TestEnvironment) -> Result<Sources> {
        let spec = ReplicaSetSpec::single().not_replayable();
        // A client that lost its connection leaves transactions open, which block others until the servers abort them.
        let of_cluster = spec.clone().parameter("transactionLifetimeLimitSeconds", 10);
        let (cluster, set, standby) = tokio::try_join!(
            Cluster::start_with(env, BANK.shards, of_cluster),
            env.replica_set(spec.clone()),
            env.replica_set(spec),
        )?;

        BANK.open(&mut cluster.router().await?).await?;
        Ok(Sources {
            cluster: Shared::new(cluster),
            set,
            standby,
        })
    }
}

/// The ways of the processes to all that they need.
pub struct Firewalls {
    pub store: Firewall,
    pub copy: Firewall,
    pub webhook: Firewall,
    pub source: Firewall,
    pub standby: Firewall,
}

impl Firewalls {
    pub fn open(&self) {
        for firewall in [&self.store, &self.copy, &self.webhook, &self.source, &self.standby] {
            firewall.open();
        }
    }
}

pub struct Installation<'a> {
    pub env: &'a TestEnvironment,
    pub sources: &'a Sources,
    pub daemons: ThreeDaemons,
    pub firewalls: Firewalls,
    pub store: S3,
    pub copy: S3,
    pub services: Services,
    pub master_keys: PathBuf,
    pub is_store_full: Arc<AtomicBool>,
    /// The number of the follower's restore.
    pub follower: u64,
    _links: (HttpFront, SlowLink),
}

impl<'a> Installation<'a> {
    pub async fn start(env: &'a TestEnvironment, sources: &'a Sources) -> Result<Installation<'a>> {
        let (store, copy, services) = tokio::try_join!(S3::start_versioned(), S3::start(), Services::start())?;
        let is_store_full = Arc::new(AtomicBool::new(false));
        let quota = HttpFront::before(store.port(), rejecting_writes(is_store_full.clone())).await?;
        let slow_link = SlowLink::to(copy.port()).await?;

        let webhook = services.url("hook");
        let webhook_port = port_of(&webhook)?;
        let firewalls = Firewalls {
            store: Firewall::before(quota.port()).await?,
            copy: Firewall::before(port_of(&slow_link.uri())?).await?,
            webhook: Firewall::before(webhook_port).await?,
            source: Firewall::before(sources.set.member(0).port()).await?,
            standby: Firewall::before(sources.standby.member(0).port()).await?,
        };
        let webhook = webhook.replace(&format!(":{webhook_port}/"), &format!(":{}/", firewalls.webhook.port()));

        let master_keys = env.path().join("master.keys");
        let headwater = configured(env, &firewalls, &master_keys.to_string_lossy()).await?;
        let daemons =
            ThreeDaemons::start_with_clocks(headwater.with_env("HEADWATER_ALERTS_WEBHOOK", &webhook), 3).await?;
        let mut installation = Installation {
            env,
            sources,
            daemons,
            firewalls,
            store,
            copy,
            services,
            master_keys,
            is_store_full,
            follower: 0,
            _links: (quota, slow_link),
        };
        installation.back_up().await?;
        Ok(installation)
    }

    async fn back_up(&mut self) -> Result<()> {
        let cluster = self.sources.cluster.cluster().await.uri();
        let set = self.firewalls.source.uri();
        self.ask(&format!("deployment add shop --uri {cluster}")).await?;
        self.ask(&format!("deployment add default --uri {set} --ns-exclude {EXCLUDED}.*"))
            .await?;
        for agent in 0..2 {
            self.daemons.start_agent(agent)?;
        }
        self.until_protected().await?;

        self.follower = follow(self.daemons.commands(), &self.firewalls.standby.uri(), "").await?;
        Ok(())
    }

    /// Runs a command whose arguments have no spaces. It must succeed.
    pub async fn ask(&self, line: &str) -> Result<Value> {
        let arguments = Vec::from_iter(line.split_whitespace());
        self.daemons.commands().json(&arguments).await
    }

    /// Repeats such a command until it succeeds, and `wanted` finds a value in its output.
    pub async fn until<T>(&self, what: &str, line: &str, wanted: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let arguments = Vec::from_iter(line.split_whitespace());
        match self.daemons.until(what, &arguments, wanted).await {
            Ok(found) => Ok(found),
            Err(error) => Err(error.context(format!("{line}: {:?}", self.ask(line).await))),
        }
    }

    /// Waits until every replica set is protected, and no process lacks anything.
    pub async fn until_protected(&self) -> Result<()> {
        let are_protected = |status: &Value| {
            let sets = status["replica_sets"].as_array()?.iter();
            let protected = sets.filter(|set| set["state"] == "protected" && !set["restorable"].is_null());
            (protected.count() == SETS).then_some(())
        };
        self.until("all to be protected", "status", are_protected).await?;

        // A channel is not probed, so it counts as lacking until a notification succeeds.
        let are_able = |view: &Value| {
            let mut unable = view["unable"].as_array().into_iter().flatten();
            unable.all(|one| one["need"] == "channel webhook").then_some(())
        };
        self.until("all to be able", "cluster status", are_able).await
    }
}

/// The settings of the guide, and a copy that keeps only what its window needs.
async fn configured(env: &TestEnvironment, firewalls: &Firewalls, master_keys: &str) -> Result<Headwater> {
    let mut headwater = env.headwater()?;
    headwater.json(&["key", "new", "--to", master_keys]).await?;
    let authority = Authority::new(&env.new_folder("tls")?)?;
    let certificate = authority.sign("daemon")?;

    let copy = s3::uri(firewalls.copy.port(), PREFIX);
    let retention = "{base: 0d, daily: 0d, weekly: 0w, monthly: 0, window: 1h}";
    let copies = format!("[{{name: vault, uri: '{copy}', interval: 5s, retention: {retention}}}]");
    for (name, value) in SMALL_MEMORY {
        headwater = headwater.with_env(name, value);
    }
    Ok(headwater
        .with_tls(&authority.file(), &certificate)
        .with_store(&s3::uri(firewalls.store.port(), PREFIX))
        .with_env("HEADWATER_STORE_COPIES", &copies)
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", master_keys)
        .with_env("HEADWATER_ENCRYPTION_BY_DEFAULT", "on"))
}

fn rejecting_writes(is_full: Arc<AtomicBool>) -> impl FnMut(&Request) -> Mishap {
    move |request| {
        if request.method == "PUT" && is_full.load(Ordering::SeqCst) {
            Mishap::Answered(403, "QuotaExceeded")
        } else {
            Mishap::None
        }
    }
}

fn port_of(url: &str) -> Result<u16> {
    reqwest::Url::parse(url)?.port().context("the address has no port")
}

//! The directories of a new sharded cluster. They get what [`crate::rebuild`] writes through servers, so a mongos works as
//! soon as the members have started.

use bson::oid::ObjectId;
use bson::{Bson, Timestamp, doc};
use headwater_dbpath::{Seed, derived_id};
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::{Namespace, Ts};
use headwater_point_in_time::source::SourceError;
use headwater_protocol::admin::ClusterHosts;
use headwater_protocol::error::RequestError;

use super::Sender;
use super::contents::{Compatibility, Contents, Documents, id_of, version_collection, version_row};
use super::plan::renamed_sets;
use crate::load::server_settings::{Acknowledgers, PARAMETERS, rows};
use crate::rebuild::settle::{CARDINALITY, NO_PLACEMENT_HISTORY};
use crate::rebuild::tables::{TABLES, TableAdapter};
use crate::rebuild::{OldCluster, identity};
use crate::reconcile::{Written, reconcile};

/// What all directories agree on, also if separate commands write them.
struct Cluster<'a> {
    old: &'a OldCluster,
    at: Ts,
    compatibility: Compatibility,
    id: Bson,
    /// `SET/HOST,…` of the config servers.
    config: String,
    adapter: TableAdapter,
}

impl Sender {
    /// Sends the directories of a cluster. `config` is the name of the config servers' replica set.
    pub async fn cluster(&mut self, old: &OldCluster, config: &str, new: &ClusterHosts) -> Result<(), RequestError> {
        let routing = &old.catalog.routing;
        let shard_of = |member: &str| match routing.shard_named(member) {
            Some(shard) if member != config => shard,
            _ => CONFIG_SHARD,
        };
        let hosts = new
            .hosts
            .keys()
            .map(|member| (shard_of(member).to_owned(), new.address(member)));
        let shards = new
            .hosts
            .iter()
            .filter(|(member, _)| routing.shards().contains_key(shard_of(member)));
        let acknowledgers = shards.map(|(_, hosts)| Acknowledgers::untagged(hosts.len())).collect();

        // The id is not random, so that separate commands give their directories the same one.
        let at = Ts::from(self.at);
        let addresses: Vec<String> = new.hosts.keys().map(|member| new.address(member)).collect();
        let id = ObjectId::from_bytes(derived_id(
            "cluster",
            format!("{at} {}", addresses.join(" ")).as_bytes(),
        ));

        let compatibility = Compatibility::of(&*old.catalog.config).await?;
        let cluster = Cluster {
            old,
            at,
            id: id.into(),
            config: new.address(config),
            adapter: TableAdapter::new(&old.catalog, hosts.collect(), compatibility.release, acknowledgers),
            compatibility,
        };

        let mut written = Written::default();
        let mut left_out = Vec::new();
        for (member, hosts) in &new.hosts {
            let seed = Seed {
                name: new.set_of(member).to_owned(),
                members: hosts.clone(),
                is_config: member == config,
            };
            // The other members count too, since other commands write their directories from the same plan.
            let mut contents = cluster.member_contents(shard_of(member), seed).await?;
            written.join(std::mem::take(&mut contents.written));
            left_out.append(&mut contents.left_out);
            if new.only.as_ref().is_none_or(|only| only == member) {
                self.directory(contents, &old.planned).await?;
            }
        }

        left_out.extend(cluster.adapter.left_out());
        self.left_out = reconcile(&old.planned, &written, left_out);
        self.remarks.extend(renamed_sets(routing, new));
        self.remarks.extend_from_slice(&old.planned.remarks);
        self.remarks.extend(cluster.adapter.warnings());
        if cluster.compatibility.release < (8, 3) {
            self.remarks.push(NO_PLACEMENT_HISTORY.to_owned());
        }
        Ok(())
    }
}

impl Cluster<'_> {
    /// The contents of the directory of one shard, or of the config servers.
    async fn member_contents(&self, shard: &str, seed: Seed) -> Result<Contents<'_>, SourceError> {
        let catalog = &self.old.catalog;
        let config = &*self.old.catalog.config;
        let mut contents = Contents::new(Some(seed.clone()), &self.compatibility)?;
        if let Some((owned, chosen)) = self.old.shards.iter().find(|(owned, _)| owned.shard() == shard) {
            let has_view = |series: &Namespace| series.db == "admin" || catalog.routing.is_primary(shard, series);
            contents.add_chosen(owned, chosen, &has_view).await?;
        }

        if !seed.is_config || version_row(config, "shardIdentity").await?.is_some() {
            contents.add_rows(&version_collection(), [identity(shard, &self.id, &self.config)])?;
        }

        let parameters = Namespace::new("config", PARAMETERS);
        contents.add_settings(config, &parameters).await?;

        // Early releases of 7.0 do not know this parameter.
        let is_known = self.compatibility.release >= (8, 0)
            || rows(config, &parameters)
                .await?
                .iter()
                .any(|row| id_of(row) == CARDINALITY);
        if is_known && self.old.shards.len() > 1 {
            let row = doc! { "_id": CARDINALITY, "clusterParameterTime": Timestamp::from(self.at), "hasTwoOrMoreShards": true };
            contents.add_rows(&parameters, [row])?;
        }

        if seed.is_config {
            contents.add_chosen(config, &self.old.config_chosen, &|_| true).await?;
            contents.add_rows(
                &Namespace::new("config", "version"),
                [doc! { "_id": 1, "clusterId": &self.id }],
            )?;
            for table in config.collections() {
                let Namespace { db, coll } = &table.namespace;
                if db == "config" && TABLES.contains(&coll.as_str()) {
                    let rows = Documents::Table(self.adapter.table(catalog, coll).await?);
                    contents.add(table.namespace.clone(), &table, rows)?;
                    contents.written.add(&table.namespace);
                }
            }
        }
        Ok(contents)
    }
}

//! The directories of a new sharded cluster. They get what [`crate::rebuild`] writes through servers, so a mongos works as
//! soon as the members have started.

use bson::oid::ObjectId;
use bson::{Bson, Timestamp, doc};
use headwater_dbpath::{Seed, derived_id};
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::{Namespace, Ts};
use headwater_protocol::admin::ClusterHosts;
use headwater_protocol::agent::Refusal;

use super::Sender;
use super::contents::{Compatibility, Contents, Documents, id_of, version_row, versions};
use crate::load::server_settings::{PARAMETERS, rows};
use crate::rebuild::settle::{CARDINALITY, NO_PLACEMENT_HISTORY};
use crate::rebuild::tables::{Change, TABLES};
use crate::rebuild::{OldCluster, identity};
use crate::source::SourceFault;

/// What all directories agree on, also if separate commands write them.
struct Cluster<'a> {
    old: &'a OldCluster,
    at: Ts,
    compatibility: Compatibility,
    id: Bson,
    /// `SET/HOST,…` of the config servers.
    config: String,
    tables: Change,
}

impl Sender {
    /// Sends the directories of a cluster. `config` is the name of the config servers' replica set.
    pub async fn cluster(&mut self, old: &OldCluster, config: &str, new: &ClusterHosts) -> Result<(), Refusal> {
        let address = |set: &str| {
            format!(
                "{set}/{}",
                new.hosts.get(set).map_or(String::new(), |hosts| hosts.join(","))
            )
        };
        let of_shard = |shard: &String| {
            (
                shard.clone(),
                address(if shard == CONFIG_SHARD { config } else { shard }),
            )
        };
        let all: Vec<String> = new.hosts.keys().map(|set| address(set)).collect();
        let (at, compatibility) = (Ts::from(self.at), Compatibility::of(&*old.catalog.config).await?);
        let cluster = Cluster {
            old,
            at,
            id: ObjectId::from_bytes(derived_id("cluster", format!("{at} {}", all.join(" ")).as_bytes())).into(),
            config: address(config),
            tables: Change::new(
                &old.catalog,
                old.catalog.shards.keys().map(of_shard).collect(),
                compatibility.release,
            ),
            compatibility,
        };
        for (name, hosts) in &new.hosts {
            if new.only.as_ref().is_none_or(|only| only == name) {
                let seed = Seed {
                    name: name.clone(),
                    members: hosts.clone(),
                    is_config: name == config,
                };
                self.directory(cluster.member(seed).await?).await?;
            }
        }
        self.remarks.extend(cluster.tables.remarks());
        if cluster.compatibility.release < (8, 3) {
            self.remarks.push(NO_PLACEMENT_HISTORY.to_owned());
        }
        Ok(())
    }
}

impl Cluster<'_> {
    async fn member(&self, seed: Seed) -> Result<Contents<'_>, SourceFault> {
        let (catalog, config) = (&self.old.catalog, &*self.old.catalog.config);
        let shard = if seed.is_config { CONFIG_SHARD } else { &seed.name };
        let mut contents = Contents::new(Some(seed.clone()), &self.compatibility)?;
        if let Some((owned, chosen)) = self.old.shards.iter().find(|(owned, _)| owned.shard() == shard) {
            contents
                .add_chosen(owned, chosen, &|series| catalog.routing.is_primary(shard, series))
                .await?;
        }
        if !seed.is_config || version_row(config, "shardIdentity").await?.is_some() {
            contents.add_rows(&versions(), [identity(shard, &self.id, &self.config)])?;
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
            contents.add_chosen(config, &self.old.config_chosen, &|_| false).await?;
            contents.add_rows(
                &Namespace::new("config", "version"),
                [doc! { "_id": 1, "clusterId": &self.id }],
            )?;
            for table in config.collections() {
                let Namespace { db, coll } = &table.namespace;
                if db == "config" && TABLES.contains(&coll.as_str()) {
                    let rows = Documents::Table(self.tables.table(catalog, coll).await?);
                    contents.add(table.namespace.clone(), &table, rows)?;
                }
            }
        }
        Ok(contents)
    }
}

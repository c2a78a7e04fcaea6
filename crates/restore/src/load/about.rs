//! What a target reports about its version and its role.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use headwater_mongo::provider::Provider;
use headwater_mongo::shard_identity;

use super::target::first_batch;
use super::{LoadError, Target};

/// What a target reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetInfo {
    /// Its version.
    pub version: String,
    /// Empty if the user may not read it.
    pub fcv: String,
    /// The members with data that are not hidden.
    pub hosts: BTreeSet<String>,
    /// Whether it takes writes.
    pub writable: bool,
    /// Whether it is a mongos.
    pub sharded: bool,
    /// Whether it is a member of a replica set.
    pub in_a_set: bool,
    /// Whether it is a config server.
    pub config_server: bool,
    /// The name of the shard that it is; empty if the user may not read the name.
    pub shard: Option<String>,
    /// The service that hosts it.
    pub provider: Option<Provider>,
}

impl Target {
    /// Asks the target about itself.
    pub async fn about(&self) -> Result<TargetInfo, LoadError> {
        let hello = self.run("admin", &doc! { "hello": 1 }).await?;
        if let Some(provider) = Provider::of_hello(&hello) {
            self.provider.get_or_init(|| provider);
        }

        let build = self.run("admin", &doc! { "buildInfo": 1 }).await?;
        let sharded = hello.get_str("msg").is_ok_and(|msg| msg == "isdbgrid");
        let writable = hello.get_bool("isWritablePrimary").unwrap_or(false);

        let fcv = self.compatibility(sharded).await?.unwrap_or_default();
        let hosts = ["hosts", "passives"]
            .into_iter()
            .flat_map(|list| hello.get_array(list))
            .flatten();

        Ok(TargetInfo {
            version: build.get_str("version").unwrap_or_default().to_owned(),
            fcv,
            hosts: hosts.filter_map(Bson::as_str).map(str::to_owned).collect(),
            writable,
            provider: self.provider.get().copied(),
            sharded,
            in_a_set: hello.contains_key("setName"),
            config_server: hello.contains_key("configsvr"),
            shard: if sharded || !writable {
                None
            } else {
                self.shard_name(&hello).await?
            },
        })
    }

    /// The feature compatibility version; `None` if the user may not read it. A mongos has none, but shows that of its config
    /// servers.
    async fn compatibility(&self, is_mongos: bool) -> Result<Option<String>, LoadError> {
        const NAME: &str = "featureCompatibilityVersion";
        let found = if is_mongos {
            let find = doc! { "find": "system.version", "filter": { "_id": NAME } };
            let reply = self.ask("admin", &find).await?;
            reply.and_then(|reply| first_batch(&reply).next().cloned())
        } else {
            let reply = self.ask("admin", &doc! { "getParameter": 1, NAME: 1 }).await?;
            reply.and_then(|reply| reply.get_document(NAME).ok().cloned())
        };
        Ok(found.and_then(|found| found.get_str("version").ok().map(str::to_owned)))
    }

    async fn shard_name(&self, hello: &Document) -> Result<Option<String>, LoadError> {
        Ok(match self.ask("admin", &shard_identity::command()).await? {
            Some(reply) => shard_identity::name(&reply),
            // Members of clusters have this field in every answer before 7.0.
            None => hello.contains_key("lastCommittedOpTime").then(String::new),
        })
    }
}

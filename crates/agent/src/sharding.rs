//! Sharded clusters: which replica sets they consist of, and how to reach each.

use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_model::DeploymentName;
use headwater_model::ids::CONFIG_SHARD;
use headwater_protocol::agent::{ClusterReport, MemberReport};

use crate::context::StreamError;
use crate::source::{Hello, Member, Source, SourceError};

/// Time between two inspections of a cluster.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Reads which members a cluster has, from a mongos or a config server.
pub async fn read_topology(source: &Source, deployment: &DeploymentName) -> Result<ClusterReport, StreamError> {
    let (node, hello) = source.primary_or_only_member().await?;
    let version = rows(&node, "config", "version").await?;
    let cluster = version.first().and_then(|row| row.get_object_id("clusterId").ok());
    let Some(cluster) = cluster else {
        return Err(StreamError::refused(
            "the config servers belong to no cluster yet: config.version has no clusterId",
            "add the first shard with sh.addShard(), then check `headwater status` again",
        ));
    };

    let shards = rows(&node, "config", "shards").await?;
    let members = members(config_servers(&node, &hello).await?, &shards)?;
    Ok(ClusterReport {
        deployment: deployment.clone(),
        cluster: cluster.to_hex(),
        members,
    })
}

/// Explains a failed connection to a member, whose hosts the user has never typed.
pub(crate) fn member_error(set: &str, error: SourceError) -> SourceError {
    match error {
        SourceError::Lost(reason) => {
            SourceError::Lost(format!("{reason}; the cluster lists these hosts as its member {set}"))
        }
        SourceError::Login(reason) => SourceError::Login(format!(
            "the cluster's member {set} rejects the login, and each shard needs the user too: {reason}"
        )),
        other => other,
    }
}

/// The members of a cluster, from its config servers and the rows of `config.shards`.
fn members(config_servers: MemberReport, shards: &[Document]) -> Result<Vec<MemberReport>, StreamError> {
    let mut members = vec![config_servers];
    for shard in shards {
        if shard.get_str("_id").is_ok_and(|name| name == CONFIG_SHARD) {
            // The backup of the config servers has all their databases. A restore reads from the routing tables whether
            // they were a shard at its instant, so the backup continues when they become one or stop being one.
            continue;
        }
        members.push(shard_of(shard).ok_or_else(|| {
            let detail = format!(
                "config.shards has an entry without a replica set: {:?}",
                shard.get("_id")
            );
            StreamError::refused(detail, "a shard must be a replica set")
        })?);
    }

    for (index, member) in members.iter().enumerate() {
        if members[..index].iter().any(|other| other.set == member.set) {
            let detail = format!("two members of the cluster are called {}", member.set);
            return Err(StreamError::refused(
                detail,
                "replica sets of one cluster need different names",
            ));
        }
    }
    Ok(members)
}

/// All majority-committed documents of a small collection.
async fn rows(node: &Member, db: &str, collection: &str) -> Result<Vec<Document>, SourceError> {
    let find = doc! {
        "find": collection, "sort": { "_id": 1 }, "batchSize": 2000, "singleBatch": true,
        "readConcern": { "level": "majority" },
    };
    let batch = node.single_batch(db, find).await?;
    Ok(batch.iter().filter_map(Bson::as_document).cloned().collect())
}

/// The set of the config servers. They report it themselves; a mongos has it in its shard map.
async fn config_servers(node: &Member, hello: &Hello) -> Result<MemberReport, StreamError> {
    if let Some(set) = &hello.set {
        return Ok(MemberReport {
            set: set.clone(),
            shard: None,
            hosts: hello.members.clone(),
        });
    }

    let map = node.command("admin", doc! { "getShardMap": 1 }).await?;
    let connection = map.get_document("map").and_then(|map| map.get_str("config"));
    let config = connection.ok().and_then(split_set_and_hosts);
    let (set, hosts) = config
        .ok_or_else(|| StreamError::refused("the mongos does not name its config servers", "use another mongos"))?;
    Ok(MemberReport {
        set,
        shard: None,
        hosts,
    })
}

/// A row of `config.shards`.
fn shard_of(row: &Document) -> Option<MemberReport> {
    let (set, hosts) = split_set_and_hosts(row.get_str("host").ok()?)?;
    Some(MemberReport {
        set,
        shard: Some(row.get_str("_id").ok()?.to_owned()),
        hosts,
    })
}

/// Splits `set/host:port,host:port` into the set's name and the hosts.
fn split_set_and_hosts(connection: &str) -> Option<(String, Vec<String>)> {
    let (set, hosts) = connection.split_once('/')?;
    let hosts: Vec<String> = hosts
        .split(',')
        .filter(|host| !host.is_empty())
        .map(str::to_owned)
        .collect();
    (!set.is_empty() && !hosts.is_empty()).then(|| (set.to_owned(), hosts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_read_from_its_row() {
        let row = doc! { "_id": "shard0", "host": "rs0/a:1,b:1", "state": 1 };
        let member = shard_of(&row).unwrap();
        assert_eq!((member.set.as_str(), member.shard.as_deref()), ("rs0", Some("shard0")));
        assert_eq!(member.hosts, ["a:1", "b:1"]);
        assert!(shard_of(&doc! { "_id": "old", "host": "a:1" }).is_none());
    }

    #[test]
    fn config_servers_that_are_a_shard_too_are_one_member() {
        let config_servers = MemberReport {
            set: "cfg".to_owned(),
            shard: None,
            hosts: vec!["a:1".to_owned()],
        };
        let config = doc! { "_id": "config", "host": "cfg/a:1", "state": 1 };
        let shard = doc! { "_id": "s1", "host": "s1/b:1", "state": 1 };
        let found = members(config_servers.clone(), std::slice::from_ref(&shard)).unwrap();
        assert_eq!(
            found.iter().map(|member| &member.set[..]).collect::<Vec<_>>(),
            ["cfg", "s1"]
        );
        assert_eq!(members(config_servers, &[config, shard]).unwrap(), found);
    }
}

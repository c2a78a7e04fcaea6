//! What servers do themselves when shards are added and collections are sharded by commands, and miss when
//! the routing tables are written directly. Found by experiments with 6.0.16, 7.0.34, 8.0.23 and 8.3.7.

use bson::{Timestamp, doc};
use futures::future::join_all;
use headwater_model::Namespace;

use super::NewCluster;
use crate::load::documents::duplicates;
use crate::load::target::{code, error_code, majority};
use crate::load::{LoadError, Target};

/// The cluster parameter that `addShard` sets with the second shard.
pub(crate) const CARDINALITY: &str = "shardedClusterCardinalityForDirectConns";

/// The remark for a new cluster whose history of placements is not filled.
pub(crate) const NO_PLACEMENT_HISTORY: &str = "change streams of the new cluster ask every shard, because config.placementHistory \
     is empty: run on a mongos db.adminCommand({ resetPlacementHistory: 1 })";

/// Records on every member that the cluster has several shards. Without that, shards from 8.0 on move no chunks. No
/// command lets a user set this parameter, so its row is written.
pub(super) async fn record_several_shards(new: &NewCluster) -> Result<(), LoadError> {
    let ask = doc! { "getClusterParameter": CARDINALITY };
    let now = match new.config.try_run("admin", &ask).await {
        Ok(reply) => reply.get("operationTime").cloned(),
        // Early releases of 7.0 lack the parameter, and an older feature compatibility version switches it off.
        Err(error) if matches!(error_code(&error), Some(code::NO_SUCH_KEY | code::BAD_VALUE)) => return Ok(()),
        Err(error) => return Err(new.config.error("getClusterParameter", &error)),
    };

    let row = doc! { "clusterParameterTime": now, "hasTwoOrMoreShards": true };
    let update = doc! { "q": { "_id": CARDINALITY }, "u": row, "upsert": true };
    let command = doc! { "update": "clusterParameters", "updates": [update], "writeConcern": majority() };
    for target in new.shards.values().chain([&new.config]) {
        let reply = target.run("config", &command).await?;
        duplicates(&reply, false)
            .map_err(|detail| LoadError::of_content(format!("the cluster parameter {CARDINALITY}"), detail))?;
    }
    Ok(())
}

/// Makes the shards read the routing tables. A primary caches that a collection is unsharded when it creates it, and no
/// mongos corrects a shard that has no chunk of it. The command that flushes this cache needs a right of the servers
/// themselves, but a read with a newer shard version has the same effect.
pub(super) async fn refresh_routing(config: &Target, shards: &[&Target]) -> Result<(), LoadError> {
    let find = doc! { "find": "collections", "projection": { "lastmodEpoch": 1, "timestamp": 1 }, "maxTimeMS": 0 };
    let rows = config.listed("config", &find).await;
    for row in rows.map_err(|error| config.error("find in config.collections", &error))? {
        let name = row.get_str("_id").ok().and_then(Namespace::parse);
        let Some(name) = name.filter(|name| name.db != "config") else {
            continue;
        };

        let without_chunks = Timestamp { time: 0, increment: 0 };
        let version =
            doc! { "e": row.get("lastmodEpoch").cloned(), "t": row.get("timestamp").cloned(), "v": without_chunks };
        let read = doc! { "find": &name.coll, "filter": { "_id": { "$in": [] } }, "shardVersion": version };

        let replies = join_all(shards.iter().map(|shard| shard.try_run(&name.db, &read))).await;
        for (shard, reply) in shards.iter().zip(replies) {
            // A shard that has chunks rejects this version, after it has read its own.
            if let Err(error) = reply
                && error_code(&error) != Some(code::STALE_CONFIG)
            {
                return Err(shard.error(&format!("find in {name}"), &error));
            }
        }
    }
    Ok(())
}

/// Makes the config servers fill `config.placementHistory` from the routing tables. From 7.0 on, change streams read
/// there which shards they need. The table of the old cluster has its times and shards, so it is not restored. Returns
/// a remark if the user must do it.
pub(super) async fn fill_placement_history(config: &Target) -> Option<String> {
    let command = doc! { "_configsvrResetPlacementHistory": 1, "writeConcern": majority() };
    let error = config.try_run("admin", &command).await.err()?;
    // Servers before 7.0 have no such table. 8.3 rejects the command to everyone.
    let is_unneeded = |code| [code::COMMAND_NOT_FOUND, code::COMMAND_NOT_SUPPORTED].contains(&code);
    if error_code(&error).is_some_and(is_unneeded) {
        return None;
    }
    Some(NO_PLACEMENT_HISTORY.to_owned())
}

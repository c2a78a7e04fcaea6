//! Finds the unfinished operations in the images of a checkpoint, because of which it could not be restored without its oplog.
//!
//! | collection | where | what counts |
//! |---|---|---|
//! | `config.system.sharding_ddl_coordinators` | primary shard | every operation that needs a history, since a snapshot outlives its oplog |
//! | `config.shards` | config servers | a shard that is no member of the checkpoint |
//!
//! Migrations of chunks and reshardings do not count: the routing tables of the same point in time say which documents
//! belong to a shard.

use bson::Document;
use headwater_daemon_context::work::WorkError;
use headwater_head::Head;
use headwater_model::limits;
use headwater_point_in_time::routing::Shards;
use headwater_point_in_time::routing::operations::{COORDINATORS, Operation};

/// Describes what is in progress, read from a head at the checkpoint time. `members` names the checkpoint's replica sets.
pub async fn read(head: &Head, members: &[&str]) -> Result<Vec<String>, WorkError> {
    let mut operations = Vec::new();
    for collection in head.collections() {
        let name = collection.namespace();
        if name.db != "config" || ![COORDINATORS, SHARDS].contains(&name.coll.as_str()) {
            continue;
        }

        let mut scan = head.scan(collection.uuid(), None)?;
        loop {
            let batch = scan.next_batch().await?;
            if batch.is_empty() || operations.len() >= limits::UNDER_WAY_KEPT {
                break;
            }
            for (_, document, _) in batch {
                let document: Document =
                    bson::deserialize_from_slice(&document).map_err(|error| WorkError::Blocked(error.to_string()))?;
                operations.extend(describe(&name.coll, &document, members));
            }
        }
    }
    Ok(operations)
}

const SHARDS: &str = "shards";

/// Describes what a document stands for; `None` if it does no harm.
fn describe(collection: &str, document: &Document, members: &[&str]) -> Option<String> {
    if collection == SHARDS {
        let set = Shards::set_of(document.get_str("host").ok()?);
        return (!members.contains(&set)).then(|| format!("addition of the shard {set}"));
    }
    let operation = Operation::of(document).filter(Operation::needs_history)?;
    Some(operation.to_string())
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn renames_drops_unknown_operations_and_new_shards_count() {
        let coordinator = |operation: &str| doc! { "_id": { "namespace": "d.c", "operationType": operation } };
        for (collection, document, want) in [
            (COORDINATORS, coordinator("renameCollection"), Some("rename of d.c")),
            (COORDINATORS, coordinator("dropCollection_V2"), Some("drop of d.c")),
            (COORDINATORS, coordinator("ofTheFuture"), Some("ofTheFuture of d.c")),
            (COORDINATORS, doc! { "_id": 1 }, Some("operation of the cluster")),
            (COORDINATORS, coordinator("movePrimary"), None),
            (COORDINATORS, coordinator("reshardCollection_V3"), None),
            (COORDINATORS, coordinator("createCollection_V2"), None),
            (COORDINATORS, coordinator("collMod_V3"), None),
            (SHARDS, doc! { "_id": "a", "host": "sh0/h:1" }, None),
            (
                SHARDS,
                doc! { "_id": "b", "host": "sh1/h:2" },
                Some("addition of the shard sh1"),
            ),
        ] {
            assert_eq!(describe(collection, &document, &["sh0"]).as_deref(), want, "{document}");
        }
    }
}

//! Tells which drops on a shard only end a move to another shard. Pure.
//!
//! The entry of such a drop looks like any other. However, the shard keeps a document in `config` for as long as the move lasts, and
//! no user can drop what is being moved.

use std::collections::BTreeMap;

use bson::RawDocument;
use headwater_model::CollectionUuid;
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::raw;
use serde::{Deserialize, Serialize};

/// The donor of a `movePrimary` coordinates it.
const COORDINATORS: &[u8] = b"config.system.sharding_ddl_coordinators";
/// The recipient of a `movePrimary` blocks the database. If the move fails, it drops what it has copied.
const CRITICAL_SECTIONS: &[u8] = b"config.collection_critical_sections";
/// `reshardCollection`, `unshardCollection` and `moveCollection` all end with a drop or a rename on each donor.
const RESHARDING_DONORS: &[u8] = b"config.localReshardingOperations.donor";
const RESHARDING_RECIPIENTS: &[u8] = b"config.localReshardingOperations.recipient";

/// A cluster runs far fewer moves at once. The drops of any further one count as losses.
const MOVES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Moved {
    Database(String),
    Collection(CollectionUuid),
}

/// The moves in progress, by the collections and the `_id`s of their documents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Moves(BTreeMap<String, Moved>);

impl Moves {
    pub fn observe(&mut self, entry: &Entry<'_>) {
        if ![
            COORDINATORS,
            CRITICAL_SECTIONS,
            RESHARDING_DONORS,
            RESHARDING_RECIPIENTS,
        ]
        .contains(&entry.ns)
        {
            return;
        }
        let Ok(id) = raw::id_of(entry.o) else { return };
        let key = format!("{} {}", String::from_utf8_lossy(entry.ns), hex::encode(id.value));

        match entry.op {
            Op::Insert if self.0.len() < MOVES_MAX => self.0.extend(moved_by(entry).map(|moved| (key, moved))),
            Op::Delete => _ = self.0.remove(&key),
            _ => {}
        }
    }

    /// Whether a collection of this database is being moved.
    pub fn includes(&self, db: &str, collection: CollectionUuid) -> bool {
        self.0.values().any(|moved| match moved {
            Moved::Database(name) => name == db,
            Moved::Collection(uuid) => *uuid == collection,
        })
    }
}

/// What an inserted document says is being moved.
fn moved_by(entry: &Entry<'_>) -> Option<Moved> {
    let document = RawDocument::from_bytes(entry.o).ok()?;
    let (operation, database) = match entry.ns {
        COORDINATORS => {
            let id = document.get_document("_id").ok()?;
            (id.get_str("operationType").ok()?, id.get_str("namespace").ok()?)
        }
        CRITICAL_SECTIONS => {
            let reason = document.get_document("reason").ok()?;
            (reason.get_str("command").ok()?, document.get_str("_id").ok()?)
        }
        _ => {
            return raw::find(entry.o, "ui")
                .ok()??
                .uuid()
                .map(CollectionUuid)
                .map(Moved::Collection);
        }
    };

    // Servers before 7.0 write a database with a dot at its end.
    let moved = Moved::Database(database.trim_end_matches('.').to_owned());
    operation.starts_with("movePrimary").then_some(moved)
}

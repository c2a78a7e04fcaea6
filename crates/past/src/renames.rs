//! Finds a point in time at which a sharded cluster shows a collection under its new name. Pure.
//!
//! The event of a rename is the oplog entry of the primary shard, but routers switch only with a later commit. They have
//! certainly switched when the shard ends the operation that coordinates the rename.

use std::collections::BTreeMap;

use headwater_model::{Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::routing::operations::Operation;

/// Follows the entries of one shard.
#[derive(Default)]
pub(super) struct Renames {
    /// The operations in progress, each with the entries of its renames.
    open: BTreeMap<DocumentKey, (Operation, Vec<Ts>)>,
    /// The end of the operation, by the entry of its rename.
    pub ends: BTreeMap<Ts, Ts>,
}

impl Renames {
    /// The shard begins to coordinate an operation.
    pub fn begin(&mut self, operation: Operation) {
        self.open.insert(operation.key.clone(), (operation, Vec::new()));
    }

    /// A collection gets a name.
    pub fn rename(&mut self, to: &Namespace, at: Ts) {
        for (operation, renames) in self.open.values_mut() {
            if operation.names(to) {
                renames.push(at);
            }
        }
    }

    /// An operation ends.
    pub fn end(&mut self, key: &DocumentKey, at: Ts) {
        let renames = self.open.remove(key).into_iter().flat_map(|(_, renames)| renames);
        self.ends.extend(renames.map(|rename| (rename, at)));
    }
}

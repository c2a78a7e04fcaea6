//! Two states of one head, of which the newer knows exactly what has changed since the older.

use std::sync::Arc;

use headwater_model::CollectionUuid;

use super::{Begin, Head};
use crate::collection::Collection;
use crate::memtable::Table;

impl Head {
    /// Freezes all tables, so that a fork can share them.
    pub fn freeze(&mut self) {
        self.collections.values_mut().for_each(Collection::freeze);
    }

    /// A head that shares all layers and tables with this one, and takes the next entries. No image may be made of it. `None`
    /// unless this one keeps all documents, and is frozen and trimmed.
    pub fn fork(&self) -> Option<Head> {
        if self.broken || self.keep_documents.is_some() || self.followed.is_some() {
            return None;
        }

        let begin = Begin {
            tail_after: self.applied,
            begin_applying: self.begin_applying,
        };
        let mut fork = Head::new(self.blocks.clone(), &self.source_version, begin).ok()?;
        fork.interpreter = self.interpreter.clone();
        fork.consistent_from = self.consistent_from;
        fork.filter = self.filter.clone();
        fork.had_partial = self.had_partial;
        fork.live = self.live.clone();
        fork.derived = self.derived.clone();
        fork.memory = self.memory;
        fork.last_generation = self.last_generation;

        for (uuid, collection) in &self.collections {
            if !collection.active.is_empty() || !collection.untrimmed_states.is_empty() {
                return None;
            }
            let mut copy = Collection::new(collection.definition(), collection.generation);
            copy.frozen.clone_from(&collection.frozen);
            copy.estimated_documents = collection.estimated_documents;
            copy.is_live = collection.is_live;
            copy.inherited_layers = collection.inherited_layers;
            fork.collections.insert(*uuid, copy);
        }
        Some(fork)
    }

    /// The tables that a collection has on top of its whole stack in `older`, oldest first. `None` if it differs in another way.
    pub fn tables_since(&self, older: &Head, uuid: CollectionUuid) -> Option<&[Arc<Table>]> {
        let old = older.readable(uuid).ok()?;
        let new = self.readable(uuid).ok()?;
        let (shared, added) = new.frozen.split_at_checked(old.frozen.len())?;

        let is_frozen = old.active.is_empty() && new.active.is_empty();
        let has_same_tables = shared.iter().zip(&old.frozen).all(|(new, old)| Arc::ptr_eq(new, old));
        (is_frozen && has_same_tables && old.layers == new.layers).then_some(added)
    }
}

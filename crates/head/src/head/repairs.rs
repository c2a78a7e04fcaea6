//! The head's part in a repair; see [`crate::repair`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Ts};
use headwater_oplog::effect::Effect;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_protocol::agent::CollectionMeta;

use super::Head;
use crate::collection::{Definition, Layer, is_capped};
use crate::compact::CompactionMemo;
use crate::error::{ApplyError, HeadError};
use crate::repair::Repair;
use crate::scan::Lookup;
use crate::tree;

impl Head {
    /// Begins a repair without corrections, in place of any earlier one.
    pub fn begin_repair(&mut self) -> Repair {
        let repair = Repair(Arc::default());
        self.repair = Arc::downgrade(&repair.0);
        repair
    }

    /// Whether the repair has followed every entry of this head. Otherwise it must not be used.
    pub fn is_followed_by(&self, repair: &Repair) -> bool {
        self.repair.ptr_eq(&Arc::downgrade(&repair.0)) && !repair.0.lock().is_void
    }

    /// When the oldest undecided transaction was prepared, if that was at or before this position.
    pub fn undecided_by(&self, at: Ts) -> Option<Ts> {
        let oldest = self.lookahead(self.applied.ts).undecided_from();
        oldest.filter(|prepared| *prepared <= at)
    }

    /// Whether the head has every change that the source shows at this cluster time. There, a prepared transaction may count from
    /// the time of its preparation on; here, only from its commit entry.
    pub fn has_all_until(&self, at: Ts) -> bool {
        at <= self.applied.ts && self.undecided_by(at).is_none()
    }

    /// Records from now on which definitions change.
    pub fn watch_definitions(&self, repair: &Repair) {
        repair.0.lock().watch([]);
    }

    /// Records from now on how these documents change, and returns them as they are now.
    pub fn watch(&self, repair: &Repair, uuid: CollectionUuid, keys: &[DocumentKey]) -> Result<Lookup, HeadError> {
        repair.0.lock().watch(keys.iter().map(|key| (uuid, key.clone())));
        Lookup::new(&self.blocks, self.readable(uuid)?, keys)
    }

    /// Runs a read for a repair. Its scans and lookups treat the lost subtrees that the repair omits as empty.
    pub fn as_if_without<T>(&mut self, repair: &Repair, read: impl FnOnce(&Head) -> T) -> T {
        let Some((uuid, lost)) = repair.0.lock().lost_subtrees.clone() else {
            return read(self);
        };

        let omit = |head: &mut Head, lost| {
            if let Some(collection) = head.collections.get_mut(&uuid) {
                collection.lost_subtrees = lost;
            }
        };

        omit(self, Some(lost));
        let answer = read(self);
        omit(self, None);
        answer
    }

    /// Removes the lost subtrees that a repair replaces, and returns their collections. [`Head::apply_repair`] must follow; a
    /// head that does not get there lacks documents, and must not be used.
    pub async fn remove_replaced(&mut self, repair: &Repair) -> Result<Vec<CollectionUuid>, HeadError> {
        let replaced = repair.0.lock().replaced.clone();
        for (uuid, blocks) in &replaced {
            let Some(collection) = self.collections.get_mut(uuid) else {
                continue;
            };

            // The same records give the same block, so one may have been written again since, as a part of any layer.
            let mut lost = BTreeSet::new();
            for id in blocks {
                match self.blocks.get(*id).await.map_err(HeadError::from) {
                    Ok(_) => {}
                    Err(error) if error.is_loss() => {
                        lost.insert(*id);
                    }
                    Err(error) => return Err(error),
                }
            }

            let mut layers = Vec::new();
            for layer in &collection.layers {
                let root = tree::without(&self.blocks, &layer.root, &lost).await?;
                layers.extend(root.map(|root| Layer {
                    root,
                    plain: layer.plain,
                }));
            }
            collection.layers = layers;
            collection.compaction_memo = CompactionMemo::default();
            collection.running_amount = None;
        }
        Ok(replaced.into_keys().collect())
    }

    /// Lets all corrections take effect at the head's position; [`Head::is_followed_by`] must hold. No oplog entry has
    /// these changes, so only an image preserves them.
    pub fn apply_repair(&mut self, repair: &Repair) -> Result<(), ApplyError> {
        let corrections = std::mem::take(&mut *repair.0.lock());
        repair.0.lock().lost_subtrees = corrections.lost_subtrees;

        for (uuid, _) in corrections.copies.iter().filter(|(_, is_complete)| **is_complete) {
            self.set_partial(*uuid, false);
        }
        for (uuid, definition) in corrections.definitions {
            match definition {
                Some(definition) => self.define(&definition),
                None => self.drop_collection(uuid),
            }
        }

        let effect = |((collection, key), record): ((CollectionUuid, DocumentKey), Record)| {
            let named = Bytes::new();
            match record {
                Record::Document { doc, .. } => Effect::Put {
                    collection,
                    named,
                    key,
                    doc,
                    moves_to_capped_end: false,
                    inserted: false,
                },
                Record::Deleted | Record::Changes(_) => Effect::Delete { collection, named, key },
            }
        };
        let documents = corrections.documents.into_iter();
        let documents = documents.filter(|((uuid, _), _)| self.collections.contains_key(uuid));
        let mut effects: Vec<Effect> = documents.map(effect).collect();
        self.apply_effects(self.applied, &mut effects)
    }

    fn define(&mut self, meta: &CollectionMeta) {
        let definition = Definition::empty(meta);
        // Records of capped collections have another layout, so documents cannot stay if that option differs.
        let known = self.collections.get_mut(&meta.uuid);
        match known.filter(|known| known.is_capped() == is_capped(&definition.options)) {
            Some(known) => {
                known.indexes = definition.indexes;
                self.redefine(meta.uuid, definition.namespace, definition.options);
            }
            None => self.insert(definition),
        }
    }
}

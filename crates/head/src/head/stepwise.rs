//! For readers that look at a head between the effects of one entry, or compare two heads.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_model::{CollectionUuid, Optime};
use headwater_oplog::effect::Effect;
use headwater_oplog::interpret::Interpreter;
use headwater_oplog::key::DocumentKey;
use headwater_store::blocks::Blocks;

use super::{Begin, Head};
use crate::collection::Collection;
use crate::difference::Lookup;
use crate::error::{ApplyError, HeadError};

impl Head {
    /// An interpreter for the entries after [`Head::applied`].
    pub fn interpreter(&self) -> Interpreter {
        self.interpreter.clone()
    }

    /// Applies one effect of the entry at `at`. [`Head::applied`] does not move, so no image may be made of this head.
    pub fn apply_one(&mut self, at: Optime, effect: Effect) -> Result<(), ApplyError> {
        self.apply_effects(at, &mut vec![effect])
    }

    /// Ignores all further changes of documents with other keys, except of those that define something. Such documents
    /// are then out of date and must not be read, and no image may be made of this head.
    pub fn follow_only(&mut self, keys: BTreeSet<DocumentKey>) {
        self.followed = Some(keys);
    }

    pub(super) fn ignores(&self, effect: &Effect) -> bool {
        let Some(followed) = &self.followed else { return false };
        let (Effect::Put { collection, key, .. }
        | Effect::Change { collection, key, .. }
        | Effect::Delete { collection, key, .. }) = effect
        else {
            return false;
        };

        !followed.contains(key)
            && self
                .collection(*collection)
                .is_none_or(|known| !known.namespace().holds_definitions())
    }

    /// The blockstore of its layers.
    pub fn blocks(&self) -> Arc<dyn Blocks> {
        self.blocks.clone()
    }

    /// A head with the same collections that reads their layers from `blocks`, and to which no entry may be applied.
    /// `None` if changes are not flushed yet.
    pub fn copy_to_read(&self, blocks: Arc<dyn Blocks>) -> Option<Head> {
        let begin = Begin {
            tail_after: self.applied,
            begin_applying: self.begin_applying,
        };
        let mut head = Head::new(blocks, &self.source_version, begin).ok()?;
        head.filter = self.filter.clone();

        for (uuid, collection) in &self.collections {
            if !collection.frozen.is_empty() || !collection.active.is_empty() {
                return None;
            }
            let mut copy = Collection::new(collection.definition(), collection.generation);
            copy.tally = collection.tally;
            head.collections.insert(*uuid, copy);
        }
        Some(head)
    }

    /// Reads documents of a collection by ascending keys.
    pub fn lookup(&self, uuid: CollectionUuid) -> Result<Lookup<'_>, HeadError> {
        Ok(Lookup::new(&self.blocks, self.readable(uuid)?))
    }
}

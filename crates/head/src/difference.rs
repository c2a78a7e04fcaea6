//! Comparing two states of a collection at a cost that follows what changed.
//!
//! The layers of both stacks are paired from the bottom. A document can differ only if some pair has different records
//! for its key, and subtrees with the same block are skipped unread. [`Candidates`] yields those keys, and a [`Lookup`]
//! of each state then reads their documents. A [`Prefetch`] reads ahead for lookups.

mod pair;
mod prefetch;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_store::blocks::Blocks;

use self::pair::{Pair, Side};
pub use self::prefetch::{Prefetch, UpcomingKeys};
use crate::collection::Collection;
use crate::error::HeadError;
use crate::memtable::Table;
use crate::stack;
use crate::tree::{Cursor, Root};

/// Reads documents by ascending keys, and each block at most once.
pub struct Lookup<'a> {
    collection: CollectionUuid,
    namespace: &'a Namespace,
    blocks: Arc<dyn Blocks>,
    /// The root of each layer, from which a [`Prefetch`] finds the leaves.
    roots: Vec<&'a Root>,
    /// A cursor in each layer, oldest first.
    layers: Vec<Cursor>,
    /// The changes that are still in memory, oldest first. They are newer than all layers.
    tables: Vec<&'a Table>,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(blocks: &Arc<dyn Blocks>, collection: &'a Collection) -> Self {
        let layers = collection.layers.iter();
        Lookup {
            collection: collection.uuid(),
            namespace: collection.namespace(),
            blocks: blocks.clone(),
            roots: layers.clone().map(|layer| &layer.root).collect(),
            layers: layers
                .map(|layer| Cursor::new(blocks.clone(), Some(&layer.root), None))
                .collect(),
            tables: collection.tables().collect(),
        }
    }

    /// The document with this key, which must not be below that of an earlier call.
    /// It reads only the blocks that `prefetch` lacks.
    pub async fn get_from(&mut self, prefetch: &mut Prefetch, key: &DocumentKey) -> Result<Option<Bytes>, HeadError> {
        prefetch.advance_to(key).await;

        let uuid = self.collection;
        let key = &key.0;
        let mut record = Record::Deleted;
        for layer in &mut self.layers {
            let found = layer.find_with(key, |id| prefetch.block(id)).await;
            if let Some(value) =
                found.map_err(|error| error.with_lost_range(uuid, self.namespace, layer.hole().as_ref()))?
            {
                record = stack::compose(uuid, key, record, stack::decode(uuid, &value)?)?;
            }
        }
        for newer in self.tables.iter().filter_map(|table| table.get(key)) {
            record = stack::compose(uuid, key, record, newer.clone())?;
        }

        Ok(match stack::resolve(uuid, key, record)? {
            ResolvedRecord::Document { doc, .. } => Some(doc),
            ResolvedRecord::Absent | ResolvedRecord::Missing(_) => None,
        })
    }

    fn into_sides(self) -> Vec<Side> {
        let cursors = self.layers.into_iter();
        cursors.map(|cursor| Side::new(self.blocks.clone(), cursor)).collect()
    }
}

/// The keys whose documents may differ between two states, in ascending order and each once.
#[derive(Default)]
pub struct Candidates {
    pairs: Vec<Pair>,
    /// The remaining keys of the tables in memory that the states do not share. All count as candidates, without a comparison.
    in_memory: BTreeSet<Bytes>,
}

impl Candidates {
    /// Adds two states that were not read from yet. `None` stands for a collection that does not exist.
    pub fn add(&mut self, states: [Option<Lookup<'_>>; 2]) {
        // A fork shares its older tables with the head that it came from.
        let shared = match &states {
            [Some(old), Some(new)] => old
                .tables
                .iter()
                .zip(&new.tables)
                .take_while(|(old, new)| std::ptr::eq(**old, **new))
                .count(),
            _ => 0,
        };
        let tables = states.iter().flatten().flat_map(|state| &state.tables[shared..]);
        let records = tables.flat_map(|table| table.iter_from(None));
        self.in_memory
            .extend(records.map(|(key, _)| Bytes::copy_from_slice(key)));

        // The sides of a pair are interchangeable, since only the keys at which they differ matter.
        let mut stacks = states.map(|state| state.map(Lookup::into_sides).unwrap_or_default().into_iter());
        loop {
            let (old, new) = match stacks.each_mut().map(Iterator::next) {
                [Some(old), Some(new)] => (old, new),
                [Some(only), None] | [None, Some(only)] => (only.empty_partner(), only),
                [None, None] => return,
            };
            self.pairs.push(Pair {
                old,
                new,
                peeked_key: None,
            });
        }
    }

    /// The next key.
    pub async fn next(&mut self) -> Result<Option<DocumentKey>, HeadError> {
        let sides = 2 * self.pairs.len().max(1);
        let window = limits::READ_AHEAD_BYTES / sides as u64;
        for pair in &mut self.pairs {
            if pair.peeked_key.is_none() {
                pair.peeked_key = pair.next(window).await?;
            }
        }

        let keys = self.pairs.iter().filter_map(|pair| pair.peeked_key.as_ref());
        let Some(least) = keys.chain(self.in_memory.first()).min().cloned() else {
            return Ok(None);
        };

        self.in_memory.remove(&least);
        for pair in &mut self.pairs {
            pair.peeked_key.take_if(|key| *key == least);
        }
        Ok(Some(DocumentKey(least)))
    }
}

#[cfg(test)]
mod tests;

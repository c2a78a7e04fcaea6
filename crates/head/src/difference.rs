//! Comparing two states of a collection at a cost that follows what changed.
//!
//! The layers of both stacks are paired from the bottom. A document can differ only if some pair has different records
//! for its key, and subtrees with the same block are skipped unread. [`Candidates`] yields those keys, and a [`Lookup`]
//! of each state then reads their documents.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_store::blocks::Blocks;

use crate::collection::Collection;
use crate::error::HeadError;
use crate::memtable::Table;
use crate::stack;
use crate::tree::{Cursor, Position};

/// Reads documents by ascending keys, and each block at most once.
pub struct Lookup<'a> {
    collection: CollectionUuid,
    namespace: &'a Namespace,
    /// Oldest first, like the tables.
    layers: Vec<Cursor>,
    tables: Vec<&'a Table>,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(blocks: &Arc<dyn Blocks>, collection: &'a Collection) -> Self {
        let layers = collection.layers.iter();
        Lookup {
            collection: collection.uuid(),
            namespace: collection.namespace(),
            layers: layers
                .map(|layer| Cursor::new(blocks.clone(), Some(&layer.root), None))
                .collect(),
            tables: collection.tables().collect(),
        }
    }

    /// The document with this key, which must not be below that of an earlier call.
    pub async fn get(&mut self, key: &DocumentKey) -> Result<Option<Bytes>, HeadError> {
        let (uuid, key) = (self.collection, &key.0);
        let mut record = Record::Deleted;
        for layer in &mut self.layers {
            let found = layer.find(key).await;
            if let Some(value) = found.map_err(|error| error.at(uuid, self.namespace, layer.hole().as_ref()))? {
                record = stack::compose(uuid, key, record, stack::decoded(uuid, &value)?)?;
            }
        }
        for newer in self.tables.iter().filter_map(|table| table.get(key)) {
            record = stack::compose(uuid, key, record, newer.clone())?;
        }
        Ok(match stack::settled(uuid, key, record)? {
            ResolvedRecord::Document { doc, .. } => Some(doc),
            ResolvedRecord::Absent | ResolvedRecord::Missing(_) => None,
        })
    }
}

/// The keys whose documents may differ between two states, in ascending order and each once.
#[derive(Default)]
pub struct Candidates {
    pairs: Vec<Pair>,
    in_memory: BTreeSet<Bytes>,
}

impl Candidates {
    /// Adds two states that were not read from yet. `None` stands for a collection that does not exist.
    pub fn add(&mut self, states: [Option<Lookup<'_>>; 2]) {
        let tables = states.iter().flatten().flat_map(|state| &state.tables);
        let records = tables.flat_map(|table| Table::from(table, None));
        self.in_memory
            .extend(records.map(|(key, _)| Bytes::copy_from_slice(key)));
        let mut stacks = states.map(|state| state.map(|state| state.layers).unwrap_or_default().into_iter());
        while stacks.iter().any(|layers| layers.len() > 0) {
            let layers = stacks.each_mut().map(Iterator::next);
            self.pairs.push(Pair { layers, key: None });
        }
    }

    /// The next key.
    pub async fn next(&mut self) -> Result<Option<DocumentKey>, HeadError> {
        for pair in &mut self.pairs {
            if pair.key.is_none() {
                pair.key = pair.next().await?;
            }
        }
        let keys = self.pairs.iter().filter_map(|pair| pair.key.as_ref());
        let Some(least) = keys.chain(self.in_memory.first()).min().cloned() else {
            return Ok(None);
        };
        self.in_memory.remove(&least);
        for pair in &mut self.pairs {
            pair.key.take_if(|key| *key == least);
        }
        Ok(Some(DocumentKey(least)))
    }
}

/// The layers of two stacks at one height.
struct Pair {
    layers: [Option<Cursor>; 2],
    /// A key that was found and not handed out yet.
    key: Option<Bytes>,
}

impl Pair {
    /// The next key that only one layer has, or that has different records.
    async fn next(&mut self) -> Result<Option<Bytes>, HeadError> {
        let (old, new) = match &mut self.layers {
            [Some(old), Some(new)] => (old, new),
            [Some(only), None] | [None, Some(only)] => return take(only).await,
            [None, None] => return Ok(None),
        };
        loop {
            match (old.position(), new.position()) {
                (Position::End, _) => return take(new).await,
                (_, Position::End) => return take(old).await,
                (Position::Subtree { entry: a, .. }, Position::Subtree { entry: b, .. }) if a.id == b.id => {
                    old.skip();
                    new.skip();
                }
                // The smaller subtree may be a part of the larger one.
                (Position::Subtree { level: a, .. }, Position::Subtree { level: b, .. }) if a < b => new.open().await?,
                (Position::Subtree { .. }, _) => old.open().await?,
                (_, Position::Subtree { .. }) => new.open().await?,
                (Position::Record(a), Position::Record(b)) => match a.cmp(b) {
                    Ordering::Less => return take(old).await,
                    Ordering::Greater => return take(new).await,
                    Ordering::Equal => {
                        let is_same = old.record() == new.record();
                        old.skip();
                        if !is_same {
                            return take(new).await;
                        }
                        new.skip();
                    }
                },
            }
        }
    }
}

async fn take(cursor: &mut Cursor) -> Result<Option<Bytes>, HeadError> {
    cursor.descend().await?;
    let key = cursor.bound();
    cursor.skip();
    Ok(key)
}

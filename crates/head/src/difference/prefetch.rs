//! Requests the blocks for a list of keys before lookups need them.
//!
//! A lookup alone waits for one block after another. Here many requests run at once, other cores decompress their answers, and a
//! block that several states share is read once. Only speed depends on this: a lookup reads any block that is missing, and
//! reports the error.
//!
//! [`Prefetch::new`] descends all trees level by level, and hands each subtree the range of keys that can be in it. That gives
//! the list of wanted leaves. Each lookup then calls `advance_to`, which keeps a few batches of these leaves on their way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headwater_model::{BlockId, limits};
use headwater_oplog::key::DocumentKey;
use headwater_store::blocks::{Blocks, ReadPattern, Reading};

use super::Lookup;
use crate::tree::{Entry, Node};

/// The size at which a batch ends. With the batch that is being consumed, they fit into the read-ahead of one scan.
const BATCH_BYTES: u64 = limits::READ_AHEAD_BYTES / (limits::READ_AHEAD_BATCHES as u64 + 1);

/// The keys that will be looked up next, in ascending order.
#[derive(Clone, Debug, Default)]
pub struct UpcomingKeys {
    keys: VecDeque<DocumentKey>,
    bytes: usize,
}

impl UpcomingKeys {
    /// Whether one [`Prefetch`] can take another key.
    pub fn has_room(&self) -> bool {
        !limits::PREFETCH_KEYS_MAX.is_reached_by(self.keys.len()) && self.bytes < limits::SCAN_BATCH_BYTES
    }

    /// Adds a key that is above all others.
    pub fn push(&mut self, key: &DocumentKey) {
        self.bytes += key.0.len();
        // A key that is not copied keeps its whole block in memory.
        self.keys.push_back(DocumentKey(Bytes::copy_from_slice(&key.0)));
    }

    /// Removes the least key.
    pub fn pop(&mut self) -> Option<DocumentKey> {
        let key = self.keys.pop_front()?;
        self.bytes -= key.0.len();
        Some(key)
    }
}

/// The blocks that some lookups need for some keys. The default has none.
#[derive(Default)]
pub struct Prefetch {
    /// The keys that will be looked up, in ascending order.
    keys: Vec<DocumentKey>,
    /// The blockstore of each lookup.
    stores: Vec<Arc<dyn Blocks>>,
    /// The nodes that were read on the way down, up to a limit of memory.
    interior_nodes: BTreeMap<BlockId, Bytes>,
    /// Leaves go through these three fields, in the order of their first wanted keys.
    waiting: VecDeque<Subtree>,
    requested: VecDeque<Batch>,
    arrived: BTreeMap<BlockId, (Subtree, Bytes)>,
}

/// A subtree in which some of the keys will be searched.
struct Subtree {
    id: BlockId,
    level: u8,
    /// An index into `Prefetch::stores`.
    store: usize,
    /// Indexes into `Prefetch::keys`.
    keys: Range<usize>,
    /// About how much memory its leaves take.
    bytes: u64,
}

/// Leaves that are requested together.
struct Batch {
    /// The index of the first key that needs the batch.
    first_key: usize,
    bytes: u64,
    /// One read for each blockstore.
    reads: Vec<(Vec<Subtree>, Reading)>,
}

impl Prefetch {
    /// Finds the leaves that these lookups will open for these keys.
    pub async fn new(lookups: &[&Lookup<'_>], keys: UpcomingKeys) -> Prefetch {
        let mut prefetch = Prefetch {
            keys: keys.keys.into(),
            stores: lookups.iter().map(|lookup| lookup.blocks.clone()).collect(),
            ..Prefetch::default()
        };
        if prefetch.keys.len() < limits::PREFETCH_KEYS_MIN {
            return prefetch;
        }

        let mut subtrees = Vec::new();
        for (store, lookup) in lookups.iter().enumerate() {
            // The cursor of a layer with one leaf reads that once, and keeps it.
            for root in lookup.roots.iter().filter(|root| root.level > 0) {
                subtrees.extend(prefetch.distribute(0..prefetch.keys.len(), &[root.entry()], root.level, store));
            }
        }

        let mut seen = BTreeSet::new();
        while !subtrees.is_empty() {
            subtrees.retain(|subtree| seen.insert(subtree.id));
            prefetch
                .waiting
                .extend(subtrees.extract_if(.., |subtree| subtree.level == 0));
            subtrees = prefetch.descend(subtrees).await;
        }

        prefetch.waiting.make_contiguous().sort_by_key(|leaf| leaf.keys.start);
        prefetch
    }

    /// Whether its keys reach as far as this one. If not, it is time for the next prefetch.
    pub fn reaches(&self, key: &DocumentKey) -> bool {
        self.keys.last() >= Some(key)
    }

    /// Distributes keys over adjacent subtrees, and returns the subtrees that get any.
    fn distribute(&self, mut keys: Range<usize>, entries: &[Entry], level: u8, store: usize) -> Vec<Subtree> {
        let mut subtrees = Vec::new();
        for entry in entries {
            let count = self.keys[keys.clone()].partition_point(|key| key.0 <= entry.last);
            if count > 0 {
                subtrees.push(Subtree {
                    id: entry.id,
                    level,
                    store,
                    keys: keys.start..keys.start + count,
                    bytes: crate::tree::memory_of(entry),
                });
            }
            keys.start += count;
        }
        subtrees
    }

    /// Reads interior nodes concurrently, and returns their wanted children. These reads go through the cache, since the next
    /// prefetch needs the upper nodes again.
    async fn descend(&mut self, parents: Vec<Subtree>) -> Vec<Subtree> {
        let mut reads = Vec::new();
        for parent in parents {
            let store = self.stores[parent.store].clone();
            reads.push(async move { (store.get(parent.id).await, parent) });
        }
        let mut answers = stream::iter(reads).buffered(limits::READ_AHEAD_BATCHES * limits::SCATTERED_REQUESTS_AT_ONCE);

        let mut kept_bytes: usize = self.interior_nodes.values().map(Bytes::len).sum();
        let mut children = Vec::new();
        while let Some((answer, parent)) = answers.next().await {
            let Ok(raw) = answer else { continue };
            let Ok(Node::Interior(node)) = Node::decode(raw.clone(), parent.level) else {
                continue;
            };
            children.extend(self.distribute(parent.keys, &node.children, parent.level - 1, parent.store));

            if (kept_bytes as u64) < limits::READ_AHEAD_BYTES {
                kept_bytes += raw.len();
                self.interior_nodes.insert(parent.id, raw);
            }
        }
        children
    }

    /// Waits for the leaves of a key, and frees those of earlier keys.
    pub(super) async fn advance_to(&mut self, key: &DocumentKey) {
        self.request();
        while let Some(batch) = self.requested.pop_front_if(|batch| self.keys[batch.first_key] <= *key) {
            self.arrived.retain(|_, (leaf, _)| self.keys[leaf.keys.end - 1] >= *key);

            for (leaves, reading) in batch.reads {
                let blocks = reading.await;
                for (leaf, block) in leaves.into_iter().zip(blocks) {
                    if let Some(raw) = block {
                        self.arrived.insert(leaf.id, (leaf, raw));
                    }
                }
            }
            self.request();
        }
    }

    /// Requests as many batches as the limits allow. Large documents make large batches, so their bytes count too.
    fn request(&mut self) {
        while let Some(first) = self.waiting.front()
            && self.requested.len() < limits::READ_AHEAD_BATCHES
            && self.requested.iter().map(|batch| batch.bytes).sum::<u64>() < limits::READ_AHEAD_BYTES
        {
            let first_key = first.keys.start;
            let mut bytes = 0;
            let mut by_store = BTreeMap::<usize, Vec<Subtree>>::new();
            while bytes < BATCH_BYTES
                && let Some(leaf) = self.waiting.pop_front()
            {
                bytes += leaf.bytes;
                by_store.entry(leaf.store).or_default().push(leaf);
            }

            let mut reads = Vec::new();
            for (store, leaves) in by_store {
                let ids = leaves.iter().map(|leaf| leaf.id).collect();
                let reading = self.stores[store].read_ahead(ids, ReadPattern::Scattered);
                reads.push((leaves, reading));
            }
            self.requested.push_back(Batch {
                first_key,
                bytes,
                reads,
            });
        }
    }

    /// A block, if it has arrived.
    pub(super) fn block(&self, id: BlockId) -> Option<Bytes> {
        let leaf = self.arrived.get(&id).map(|(_, raw)| raw);
        leaf.or(self.interior_nodes.get(&id)).cloned()
    }
}

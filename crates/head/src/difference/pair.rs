//! Walks two layers side by side, and finds the keys at which they differ. Subtrees that both have are skipped unread.
//!
//! The id of a block is a hash of its content, so subtrees with the same id have the same records:
//!
//! ```text
//! leaves of the old layer:  A  B  C  D
//! leaves of the new layer:  A  X  Y  D
//! ```
//!
//! A and D are skipped. B and C are read together, as are X and Y, and their records are compared one by one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_store::blocks::{Blocks, ReadPattern};

use crate::error::HeadError;
use crate::tree::{Cursor, Entry, Position, memory_of};

/// A layer of the old stack, and the layer with the same index in the new stack. One of them may be empty.
pub(super) struct Pair {
    pub old: Side,
    pub new: Side,
    /// Where the caller keeps a result of [`Pair::next`] until it hands it out.
    pub peeked_key: Option<Bytes>,
}

impl Pair {
    /// The next key that only one layer has, or that has different records. Each side reads up to `window` bytes ahead.
    pub async fn next(&mut self, window: u64) -> Result<Option<Bytes>, HeadError> {
        let Pair { old, new, .. } = self;
        loop {
            match (old.cursor.position(), new.cursor.position()) {
                (Position::Subtree { entry: a, .. }, Position::Subtree { entry: b, .. }) if a.id == b.id => {
                    old.cursor.skip();
                    new.cursor.skip();
                }
                // The smaller subtree may be a part of the larger one.
                (Position::Subtree { level: a, .. }, Position::Subtree { level: b, .. }) if a < b => {
                    new.open(old, window).await?;
                }
                (Position::Subtree { .. }, _) => old.open(new, window).await?,
                (_, Position::Subtree { .. }) => new.open(old, window).await?,
                (Position::End, _) => return Ok(new.take_key()),
                (_, Position::End) => return Ok(old.take_key()),
                (Position::Record(a), Position::Record(b)) => match a.cmp(b) {
                    Ordering::Less => return Ok(old.take_key()),
                    Ordering::Greater => return Ok(new.take_key()),
                    Ordering::Equal => {
                        let is_same = old.cursor.record() == new.cursor.record();
                        old.cursor.skip();
                        if !is_same {
                            return Ok(new.take_key());
                        }
                        new.cursor.skip();
                    }
                },
            }
        }
    }
}

/// One layer of a pair.
pub(super) struct Side {
    blocks: Arc<dyn Blocks>,
    cursor: Cursor,
    /// For each level, the blocks that were read ahead. `None` if that gave nothing: the cursor then reads the block.
    ahead: BTreeMap<u8, BTreeMap<BlockId, Option<Bytes>>>,
}

impl Side {
    pub fn new(blocks: Arc<dyn Blocks>, cursor: Cursor) -> Side {
        Side {
            blocks,
            cursor,
            ahead: BTreeMap::new(),
        }
    }

    /// An empty layer to compare this one with.
    pub fn empty_partner(&self) -> Side {
        Side::new(self.blocks.clone(), Cursor::new(self.blocks.clone(), None, None))
    }

    /// Moves past the next record, and returns its key; `None` at the end. The cursor must not be before a subtree.
    fn take_key(&mut self) -> Option<Bytes> {
        let key = self.cursor.bound();
        self.cursor.skip();
        key
    }

    /// Opens the next subtree. It is read together with those of its siblings that the other side lacks.
    async fn open(&mut self, other: &Side, window: u64) -> Result<(), HeadError> {
        let Position::Subtree { level, entry } = self.cursor.position() else {
            return Ok(());
        };

        let ahead = self.ahead.entry(level).or_default();
        if !ahead.contains_key(&entry.id) {
            let ids = unshared_blocks(self.cursor.unopened(level), level, &other.cursor, window);
            // Reading ahead pays only for several blocks, beginning with the one that is needed now.
            if ids.len() > 1 && ids[0] == entry.id {
                *ahead = read_all(&*self.blocks, &ids).await;
            }
        }

        let block = ahead.remove(&entry.id).flatten();
        self.cursor.open_with(block).await
    }
}

/// The blocks of the first `siblings` that the other cursor is known to lack, with about `window` bytes in all.
fn unshared_blocks(siblings: &[Entry], level: u8, other: &Cursor, window: u64) -> Vec<BlockId> {
    let others = other.unopened(level);
    let other_ids: BTreeSet<BlockId> = others.iter().map(|entry| entry.id).collect();
    let has_ended = matches!(other.position(), Position::End);

    let mut ids = Vec::new();
    let mut bytes = 0;
    for entry in siblings.iter().filter(|entry| !other_ids.contains(&entry.id)) {
        // Beyond its last known subtree, the other cursor may still find this block in a parent that it has not opened yet.
        let is_within_others = others.last().is_some_and(|final_entry| entry.last <= final_entry.last);
        let is_surely_unshared = has_ended || is_within_others;
        if !is_surely_unshared || bytes >= window {
            break;
        }

        ids.push(entry.id);
        // An entry does not give the size of an interior node, so that counts as a usual leaf.
        bytes += if level == 0 {
            memory_of(entry)
        } else {
            limits::LEAF_TARGET_BYTES as u64
        };
    }
    ids
}

/// Reads blocks in concurrent batches, each of which takes one round trip to a bucket.
async fn read_all(blocks: &dyn Blocks, ids: &[BlockId]) -> BTreeMap<BlockId, Option<Bytes>> {
    let mut batches = Vec::new();
    for batch in ids.chunks(limits::SCATTERED_REQUESTS_AT_ONCE) {
        // A pack store starts to read at this call, before the future is awaited.
        batches.push((batch, blocks.read_ahead(batch.to_vec(), ReadPattern::Scattered)));
    }

    let mut found = BTreeMap::new();
    for (batch, reading) in batches {
        let mut answers = reading.await.into_iter();
        found.extend(batch.iter().map(|id| (*id, answers.next().flatten())));
    }
    found
}

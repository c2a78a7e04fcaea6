//! Requests the leaves of a cursor before it reaches them, so that it does not wait for a disk or a bucket at each.
//!
//! The expected leaves form one queue, whose front the cursor consumes:
//!
//! ```text
//! known:  | arrived | in batches on their way | not requested yet |
//!         |<----------- requested ----------->|
//! ```
//!
//! The *window* limits the requested bytes. When the queue runs out, the next parents are read to list their leaves.

use std::collections::VecDeque;
use std::task::Poll;

use bytes::Bytes;
use futures::poll;
use headwater_model::{BlockId, limits};
use headwater_store::blocks::{Blocks, Fetched, ReadPattern, Reading};
use headwater_store::objects::StoreError;

use super::{Entry, Node};

/// Beyond [`limits::SCAN_BATCH_BYTES`], the window grows by one byte for every so many that the reader has consumed.
const CONSUMED_PER_WINDOW: u64 = 3;
/// A wider window has more batches instead of larger ones, since each connection to a bucket has its own bandwidth.
const BATCH_MAX_BYTES: u64 = limits::READ_AHEAD_BYTES / limits::READ_AHEAD_BATCHES as u64;

/// Leaves in the order of their keys, each with the bytes of its values.
pub type Leaves = VecDeque<(BlockId, u64)>;

/// Which leaves a cursor is expected to open. Only its speed depends on that.
#[derive(Clone, Debug)]
pub enum Expected {
    /// Consecutive ones, but it may stop or skip at any time.
    Some,
    /// All from its position on.
    All,
    /// The same, but each leaf stays compressed until it is opened: by another thread, or among so many cursors that their leaves
    /// together exceed the processor's cache.
    AllCompressed,
    /// These, and few others before the last of them.
    Listed(Leaves),
}

/// The leaves that a cursor will open.
#[derive(Default)]
pub(super) struct ReadAhead {
    /// The largest window: the bytes that are requested and not consumed.
    max_window: u64,
    /// The bytes that were consumed since the cursor went elsewhere than expected.
    consumed: u64,
    /// Whether `known` is what is left of [`Expected::Listed`].
    is_listed: bool,
    /// Whether the cursor has [`Expected::AllCompressed`].
    stays_compressed: bool,
    /// The next leaves. The first `requested` are those of `arrived`, then those of `batches`.
    known: Leaves,
    requested: usize,
    /// The bytes of the requested leaves.
    requested_bytes: u64,
    /// How often a batch had not arrived when its first leaf was needed.
    pub(super) waits: u64,
    /// What is left of the last batch that was awaited. `None` stands for a leaf that it could not read.
    arrived: VecDeque<Option<Fetched>>,
    /// The running reads, each with the number of its leaves.
    batches: VecDeque<(usize, Reading<Fetched>)>,
    /// The parents after the open one whose children are in `known`; without bytes if one could not be read.
    parents: VecDeque<(BlockId, Option<Bytes>)>,
}

/// The window grows with what was consumed, so that a reader that stops early has read little in vain.
fn window(consumed: u64, max_window: u64) -> u64 {
    let earned = (consumed / CONSUMED_PER_WINDOW).max(limits::SCAN_BATCH_BYTES as u64);
    earned.min(consumed).min(max_window)
}

/// How many leaves the next batch has, if the first `requested` are requested; `None` while the window has no room for one.
/// It is 0 if there is room, but all known leaves are requested.
fn next_batch(known: &Leaves, requested: usize, requested_bytes: u64, window: u64) -> Option<usize> {
    let size = (window / limits::READ_AHEAD_BATCHES as u64).clamp(limits::LEAF_MAX_BYTES as u64, BATCH_MAX_BYTES);
    // The first leaf is about to be consumed, and does not count.
    let ahead = requested_bytes.saturating_sub(known.front().map_or(0, |(_, bytes)| *bytes));
    if ahead + size > window {
        return None;
    }

    let mut bytes = 0;
    let mut count = 0;
    for (_, leaf_bytes) in known.range(requested..) {
        if bytes >= size {
            break;
        }
        bytes += leaf_bytes;
        count += 1;
    }
    Some(count)
}

fn ids_and_sizes(leaves: &[Entry]) -> impl Iterator<Item = (BlockId, u64)> {
    leaves.iter().map(|leaf| (leaf.id, memory_of(leaf)))
}

/// About how many bytes a leaf has. Keys take memory too, and are all that a layer of deletions has.
pub(crate) fn memory_of(leaf: &Entry) -> u64 {
    leaf.bytes + leaf.records * leaf.last.len() as u64
}

impl ReadAhead {
    pub(super) fn new(expected: Expected, max_window: u64) -> ReadAhead {
        let stays_compressed = matches!(expected, Expected::AllCompressed);
        // A reader that is known to go on starts with the full window, as if it had consumed enough for that.
        let (consumed, known) = match expected {
            Expected::All | Expected::AllCompressed => (CONSUMED_PER_WINDOW * max_window, Leaves::new()),
            Expected::Listed(leaves) if !leaves.is_empty() => (CONSUMED_PER_WINDOW * max_window, leaves),
            Expected::Some | Expected::Listed(_) => (0, Leaves::new()),
        };
        ReadAhead {
            max_window,
            consumed,
            is_listed: !known.is_empty(),
            stays_compressed,
            known,
            ..ReadAhead::default()
        }
    }

    /// Changes the window of a cursor that opens all leaves.
    pub(super) fn resize(&mut self, window: u64) {
        self.max_window = window;
        self.consumed = CONSUMED_PER_WINDOW * window;
    }

    /// Takes the first of `leaves`, which are the remaining children of their parent. `parents` follow that one. After `None`, the
    /// caller must read the leaf by itself.
    pub(super) async fn fetch_leaf(
        &mut self,
        blocks: &dyn Blocks,
        leaves: &[Entry],
        parents: &[Entry],
    ) -> Option<Fetched> {
        let id = leaves[0].id;
        // The cursor may have skipped leaves. It is still on course if it wants a requested one, or the first after those.
        let mut near = self.known.iter().take(self.requested + 1);
        let skipped = match near.position(|(known, _)| *known == id) {
            Some(skipped) => skipped,
            None if self.is_listed => return None,
            None => {
                // The cursor is not where it was expected, so reading ahead starts again from here.
                *self = ReadAhead {
                    max_window: self.max_window,
                    stays_compressed: self.stays_compressed,
                    waits: self.waits,
                    consumed: if self.known.is_empty() { self.consumed } else { 0 },
                    known: ids_and_sizes(leaves).collect(),
                    ..ReadAhead::default()
                };
                0
            }
        };
        for _ in 0..skipped {
            self.take().await;
        }

        self.request(blocks, parents).await;
        self.consumed += leaves[0].bytes;
        self.take().await
    }

    /// Reads a parent of leaves.
    pub(super) async fn read_parent(&mut self, blocks: &dyn Blocks, id: BlockId) -> Result<Bytes, StoreError> {
        // Parents before this one were skipped by the cursor, and are dropped.
        match std::iter::from_fn(|| self.parents.pop_front()).find(|(known, _)| *known == id) {
            Some((_, Some(raw))) => Ok(raw),
            _ => blocks.get(id).await,
        }
    }

    /// Fills the window.
    async fn request(&mut self, blocks: &dyn Blocks, parents: &[Entry]) {
        let window = window(self.consumed, self.max_window);
        while let Some(count) = next_batch(&self.known, self.requested, self.requested_bytes, window) {
            if count > 0 {
                let leaves = self.known.range(self.requested..).take(count);
                self.requested_bytes += leaves.clone().map(|(_, bytes)| bytes).sum::<u64>();

                let ids = leaves.map(|(id, _)| *id);
                let reading = if self.stays_compressed {
                    blocks.fetch_ahead(ids.collect())
                } else {
                    Fetched::from_reading(blocks.read_ahead(ids.collect(), ReadPattern::Bulk))
                };
                self.batches.push_back((count, reading));
                self.requested += count;
            } else if !self.is_listed
                && self.parents.len() < parents.len()
                && self.parents.iter().all(|(_, raw)| raw.is_some())
            {
                // All known leaves are requested, another parent follows, and none before it has failed to be read.
                self.list_children(blocks, &parents[self.parents.len()..]).await;
            } else {
                return;
            }
        }
    }

    /// Reads the first few of these parents together. The cursor reports one that cannot be read when it gets there.
    async fn list_children(&mut self, blocks: &dyn Blocks, parents: &[Entry]) {
        let ids = Vec::from_iter(
            parents
                .iter()
                .take(limits::READ_AHEAD_REQUESTS_AT_ONCE)
                .map(|parent| parent.id),
        );

        let mut raws = blocks.read_ahead(ids.clone(), ReadPattern::Bulk).await.into_iter();
        for id in ids {
            let raw = raws.next().flatten();
            let Some(Ok(Node::Interior(node))) = raw.clone().map(|raw| Node::decode(raw, 1)) else {
                return self.parents.push_back((id, None));
            };
            self.known.extend(ids_and_sizes(&node.children));
            self.parents.push_back((id, raw));
        }
    }

    /// Removes the next leaf, and returns it if it was read.
    async fn take(&mut self) -> Option<Fetched> {
        if self.arrived.is_empty()
            && let Some((count, reading)) = self.batches.front_mut()
        {
            self.arrived = match poll!(&mut *reading) {
                Poll::Ready(arrived) => arrived.into(),
                Poll::Pending => {
                    self.waits += 1;
                    reading.await.into()
                }
            };
            self.arrived.resize_with(*count, || None);
            self.batches.pop_front();
        }

        if let Some((_, bytes)) = self.known.pop_front()
            && self.requested > 0
        {
            self.requested -= 1;
            self.requested_bytes -= bytes;
        }
        if self.is_listed && self.known.is_empty() {
            self.is_listed = false;
            self.consumed = 0;
        }
        self.arrived.pop_front().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = limits::MIB as u64;

    fn leaves(count: usize, bytes: u64) -> Leaves {
        vec![(BlockId([0; 32]), bytes); count].into()
    }

    fn next_batch(known: &Leaves, requested: usize, window: u64) -> Option<usize> {
        let requested_bytes = known.range(..requested).map(|(_, bytes)| bytes).sum();
        super::next_batch(known, requested, requested_bytes, window)
    }

    #[test]
    fn a_wide_window_has_more_batches_and_not_larger_ones() {
        let usual = leaves(4000, MIB / 16);
        let batches = [(0, 24), (0, 192), (3000, 192), (3050, 192)];
        let batches = batches.map(|(requested, window)| next_batch(&usual, requested, window * MIB));
        assert_eq!(batches, [Some(48), Some(48), Some(48), None]);
    }

    #[test]
    fn the_window_grows_with_what_was_consumed() {
        let windows = [0, MIB / 2, 2 * MIB, 9 * MIB, 100 * MIB].map(|consumed| window(consumed, 16 * MIB));
        assert_eq!(windows, [0, MIB / 2, MIB, 3 * MIB, 16 * MIB]);
    }

    #[test]
    fn batches_fill_the_window_and_end_with_the_known_leaves() {
        let usual = leaves(200, MIB / 16);
        let first = [0, MIB / 8, MIB, 8 * MIB].map(|window| next_batch(&usual, 0, window));
        assert_eq!(first, [None, None, Some(4), Some(16)]);
        assert_eq!(
            [113, 114].map(|requested| next_batch(&usual, requested, 8 * MIB)),
            [Some(16), None]
        );
        assert_eq!(
            [3, 5].map(|at| next_batch(&leaves(5, MIB / 16), at, 8 * MIB)),
            [Some(2), Some(0)]
        );
    }

    #[test]
    fn one_huge_leaf_is_read_ahead() {
        let batches = [0, 1, 2].map(|requested| next_batch(&leaves(9, 12 * MIB), requested, 8 * MIB));
        assert_eq!(batches, [Some(1), Some(1), None]);
    }
}

//! Requests the leaves of a scan before it reaches them, so that it does not wait for a disk or a bucket at each.

use std::collections::VecDeque;

use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_store::blocks::{Blocks, Reading};
use headwater_store::objects::StoreError;

use super::Entry;

/// The batches that are read while the scan consumes an earlier one.
const BATCHES_AHEAD: u64 = 2;
/// The scan must have consumed so many times the size of a batch, so that one that ends early has read little in vain.
const CONSUMED_PER_BATCH: u64 = 8;

/// The leaves that a cursor has requested.
#[derive(Default)]
pub(super) struct ReadAhead {
    /// The bytes of the leaves that were consumed since a requested one was skipped.
    consumed: u64,
    /// The leaves of `arrived`, then those of `batches`.
    requested: VecDeque<BlockId>,
    arrived: VecDeque<Option<Bytes>>,
    /// Each with the number of its leaves.
    batches: VecDeque<(usize, Reading)>,
}

/// How many leaves the next batch has, if the first `requested` of these are requested; `None` if none is due.
fn next_batch(leaves: &[Entry], requested: usize, consumed: u64) -> Option<usize> {
    let size = (consumed / CONSUMED_PER_BATCH).min(limits::READ_AHEAD_BYTES);
    let (before, rest) = leaves.split_at_checked(requested)?;
    let ahead: u64 = before.iter().skip(1).map(|leaf| leaf.bytes).sum();
    if size < limits::LEAF_MAX_BYTES as u64 || ahead >= BATCHES_AHEAD * size || rest.is_empty() {
        return None;
    }
    let mut bytes = 0;
    let last = rest.iter().position(|leaf| {
        bytes += leaf.bytes;
        bytes >= size
    });
    Some(last.map_or(rest.len(), |last| last + 1))
}

impl ReadAhead {
    /// Reads the first of these leaves, which are the remaining children of their parent.
    pub(super) async fn read(&mut self, blocks: &dyn Blocks, leaves: &[Entry]) -> Result<Bytes, StoreError> {
        let leaf = &leaves[0];
        if self.requested.front().is_some_and(|next| *next != leaf.id) {
            *self = ReadAhead::default();
        }
        while let Some(count) = next_batch(leaves, self.requested.len(), self.consumed) {
            let ids: Vec<BlockId> = leaves[self.requested.len()..][..count]
                .iter()
                .map(|one| one.id)
                .collect();
            self.requested.extend(&ids);
            self.batches.push_back((count, blocks.read_ahead(ids)));
        }
        if self.arrived.is_empty()
            && let Some((count, reading)) = self.batches.front_mut()
        {
            self.arrived = reading.await.into();
            self.arrived.resize(*count, None);
            self.batches.pop_front();
        }
        let raw = match self.arrived.front().cloned().flatten() {
            Some(raw) => raw,
            None => blocks.get(leaf.id).await?,
        };
        self.arrived.pop_front();
        self.requested.pop_front();
        self.consumed += leaf.bytes;
        Ok(raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = limits::MIB as u64;

    fn leaves(count: usize, bytes: u64) -> Vec<Entry> {
        let leaf = Entry {
            last: Bytes::new(),
            id: BlockId([0; 32]),
            records: 1,
            bytes,
            sealed: true,
        };
        vec![leaf; count]
    }

    #[test]
    fn batches_grow_with_what_was_consumed_and_end_with_the_parent() {
        let usual = leaves(100, MIB / 16);
        let first = [0, MIB, 2 * MIB, 4 * MIB, 8 * MIB, 100 * MIB].map(|consumed| next_batch(&usual, 0, consumed));
        assert_eq!(first, [None, None, Some(4), Some(8), Some(16), Some(16)]);
        let later = [16, 32, 33].map(|requested| next_batch(&usual, requested, 100 * MIB));
        assert_eq!(later, [Some(16), Some(16), None]);
        assert_eq!([3, 5].map(|at| next_batch(&usual[..5], at, 100 * MIB)), [Some(2), None]);
    }

    #[test]
    fn one_huge_leaf_is_read_ahead() {
        let batches = [0, 1, 2].map(|requested| next_batch(&leaves(9, 12 * MIB), requested, 100 * MIB));
        assert_eq!(batches, [Some(1), Some(1), None]);
    }
}

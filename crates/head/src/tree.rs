//! Trees of blocks: sorted records, split into nodes by their content, built bottom-up.
//!
//! A tree maps key bytes to value bytes; it knows nothing of documents. Leaves hold records, interior nodes hold one
//! [`Entry`] per child. Only the content of a node decides where it ends ([`headwater_block::boundary`]). So the same records always
//! give the same blocks, whichever process wrote them and in however many steps, and a change moves only nearby
//! boundaries.
//!
//! If a change does not touch a subtree, [`TreeWriter::reuse`] takes it over without reading it. This has two
//! conditions: the writer is at a boundary of that level, and the subtree is *sealed*: every node at its right edge
//! ended by its own content, not because the records ended or a large record followed.

mod cursor;
mod read_ahead;
mod without;
mod writer;

pub use cursor::{Cursor, Hole, Position, RawLeaf};
pub use headwater_block::node::{Entry, Interior, Leaf, Node, NodeError};
pub(crate) use read_ahead::memory_of;
pub use read_ahead::{Expected, Leaves};
pub use without::without;
pub use writer::TreeWriter;

use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_store::blocks::Blocks;

/// The least share of one layer or run in the read-ahead: one batch is read while another is consumed.
const READ_AHEAD_MIN_BYTES: u64 = 2 * limits::LEAF_MAX_BYTES as u64;

/// A whole tree that has at least one record. An empty tree has no root: `Option<Root>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Root {
    /// The topmost block.
    pub id: BlockId,
    /// Its level; 0 for a leaf.
    pub level: u8,
    /// How many records there are.
    pub records: u64,
    /// The bytes of all values.
    pub bytes: u64,
    /// The last key.
    pub last: Bytes,
}

impl Root {
    /// The root as an entry of a parent. It is never sealed, because the records that would follow it are not known.
    pub(crate) fn entry(&self) -> Entry {
        Entry {
            last: self.last.clone(),
            id: self.id,
            records: self.records,
            bytes: self.bytes,
            sealed: false,
        }
    }
}

/// Cursors for trees that are merged. They share [`limits::READ_AHEAD_BYTES`] by their sizes, since they advance together.
/// [`Expected::Listed`] applies only to the first tree.
pub(crate) fn cursors<'a>(
    blocks: &Arc<dyn Blocks>,
    roots: impl Iterator<Item = &'a Root> + Clone,
    from: Option<&Bytes>,
    expected: Expected,
) -> Vec<Cursor> {
    let total: u64 = roots.clone().map(|root| root.bytes).sum();
    let of_others = match &expected {
        Expected::Listed(_) => Expected::Some,
        same => same.clone(),
    };

    let cursor = |(root, expected): (&Root, Expected)| {
        let share = read_ahead_share(limits::READ_AHEAD_BYTES, root.bytes, total);
        Cursor::new(blocks.clone(), Some(root), from.cloned()).reading_ahead(expected, share)
    };
    roots
        .zip(std::iter::once(expected).chain(std::iter::repeat(of_others)))
        .map(cursor)
        .collect()
}

/// The part of a window that a tree of `bytes` gets, among trees of `total` bytes.
pub(crate) fn read_ahead_share(window: u64, bytes: u64, total: u64) -> u64 {
    let share = window as f64 * bytes as f64 / total.max(1) as f64;
    (share as u64).max(READ_AHEAD_MIN_BYTES)
}

#[cfg(test)]
mod tests;

//! Writing a tree from its records in order.
//!
//! The content decides where a node ends ([`boundary`]), so the same records give the same blocks. A finished node becomes a
//! child of the unfinished node above it, which may then end too.
//!
//! A subtree is *sealed* if its last node on every level ended by its own content, and not because the tree ended or a large
//! record followed. Such a subtree ends at the same key whatever follows it. So it can be taken over unread if the writer is at a
//! boundary too: if no node is unfinished on its level or below.

use std::sync::Arc;

use bytes::Bytes;
use headwater_block::boundary;
use headwater_block::compressor::LeafCompressor;
use headwater_block::node::{Entry, NodeBuffer, record_len};
use headwater_model::limits;
use headwater_store::blocks::Blocks;

use super::Root;
use crate::error::HeadError;

/// Takes records, or whole subtrees of another tree, in ascending order of their keys, and returns the root.
///
/// Holds one unfinished node per level; finished nodes are written at once.
pub struct TreeWriter {
    blocks: Arc<dyn Blocks>,
    /// The unfinished node of each level, leaf first.
    levels: Vec<Unfinished>,
    /// The greatest key so far. Copying a key costs less than sharing it.
    last: Option<Vec<u8>>,
    /// Present if leaves may be stored by columns.
    compressor: Option<Box<LeafCompressor>>,
}

/// A node that is being filled, with the totals of all records below it.
struct Unfinished {
    node: NodeBuffer,
    records: u64,
    bytes: u64,
    /// The last key of its newest child. Not used in a leaf.
    last: Bytes,
    /// Whether the newest child is sealed. Not used in a leaf.
    last_sealed: bool,
}

/// Why a node ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// Its own content makes a boundary.
    ByContent,
    /// The tree ends, or a record follows that needs a leaf of its own.
    Forced,
}

impl Unfinished {
    fn new(level: usize) -> Self {
        Unfinished {
            node: NodeBuffer::new(level as u8),
            records: 0,
            bytes: 0,
            last: Bytes::new(),
            last_sealed: true,
        }
    }
}

impl TreeWriter {
    /// An empty tree.
    pub fn new(blocks: Arc<dyn Blocks>) -> Self {
        TreeWriter {
            blocks,
            levels: vec![Unfinished::new(0)],
            last: None,
            compressor: None,
        }
    }

    /// Lets the store compress the following leaves by columns.
    pub(crate) fn allow_columns(&mut self) {
        self.compressor.get_or_insert_default();
    }

    /// Adds a record; its key must be greater than all before.
    pub async fn add(&mut self, key: impl AsRef<[u8]>, value: &[u8]) -> Result<(), HeadError> {
        let key = key.as_ref();
        let len = record_len(key.len(), value.len());
        if len > limits::BLOCK_MAX_BYTES {
            return Err(HeadError::TooLarge(len));
        }

        if boundary::is_always_boundary(len) && !self.levels[0].node.is_empty() {
            self.finish_node(0, Ending::Forced).await?;
        }

        self.advance_to(key)?;
        let leaf = &mut self.levels[0];
        leaf.node.record(key, value);
        leaf.records += 1;
        leaf.bytes += value.len() as u64;

        let ends = boundary::leaf_ends(leaf.node.size(), key, len);
        if ends {
            self.finish_node(0, Ending::ByContent).await
        } else {
            Ok(())
        }
    }

    /// The greatest key so far.
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        self.last.as_deref()
    }

    /// Takes over a subtree of this level without reading it. Returns `false` if writing its records would give other
    /// blocks; then the caller must open it.
    pub async fn reuse(&mut self, level: u8, entry: &Entry) -> Result<bool, HeadError> {
        if !self.could_reuse(level, entry) {
            return Ok(false);
        }
        self.append(level, entry.clone()).await?;
        Ok(true)
    }

    /// Takes over a subtree, sealed or not. The caller knows that a tree has boundaries at both its ends.
    pub(crate) async fn append(&mut self, level: u8, entry: Entry) -> Result<(), HeadError> {
        self.advance_to(&entry.last)?;
        if self.push_child(level as usize, entry) {
            self.finish_node(level as usize + 1, Ending::ByContent).await?;
        }
        Ok(())
    }

    /// Whether [`TreeWriter::reuse`] would take this subtree now.
    pub fn could_reuse(&self, level: u8, entry: &Entry) -> bool {
        entry.sealed
            && self
                .levels
                .iter()
                .take(level as usize + 1)
                .all(|unfinished| unfinished.node.is_empty())
    }

    /// Ends the tree. `None` if it has no records.
    pub async fn finish(mut self) -> Result<Option<Root>, HeadError> {
        // Finish the nodes from the leaf up, until the top level has a single child.
        let mut level = 0;
        loop {
            let is_top = level + 1 == self.levels.len();
            let unfinished = &self.levels[level];
            if is_top && level > 0 && unfinished.node.count() <= 1 {
                break;
            }
            if !unfinished.node.is_empty() {
                self.finish_node(level, Ending::Forced).await?;
            } else if is_top {
                return Ok(None);
            }
            level += 1;
        }

        // The topmost level has exactly one child: the root. Its id is only in the encoded node, so decode that.
        let top = self.levels.swap_remove(level);
        let only = match super::Node::decode(top.node.finish(), level as u8) {
            Ok(super::Node::Interior(node)) => node.children.into_iter().next(),
            _ => None,
        };
        let id = only.ok_or(HeadError::Order)?.id;
        Ok(Some(Root {
            id,
            level: level as u8 - 1,
            records: top.records,
            bytes: top.bytes,
            last: top.last,
        }))
    }

    /// Records the greatest key so far, and fails unless it is above the previous one.
    fn advance_to(&mut self, key: &[u8]) -> Result<(), HeadError> {
        if self.last.as_deref().is_some_and(|last| last >= key) {
            return Err(HeadError::Order);
        }
        key.clone_into(self.last.get_or_insert_default());
        Ok(())
    }

    /// Writes the unfinished node of a level and adds it to the level above, and so on as long as that ends a node
    /// there too.
    async fn finish_node(&mut self, mut level: usize, ending: Ending) -> Result<(), HeadError> {
        let mut sealed = ending == Ending::ByContent;
        loop {
            let done = std::mem::replace(&mut self.levels[level], Unfinished::new(level));
            sealed &= done.last_sealed;
            let raw = done.node.finish();
            let id = match &mut self.compressor {
                Some(compressor) if level == 0 => self.blocks.put_leaf(raw, compressor).await?,
                _ => self.blocks.put(raw).await?,
            };

            let entry = Entry {
                last: match &self.last {
                    Some(last) if level == 0 => Bytes::copy_from_slice(last),
                    _ => done.last,
                },
                id,
                records: done.records,
                bytes: done.bytes,
                sealed,
            };

            if !self.push_child(level, entry) {
                return Ok(());
            }
            // The parent has ended by its content.
            level += 1;
            sealed = true;
        }
    }

    /// Adds a child of this level to the node above it. Returns whether that node ends now.
    fn push_child(&mut self, level: usize, entry: Entry) -> bool {
        let above = level + 1;
        while self.levels.len() <= above {
            self.levels.push(Unfinished::new(self.levels.len()));
        }

        let parent = &mut self.levels[above];
        parent.node.child(&entry);
        parent.records += entry.records;
        parent.bytes += entry.bytes;
        parent.last_sealed = entry.sealed;
        parent.last = entry.last;
        boundary::node_ends(above as u8, parent.node.count(), parent.node.size(), &parent.last)
    }
}

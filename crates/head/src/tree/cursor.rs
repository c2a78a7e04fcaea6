//! Reading a tree in order; only the subtrees that the caller asks for are read.
//!
//! Before a subtree, the caller chooses between [`Cursor::skip`], which reads nothing, and [`Cursor::open`], which reads one
//! block. The cursor keeps the *path* of open nodes, each with the index of its next item:
//!
//! ```text
//! before leaf B:    [A ^B C]
//! after `open`:     [A B ^C] [^b1 b2]     the parent has moved past B already
//! after two skips:  [A B ^C]              a finished node leaves the path
//! ```
//!
//! So the deepest node of the path always has a next item, and an empty path is the end. Leaves have level 0.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_block::node::{Entry, Interior, Leaf, Node, NodeError};
use headwater_model::{BlockId, limits};
use headwater_store::blocks::{Blocks, Fetched};

use super::Root;
use super::read_ahead::{Expected, ReadAhead};
use crate::error::HeadError;

/// A position before a record or before an unopened subtree. It moves forward only.
///
/// Holds one node per level in memory.
pub struct Cursor {
    blocks: Arc<dyn Blocks>,
    /// Records below this key are skipped whenever a node is opened.
    from: Option<Bytes>,
    /// The open nodes from the top down, each with the index of its next item. The first is an artificial parent of the root.
    path: Vec<Open>,
    ahead: Option<Box<ReadAhead>>,
    /// Subtrees that count as empty.
    lost_subtrees: Option<Arc<BTreeSet<BlockId>>>,
    /// All leaves, if the cursor comes from [`Cursor::of_leaves`]; else empty.
    preloaded_leaves: Vec<Option<Fetched>>,
}

/// A leaf that is not decoded yet, with its block if that was read ahead.
pub type RawLeaf = (Entry, Option<Fetched>);

/// The next item of a cursor.
#[derive(Clone, Copy, Debug)]
pub enum Position<'a> {
    /// A record with this key.
    Record(&'a [u8]),
    /// A subtree that was not opened yet.
    Subtree {
        /// Its level.
        level: u8,
        /// Its entry in the parent.
        entry: &'a Entry,
    },
    /// The end of the tree.
    End,
}

/// The range of keys of a subtree that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// Its block.
    pub block: BlockId,
    /// The last key before it; `None` at the begin of the tree.
    pub after: Option<Bytes>,
    /// Its last key.
    pub until: Bytes,
    /// The number of its records.
    pub records: u64,
}

/// A node of the path. `at` is the index of its next record or child.
enum Open {
    Leaf { leaf: Leaf, at: usize },
    Interior { node: Interior, at: usize },
}

impl Cursor {
    /// Starts at the first record whose key is at or after `from`.
    pub fn new(blocks: Arc<dyn Blocks>, root: Option<&Root>, from: Option<Bytes>) -> Self {
        let wanted = root.filter(|root| from.as_ref().is_none_or(|from| root.last >= *from));
        let path = wanted
            .map(|root| Open::Interior {
                node: Interior {
                    level: root.level.saturating_add(1),
                    children: vec![root.entry()],
                },
                at: 0,
            })
            .into_iter()
            .collect();
        Cursor {
            blocks,
            from,
            path,
            ahead: None,
            lost_subtrees: None,
            preloaded_leaves: Vec::new(),
        }
    }

    /// Like [`Cursor::new`] for consecutive leaves of a tree. It reads only those that come without a sound block.
    pub fn of_leaves(blocks: Arc<dyn Blocks>, leaves: Vec<RawLeaf>, from: Option<Bytes>) -> Self {
        let (children, preloaded_leaves) = leaves.into_iter().unzip();
        let node = Interior { level: 1, children };
        let mut cursor = Cursor {
            path: vec![Open::Interior { node, at: 0 }],
            preloaded_leaves,
            ..Cursor::new(blocks, None, from)
        };
        cursor.pop_finished();
        cursor
    }

    /// Lets the cursor request up to so many bytes of the leaves that it is expected to open.
    pub fn reading_ahead(self, expected: Expected, bytes: u64) -> Self {
        let ahead = Some(Box::new(ReadAhead::new(expected, bytes)));
        Cursor { ahead, ..self }
    }

    /// Changes how many bytes a cursor that opens all leaves reads ahead.
    pub(crate) fn resize_read_ahead(&mut self, bytes: u64) {
        if let Some(ahead) = &mut self.ahead {
            ahead.resize(bytes);
        }
    }

    /// How often the cursor has waited for leaves that it had requested ahead.
    pub(crate) fn waits(&self) -> u64 {
        self.ahead.as_ref().map_or(0, |ahead| ahead.waits)
    }

    /// Treats the subtrees with these blocks as empty, without reading them.
    pub fn omitting(self, lost_subtrees: Option<Arc<BTreeSet<BlockId>>>) -> Self {
        Cursor { lost_subtrees, ..self }
    }

    /// The range of keys of the next subtree, for a caller that could not open it.
    pub fn hole(&self) -> Option<Hole> {
        let Position::Subtree { entry, .. } = self.position() else {
            return None;
        };

        // The key before the hole ends the nearest left sibling on the path. In the deepest node that is child `at - 1`. The
        // nodes above have already moved past their open child, so there it is `at - 2`.
        let before = |(height, open): (usize, &Open)| {
            let Open::Interior { node, at } = open else { return None };
            let steps_back = if height == 0 { 1 } else { 2 };
            Some(node.children[at.checked_sub(steps_back)?].last.clone())
        };
        Some(Hole {
            block: entry.id,
            after: self.path.iter().rev().enumerate().find_map(before),
            until: entry.last.clone(),
            records: entry.records,
        })
    }

    /// Moves past all records up to and including this key, without reading a block.
    pub fn skip_through(&mut self, key: &Bytes) {
        while self.bound().is_some_and(|bound| bound <= *key) {
            self.skip();
        }
        // Appending a zero byte gives the least key above `key`.
        let next = Bytes::from([&key[..], &[0]].concat());
        self.from = self.from.take().max(Some(next));
    }

    /// The next item.
    pub fn position(&self) -> Position<'_> {
        match self.path.last() {
            None => Position::End,
            Some(Open::Leaf { leaf, at }) => Position::Record(leaf.key_bytes(*at)),
            Some(Open::Interior { node, at }) => Position::Subtree {
                level: node.level - 1,
                entry: &node.children[*at],
            },
        }
    }

    /// The key of the next record, or the last key of the next subtree.
    pub fn bound(&self) -> Option<Bytes> {
        match self.path.last()? {
            Open::Leaf { leaf, at } => Some(leaf.key(*at)),
            Open::Interior { node, at } => Some(node.children[*at].last.clone()),
        }
    }

    /// Key and value of the next record; `None` before a subtree or at the end.
    pub fn record(&self) -> Option<(Bytes, Bytes)> {
        match self.path.last() {
            Some(Open::Leaf { leaf, at }) => Some((leaf.key(*at), leaf.value(*at))),
            _ => None,
        }
    }

    /// Like [`Cursor::record`], as borrowed slices.
    pub(crate) fn record_bytes(&self) -> Option<(&[u8], &[u8])> {
        match self.path.last() {
            Some(Open::Leaf { leaf, at }) => Some(leaf.record_bytes(*at)),
            _ => None,
        }
    }

    /// Skips the next record or subtree.
    pub fn skip(&mut self) {
        if let Some(Open::Leaf { at, .. } | Open::Interior { at, .. }) = self.path.last_mut() {
            *at += 1;
        }
        self.pop_finished();
    }

    /// Whether the subtree with this block counts as empty.
    fn is_omitted(&self, id: BlockId) -> bool {
        self.lost_subtrees.as_ref().is_some_and(|lost| lost.contains(&id))
    }

    /// Reads the block of the next subtree, and stays before it. `None` if there is none, or if it is omitted and was skipped.
    async fn read(&mut self) -> Result<Option<(u8, BlockId, Bytes)>, HeadError> {
        let Position::Subtree { level, entry } = self.position() else {
            return Ok(None);
        };
        let id = entry.id;
        if self.is_omitted(id) {
            self.skip();
            return Ok(None);
        }
        if self.path.len() > limits::TREE_MAX_LEVELS {
            return Err(HeadError::Node {
                id,
                fault: NodeError::TooDeep,
            });
        }

        let read_ahead = match (&mut self.ahead, level) {
            (_, 0) => self.fetch_leaf().await.and_then(|leaf| leaf.open()),
            (Some(ahead), 1) => Some(ahead.read_parent(&*self.blocks, id).await?),
            _ => None,
        };
        let raw = match read_ahead {
            Some(raw) => raw,
            None => self.blocks.get(id).await?,
        };
        Ok(Some((level, id, raw)))
    }

    /// The block of the next subtree, which must be a leaf, if it was read ahead.
    async fn fetch_leaf(&mut self) -> Option<Fetched> {
        match &self.path[..] {
            // Reading ahead continues in the later siblings of `node`.
            [
                ..,
                Open::Interior { node: parent, at: next },
                Open::Interior { node, at },
            ] => {
                let leaves = &node.children[*at..];
                let parents = &parent.children[*next..];
                self.ahead.as_mut()?.fetch_leaf(&*self.blocks, leaves, parents).await
            }
            // Unless it is preloaded, this leaf is a root. That goes through the cache, since nothing can be read along with it.
            [Open::Interior { at, .. }] => self.preloaded_leaves.get_mut(*at)?.take(),
            _ => None,
        }
    }

    /// Takes the next leaf; `None` at the end. The cursor must not have opened a leaf.
    pub async fn next_leaf(&mut self) -> Result<Option<RawLeaf>, HeadError> {
        while let Position::Subtree { level, entry } = self.position() {
            if level > 0 || self.is_omitted(entry.id) {
                self.open().await?;
                continue;
            }

            let entry = entry.clone();
            let block = self.fetch_leaf().await;
            self.skip();
            return Ok(Some((entry, block)));
        }
        Ok(None)
    }

    /// Opens the next subtree; does nothing before a record or at the end.
    pub async fn open(&mut self) -> Result<(), HeadError> {
        let Some((level, id, raw)) = self.read().await? else {
            return Ok(());
        };
        self.enter(level, id, raw)
    }

    /// Like [`Cursor::open`], for a caller that may have read the block of the next subtree.
    pub(crate) async fn open_with(&mut self, block: Option<Bytes>) -> Result<(), HeadError> {
        match (self.position(), block) {
            (Position::Subtree { level, entry }, Some(raw)) => self.enter(level, entry.id, raw),
            _ => self.open().await,
        }
    }

    /// The remaining subtrees of this level in their open parent.
    pub(crate) fn unopened(&self, level: u8) -> &[Entry] {
        let children = self.path.iter().find_map(|open| match open {
            Open::Interior { node, at } if node.level - 1 == level => Some(&node.children[*at..]),
            _ => None,
        });
        children.unwrap_or_default()
    }

    /// Decodes the block of the next subtree, moves its parent past it, and adds it to the path.
    fn enter(&mut self, level: u8, id: BlockId, raw: Bytes) -> Result<(), HeadError> {
        let decoded = Node::decode(raw, level).map_err(|error| HeadError::Node { id, fault: error })?;
        if let Some(Open::Interior { at, .. }) = self.path.last_mut() {
            *at += 1;
        }

        let from = self.from.as_deref();
        self.path.push(match decoded {
            Node::Leaf(leaf) => Open::Leaf {
                at: from.map_or(0, |from| leaf.seek(from)),
                leaf,
            },
            Node::Interior(node) => Open::Interior {
                at: from.map_or(0, |from| node.children.partition_point(|child| child.last < *from)),
                node,
            },
        });
        self.pop_finished();
        Ok(())
    }

    /// Opens subtrees until the next item is a record, or the tree ends.
    pub async fn descend(&mut self) -> Result<(), HeadError> {
        while let Some(Open::Interior { .. }) = self.path.last() {
            self.open().await?;
        }
        Ok(())
    }

    /// Takes key and value of the next record, wherever it is; `None` at the end.
    pub async fn next_record(&mut self) -> Result<Option<(Bytes, Bytes)>, HeadError> {
        self.descend().await?;
        let record = self.record();
        self.skip();
        Ok(record)
    }

    /// The value of exactly this key, which must not be below that of an earlier call.
    pub async fn find(&mut self, key: &[u8]) -> Result<Option<Bytes>, HeadError> {
        self.find_with(key, |_| None).await
    }

    /// Like [`Cursor::find`]. It reads only the blocks that `prefetched` does not return.
    pub(crate) async fn find_with(
        &mut self,
        key: &[u8],
        prefetched: impl Fn(BlockId) -> Option<Bytes>,
    ) -> Result<Option<Bytes>, HeadError> {
        loop {
            match self.position() {
                Position::Record(found) if found < key => self.skip(),
                Position::Record(found) if found == key => return Ok(self.record().map(|(_, value)| value)),
                Position::Subtree { entry, .. } if entry.last[..] < *key => self.skip(),
                Position::Subtree { entry, .. } => {
                    let block = prefetched(entry.id);
                    self.open_with(block).await?;
                }
                Position::Record(_) | Position::End => return Ok(None),
            }
        }
    }

    /// Removes nodes from the end of the path until one has a next item.
    fn pop_finished(&mut self) {
        while self.path.last().is_some_and(|open| match open {
            Open::Leaf { leaf, at } => *at >= leaf.len(),
            Open::Interior { node, at } => *at >= node.children.len(),
        }) {
            self.path.pop();
        }
    }
}

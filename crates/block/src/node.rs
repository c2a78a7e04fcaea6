//! The stored format of a node.
//!
//! All integers little-endian; *varint* is LEB128, shortest form.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 3 | magic `HWN` |
//! | 3 | 1 | format version, 1 |
//! | 4 | 1 | level; 0 for a leaf |
//! | 5 | 4 | how many items, at least 1 |
//! | 9 | … | items, keys strictly ascending |
//!
//! An item of a leaf: varint length of the key, varint length of the value, key, value.
//! An item of an interior node: varint length of the last key, that key, 32 bytes of block id, varint records,
//! varint bytes of values, one byte of flags (1: sealed).

use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::PLAIN_DOCUMENT;

const HEADER: usize = 9;
const MAGIC: [u8; 4] = *b"HWN\x01";
const SEALED: u8 = 1;
/// The least bytes of an item of a leaf and of an interior node. They limit what a damaged count can allocate.
const RECORD_MIN_BYTES: usize = 2;
const CHILD_MIN_BYTES: usize = 36;

/// Why bytes are not a valid node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The magic number is missing, or the version is unknown.
    #[error("unknown format")]
    Format,
    /// The node's level differs from the one that its parent implies.
    #[error("level {found}, expected {expected}")]
    Level {
        /// The level that the parent implies.
        expected: u8,
        /// The level in the node.
        found: u8,
    },
    /// An item reaches beyond the end, or bytes are left over.
    #[error("lengths do not add up at byte {0}")]
    Length(usize),
    /// Keys do not ascend.
    #[error("keys are out of order at item {0}")]
    Order(usize),
    /// No items.
    #[error("no items")]
    Empty,
    /// More levels than a tree may have.
    #[error("too many levels")]
    TooDeep,
}

/// The entry of a child in an interior node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The last key below it.
    pub last: Bytes,
    /// Its block.
    pub id: BlockId,
    /// Records below it.
    pub records: u64,
    /// Bytes of the values below it.
    pub bytes: u64,
    /// Whether every node at its right edge ended by its own content, and not because the records ran out or a large
    /// one followed.
    pub sealed: bool,
}

/// A decoded node.
#[derive(Clone, Debug)]
pub enum Node {
    /// Level 0.
    Leaf(Leaf),
    /// Any other level.
    Interior(Interior),
}

/// Records, sorted.
#[derive(Clone, Debug)]
pub struct Leaf {
    raw: Bytes,
    /// Where each record's key begins, its value begins, and its value ends.
    spans: Vec<[u32; 3]>,
}

/// Children, sorted.
#[derive(Clone, Debug)]
pub struct Interior {
    /// The level of the node; its children are one lower.
    pub level: u8,
    /// The entries of its children.
    pub children: Vec<Entry>,
}

impl Leaf {
    /// How many records.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Always `false`: a stored leaf has at least one record.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Key of record `at`, which must be below `len`, as a borrowed slice.
    #[inline]
    pub fn key_bytes(&self, at: usize) -> &[u8] {
        let [key, value, _] = self.spans[at];
        &self.raw[key as usize..value as usize]
    }

    /// Key of record `at`, which must be below `len`.
    #[inline]
    pub fn key(&self, at: usize) -> Bytes {
        let [key, value, _] = self.spans[at];
        self.raw.slice(key as usize..value as usize)
    }

    /// Value of record `at`, which must be below `len`.
    #[inline]
    pub fn value(&self, at: usize) -> Bytes {
        let [_, value, end] = self.spans[at];
        self.raw.slice(value as usize..end as usize)
    }

    /// Key and value of record `at`, which must be below `len`, as borrowed slices.
    #[inline]
    pub fn record_bytes(&self, at: usize) -> (&[u8], &[u8]) {
        let [key, value, end] = self.spans[at];
        self.raw[key as usize..end as usize].split_at((value - key) as usize)
    }

    /// Key and value of each record.
    pub fn records(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.len()).map(|at| self.record_bytes(at))
    }

    /// Where each document begins in the leaf; `None` unless all records are those of [`NodeBuffer::document`].
    pub(crate) fn document_starts(&self) -> Option<Vec<usize>> {
        let are_documents = self.records().all(|(_, value)| value.first() == Some(&PLAIN_DOCUMENT));
        are_documents.then(|| self.spans.iter().map(|[_, value, _]| *value as usize + 1).collect())
    }

    /// The first record whose key is at or after `key`.
    pub fn seek(&self, key: &[u8]) -> usize {
        self.spans
            .partition_point(|&[from, to, _]| &self.raw[from as usize..to as usize] < key)
    }
}

impl Node {
    /// Decodes a node that should have this level.
    pub fn decode(raw: Bytes, level: u8) -> Result<Node, NodeError> {
        if raw.len() < HEADER || raw.len() > u32::MAX as usize || raw[..4] != MAGIC {
            return Err(NodeError::Format);
        }
        if raw[4] != level {
            return Err(NodeError::Level {
                expected: level,
                found: raw[4],
            });
        }
        if level as usize >= limits::TREE_MAX_LEVELS {
            return Err(NodeError::TooDeep);
        }

        let count = u32::from_le_bytes([raw[5], raw[6], raw[7], raw[8]]) as usize;
        if count == 0 {
            return Err(NodeError::Empty);
        }
        if level == 0 {
            decode_leaf(raw, count)
        } else {
            decode_interior(raw, count, level)
        }
    }
}

fn decode_leaf(raw: Bytes, count: usize) -> Result<Node, NodeError> {
    let mut spans: Vec<[u32; 3]> = Vec::with_capacity(count.min(raw.len() / RECORD_MIN_BYTES));
    let mut reader = Reader { raw: &raw, at: HEADER };
    let mut previous_key: Option<&[u8]> = None;
    for item in 0..count {
        let key_len = reader.varint()? as usize;
        let value_len = reader.varint()? as usize;
        let key_at = reader.at;
        let key = reader.take(key_len)?;
        let value_at = reader.at;
        reader.take(value_len)?;

        if previous_key.is_some_and(|previous_key| previous_key >= key) {
            return Err(NodeError::Order(item));
        }
        previous_key = Some(key);
        spans.push([key_at as u32, value_at as u32, reader.at as u32]);
    }

    reader.end()?;
    Ok(Node::Leaf(Leaf { raw, spans }))
}

fn decode_interior(raw: Bytes, count: usize, level: u8) -> Result<Node, NodeError> {
    let mut children: Vec<Entry> = Vec::with_capacity(count.min(raw.len() / CHILD_MIN_BYTES));
    let mut reader = Reader { raw: &raw, at: HEADER };
    for item in 0..count {
        let key_len = reader.varint()? as usize;
        let key_at = reader.at;
        reader.take(key_len)?;
        let last = raw.slice(key_at..reader.at);
        let mut id = [0; 32];
        id.copy_from_slice(reader.take(32)?);
        let records = reader.varint()?;
        let bytes = reader.varint()?;
        let flags = reader.take(1)?[0];

        if flags & !SEALED != 0 {
            return Err(NodeError::Format);
        }
        if children.last().is_some_and(|before| before.last >= last) {
            return Err(NodeError::Order(item));
        }
        children.push(Entry {
            last,
            id: BlockId(id),
            records,
            bytes,
            sealed: flags & SEALED != 0,
        });
    }

    reader.end()?;
    Ok(Node::Interior(Interior { level, children }))
}

/// A node being written: header, then items.
pub struct NodeBuffer {
    bytes: Vec<u8>,
    count: u32,
}

impl NodeBuffer {
    /// An empty node of this level.
    pub fn new(level: u8) -> Self {
        let mut bytes = Vec::with_capacity(limits::LEAF_TARGET_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&[level, 0, 0, 0, 0]);
        NodeBuffer { bytes, count: 0 }
    }

    /// How many items it has.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Whether it has no item.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of the items so far.
    pub fn size(&self) -> usize {
        self.bytes.len() - HEADER
    }

    /// Puts a record into a leaf.
    pub fn record(&mut self, key: &[u8], value: &[u8]) {
        put_varint(&mut self.bytes, key.len() as u64);
        put_varint(&mut self.bytes, value.len() as u64);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.count += 1;
    }

    /// Puts the record of a document into a leaf of a collection that is not capped. Returns where the document begins.
    #[inline]
    pub fn document(&mut self, key: &[u8], document: &[u8]) -> usize {
        put_varint(&mut self.bytes, key.len() as u64);
        put_varint(&mut self.bytes, 1 + document.len() as u64);
        self.bytes.extend_from_slice(key);
        self.bytes.push(PLAIN_DOCUMENT);
        self.bytes.extend_from_slice(document);
        self.count += 1;
        self.bytes.len() - document.len()
    }

    /// Puts a child into an interior node.
    pub fn child(&mut self, entry: &Entry) {
        put_varint(&mut self.bytes, entry.last.len() as u64);
        self.bytes.extend_from_slice(&entry.last);
        self.bytes.extend_from_slice(&entry.id.0);
        put_varint(&mut self.bytes, entry.records);
        put_varint(&mut self.bytes, entry.bytes);
        self.bytes.push(if entry.sealed { SEALED } else { 0 });
        self.count += 1;
    }

    /// The finished node.
    pub fn finish(mut self) -> Bytes {
        self.as_node();
        self.bytes.into()
    }

    /// Writes the number of items into the header, and returns the node so far.
    pub(crate) fn as_node(&mut self) -> &[u8] {
        self.bytes[5..HEADER].copy_from_slice(&self.count.to_le_bytes());
        &self.bytes
    }

    /// Removes all items, and keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.bytes.truncate(HEADER);
        self.count = 0;
    }
}

/// A leaf of a known length whose documents are written straight into it. Its records are those of [`NodeBuffer::document`].
pub(crate) struct LeafInPlace {
    bytes: Vec<u8>,
    len: usize,
    /// The end of the records so far.
    end: usize,
    count: u32,
    /// The key of the last document.
    key: Vec<u8>,
    /// The bytes of the last record before its document. The next one mostly has as many, so its document need not be moved.
    gap: usize,
}

impl LeafInPlace {
    /// The most bytes that are left free before a document whose key is not known yet.
    const MAX_GAP: usize = 128;

    /// A leaf of `len` bytes. The writer of a document gets at least `slack` bytes more than it has.
    pub(crate) fn new(len: usize, slack: usize) -> Self {
        LeafInPlace {
            bytes: vec![0; len + Self::MAX_GAP + slack],
            len,
            end: HEADER,
            count: 0,
            key: Vec::new(),
            gap: 0,
        }
    }

    /// Adds the document that `write` puts at the start of its argument and whose length it returns. `None` if that fails, or
    /// if the document has no key or does not fit.
    #[inline]
    pub(crate) fn document(&mut self, write: impl FnOnce(&mut [u8]) -> Option<usize>) -> Option<()> {
        // The key precedes the document but is derived from it. So the document is written first, and moved if the gap was wrong.
        let record = self.bytes.get_mut(self.end..)?;
        let guessed_gap = self.gap.min(Self::MAX_GAP);
        let len = write(record.get_mut(guessed_gap..)?)?;

        self.key.clear();
        DocumentKey::append(&mut self.key, record.get(guessed_gap..guessed_gap + len)?).ok()?;
        self.gap = record_len(self.key.len(), 1 + len) - len;
        let end = self.end + self.gap + len;
        if end > self.len {
            return None;
        }
        self.end = end;
        if self.gap != guessed_gap {
            record.copy_within(guessed_gap..guessed_gap + len, self.gap);
        }

        let mut at = 0;
        for length in [self.key.len(), 1 + len] {
            write_varint(length as u64, |byte| {
                record[at] = byte;
                at += 1;
            });
        }
        record[at..self.gap - 1].copy_from_slice(&self.key);
        record[self.gap - 1] = PLAIN_DOCUMENT;
        self.count += 1;
        Some(())
    }

    /// The leaf, if its records fill exactly the announced length.
    pub(crate) fn finish(mut self) -> Option<Bytes> {
        self.bytes[..MAGIC.len()].copy_from_slice(&MAGIC);
        self.bytes[5..HEADER].copy_from_slice(&self.count.to_le_bytes());
        self.bytes.truncate(self.end);
        (self.end == self.len).then(|| self.bytes.into())
    }
}

/// Length of a record in a leaf, whose key and value have these lengths.
#[inline]
pub fn record_len(key: usize, value: usize) -> usize {
    varint_len(key) + varint_len(value) + key + value
}

#[inline]
fn varint_len(value: usize) -> usize {
    (usize::BITS - (value | 1).leading_zeros()).div_ceil(7) as usize
}

#[inline]
fn put_varint(out: &mut Vec<u8>, value: u64) {
    write_varint(value, |byte| out.push(byte));
}

#[inline(always)]
fn write_varint(mut value: u64, mut push: impl FnMut(u8)) {
    while value >= 0x80 {
        push(value as u8 | 0x80);
        value >>= 7;
    }
    push(value as u8);
}

struct Reader<'a> {
    raw: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    fn take(&mut self, len: usize) -> Result<&'a [u8], NodeError> {
        let end = self.at.checked_add(len).ok_or(NodeError::Length(self.at))?;
        let taken = self.raw.get(self.at..end).ok_or(NodeError::Length(self.at))?;
        self.at = end;
        Ok(taken)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, NodeError> {
        // Nearly all lengths take one or two bytes.
        let (value, len) = match self.raw[self.at..] {
            [low @ ..0x80, ..] => (u64::from(low), 1),
            [low, high @ 1..0x80, ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, 2),
            _ => return self.long_varint(),
        };
        self.at += len;
        Ok(value)
    }

    fn long_varint(&mut self) -> Result<u64, NodeError> {
        let start = self.at;
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            let part = u64::from(byte & 0x7f);
            let fits = part << shift >> shift == part;
            let shortest = shift == 0 || byte != 0;
            if !fits || !shortest {
                return Err(NodeError::Length(start));
            }
            value |= part << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(NodeError::Length(start))
    }

    fn end(&self) -> Result<(), NodeError> {
        if self.at == self.raw.len() {
            Ok(())
        } else {
            Err(NodeError::Length(self.at))
        }
    }
}

//! Makes the compressed leaves of a collection that is not capped, with the boundaries that a tree gives them.

use bytes::Bytes;

use crate::boundary;
use crate::compressor::LeafCompressor;
use crate::cut::Cut;
use crate::node::{NodeBuffer, record_len};
use crate::sort::Sorted;

/// A leaf as an agent sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedLeaf {
    /// Its bytes, see [`crate::stored`].
    pub stored: Bytes,
    /// [`checksum`] of its raw bytes.
    pub checksum: u64,
}

/// CRC-64/NVME. It shows damage in transit and in compression; the daemon computes the id, which may need a secret key.
pub fn checksum(raw: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, raw)
}

/// Finished leaves.
#[derive(Debug, Default)]
pub struct Finished {
    /// The leaves, in the order in which they were made.
    pub leaves: Vec<PackedLeaf>,
    /// Their documents.
    pub documents: u32,
    /// The bytes of these documents.
    pub bytes: usize,
    /// The bytes of the leaves, and of their first and last keys, which a daemon stores beside them.
    pub stored_bytes: usize,
}

impl Finished {
    /// Adds later leaves.
    pub fn append(&mut self, later: Finished) {
        self.leaves.extend(later.leaves);
        self.documents += later.documents;
        self.bytes += later.bytes;
        self.stored_bytes += later.stored_bytes;
    }
}

/// Takes sorted documents. If a key does not ascend, a new leaf begins with it.
pub struct LeafWriter {
    leaf: NodeBuffer,
    /// Where each document of the open leaf begins.
    starts: Vec<usize>,
    /// The bytes of these documents.
    bytes: usize,
    /// The key of the last document that was added.
    last_key: Vec<u8>,
    compressor: LeafCompressor,
    /// The length of the first key of the open leaf.
    first_key_len: usize,
    /// The length of its last key.
    last_key_len: usize,
    /// The finished leaves, one in each item.
    finished: Vec<Finished>,
}

impl Default for LeafWriter {
    fn default() -> Self {
        LeafWriter {
            leaf: NodeBuffer::new(0),
            starts: Vec::new(),
            bytes: 0,
            last_key: Vec::new(),
            compressor: LeafCompressor::default(),
            first_key_len: 0,
            last_key_len: 0,
            finished: Vec::new(),
        }
    }
}

impl LeafWriter {
    /// Adds documents.
    pub fn add(&mut self, sorted: &Sorted) {
        sorted.prefetch();
        if sorted
            .iter()
            .next()
            .is_some_and(|first| first.key <= &self.last_key[..])
        {
            self.end_leaf();
        }

        for item in sorted.iter() {
            let len = record_len(item.key.len(), 1 + item.document.len());
            if boundary::is_always_boundary(len) {
                self.end_leaf();
            }

            if self.leaf.is_empty() {
                self.first_key_len = item.key.len();
            }
            self.last_key_len = item.key.len();
            self.starts.push(self.leaf.document(item.key, item.document));
            self.bytes += item.document.len();

            if boundary::leaf_ends(self.leaf.size(), item.key, len) {
                self.end_leaf();
            }
        }

        if let Some(last_key) = sorted.last_key() {
            last_key.clone_into(&mut self.last_key);
        }
    }

    /// Compresses the leaves of a cut, and returns one in each item.
    pub fn write(&mut self, cut: &Cut) -> Vec<Finished> {
        cut.documents.iter().for_each(|sorted| self.add(sorted));
        self.end_leaf();
        std::mem::take(&mut self.finished)
    }

    /// All leaves that were not taken, the open one included.
    pub fn finish(mut self) -> Finished {
        self.end_leaf();
        let mut all = Finished::default();
        self.finished.into_iter().for_each(|leaf| all.append(leaf));
        all
    }

    /// Finishes the open leaf, if there is one.
    pub fn end_leaf(&mut self) {
        if self.leaf.is_empty() {
            return;
        }

        let raw = self.leaf.as_node();
        let stored = self.compressor.compress(raw, &self.starts);
        let checksum = checksum(raw);
        self.finished.push(Finished {
            stored_bytes: stored.len() + self.first_key_len + self.last_key_len,
            leaves: vec![PackedLeaf { stored, checksum }],
            documents: self.starts.len() as u32,
            bytes: std::mem::take(&mut self.bytes),
        });

        self.starts.clear();
        self.leaf.clear();
    }
}

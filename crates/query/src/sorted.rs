//! Keeps the first documents in the order of a sort.

use std::collections::BTreeMap;

use crate::SortKey;

/// Memory of a document beside its bytes: the node of the map, and the allocations of key and document.
const OVERHEAD: usize = 128;

/// The first documents in the order of their keys; those with equal keys in the order in which they were added.
#[derive(Debug)]
pub struct Sorted {
    documents: BTreeMap<(SortKey, u64), Vec<u8>>,
    limit: u64,
    added: u64,
    bytes: usize,
}

impl Sorted {
    /// It keeps `limit` documents at most.
    pub fn new(limit: u64) -> Sorted {
        Sorted {
            documents: BTreeMap::new(),
            limit,
            added: 0,
            bytes: 0,
        }
    }

    /// Adds a document, and removes the last one if they are too many.
    pub fn add(&mut self, key: SortKey, document: &[u8]) {
        let size = |key: &SortKey, document: &[u8]| key.as_bytes().len() + document.len() + OVERHEAD;
        self.added += 1;
        self.bytes += size(&key, document);
        self.documents.insert((key, self.added), document.to_vec());
        if self.documents.len() as u64 > self.limit
            && let Some(((key, _), last)) = self.documents.pop_last()
        {
            self.bytes -= size(&key, &last);
        }
    }

    /// The memory that it held after the last addition.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes the first document.
    pub fn pop(&mut self) -> Option<Vec<u8>> {
        self.documents.pop_first().map(|(_, document)| document)
    }
}

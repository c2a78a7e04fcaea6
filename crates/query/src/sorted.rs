//! Keeps the first documents in the order of a sort.

use std::collections::BTreeMap;

use crate::SortKey;
use crate::error::Result;
use crate::sort::UpperBound;

/// Memory of a document beside its bytes: the node of the map, and the allocations of key and document.
const OVERHEAD: usize = 128;

/// The first documents in the order of their keys; those with equal keys in the order in which they were added.
#[derive(Debug)]
pub struct Sorted {
    /// By the key (its lower bound, if it is inexact), and then by the number of the addition.
    documents: BTreeMap<(Vec<u8>, u64), Entry>,
    /// The least key of the documents beyond the limit.
    first_removed: Option<Vec<u8>>,
    limit: u64,
    added: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    document: Vec<u8>,
    /// As in [`SortKey`].
    inexact: Option<Box<UpperBound>>,
}

impl Entry {
    fn bytes(&self, key: &[u8]) -> usize {
        let bound_bytes = self.inexact.as_ref().map_or(0, |bound| bound.high.len() + OVERHEAD);
        key.len() + self.document.len() + OVERHEAD + bound_bytes
    }
}

impl Sorted {
    /// It keeps `limit` documents at most.
    pub fn new(limit: u64) -> Sorted {
        Sorted {
            documents: BTreeMap::new(),
            first_removed: None,
            limit,
            added: 0,
            bytes: 0,
        }
    }

    /// Adds a document, and removes the last one if they are too many.
    pub fn add(&mut self, key: SortKey, document: &[u8]) {
        let entry = Entry {
            document: document.to_vec(),
            inexact: key.inexact,
        };
        self.added += 1;
        self.bytes += entry.bytes(&key.low);
        self.documents.insert((key.low, self.added), entry);

        if self.documents.len() as u64 > self.limit
            && let Some(((key, _), last)) = self.documents.pop_last()
        {
            self.bytes -= last.bytes(&key);
            if self.first_removed.as_ref().is_none_or(|first| key < *first) {
                self.first_removed = Some(key);
            }
        }
    }

    /// The memory that it held after the last addition.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes the first document. It fails if the collation does not decide which one that is.
    pub fn pop(&mut self) -> Result<Option<Vec<u8>>> {
        let Some((_, first)) = self.documents.pop_first() else {
            return Ok(None);
        };

        let next_kept = self.documents.keys().next().map(|(key, _)| key);
        let next = next_kept.or(self.first_removed.as_ref());
        match first.inexact {
            Some(bound) if next.is_some_and(|next| *next <= bound.high) => Err(bound.error),
            _ => Ok(Some(first.document)),
        }
    }
}

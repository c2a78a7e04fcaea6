//! A key with a copy of its first 16 bytes. They decide most comparisons, without following the pointer to the rest.

use bytes::Bytes;

/// Sorts in the same order as its bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    head: u128,
    bytes: Bytes,
}

impl SortKey {
    pub(crate) fn new(bytes: Bytes) -> Self {
        SortKey {
            head: headwater_block::sort::key_start(&bytes),
            bytes,
        }
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

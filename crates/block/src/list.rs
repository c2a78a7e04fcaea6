//! The payload of a frame `SyncLeafList`: the leaves of a sync slice, whose blocks are in packs.
//!
//! ```text
//! list   := (collection UUID, number of leaves (u32), leaf*)*
//! leaf   := block id, records (u64), bytes of values (u64), sealed (u8), first key, last key
//! key    := length (u32), bytes
//! ```
//!
//! Integers are little-endian.

use bytes::{Buf, BufMut, Bytes};
use headwater_model::{BlockId, CollectionUuid};

use crate::node::Entry;

/// Leaves by collection. A collection without documents has none.
pub type ByCollection<T> = Vec<(CollectionUuid, Vec<T>)>;

/// A verified leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedLeaf {
    /// Its first key.
    pub first: Bytes,
    /// Its entry in a parent.
    pub entry: Entry,
}

/// Writes a list.
pub fn encode(list: &ByCollection<ListedLeaf>) -> Vec<u8> {
    write(list, |out, ListedLeaf { first, entry }| {
        out.put_slice(&entry.id.0);
        out.put_u64_le(entry.records);
        out.put_u64_le(entry.bytes);
        out.put_u8(entry.sealed.into());
        for key in [first, &entry.last] {
            out.put_u32_le(key.len() as u32);
            out.put_slice(key);
        }
    })
}

/// Reads a list; `None` if it is not one.
pub fn decode(payload: &[u8]) -> Option<ByCollection<ListedLeaf>> {
    read(payload, |rest| {
        let id = BlockId::from_slice(rest.split_off(..32)?)?;
        let records = rest.try_get_u64_le().ok()?;
        let bytes = rest.try_get_u64_le().ok()?;
        let sealed = rest.try_get_u8().ok()? == 1;
        let mut key = || crate::section::take_counted(rest).map(Bytes::copy_from_slice);
        let first = key()?;
        let last = key()?;

        let entry = Entry {
            last,
            id,
            records,
            bytes,
            sealed,
        };
        Some(ListedLeaf { first, entry })
    })
}

pub(crate) fn write<T>(list: &ByCollection<T>, write_leaf: impl Fn(&mut Vec<u8>, &T)) -> Vec<u8> {
    let mut out = Vec::new();
    for (collection, leaves) in list {
        out.put_slice(&collection.0);
        out.put_u32_le(leaves.len() as u32);
        for leaf in leaves {
            write_leaf(&mut out, leaf);
        }
    }
    out
}

pub(crate) fn read<T>(mut rest: &[u8], mut read_leaf: impl FnMut(&mut &[u8]) -> Option<T>) -> Option<ByCollection<T>> {
    let mut list = Vec::new();
    while !rest.is_empty() {
        let collection = CollectionUuid::from_slice(rest.split_off(..16)?)?;
        let leaves = (0..rest.try_get_u32_le().ok()?).map(|_| read_leaf(&mut rest));
        list.push((collection, leaves.collect::<Option<_>>()?));
    }
    Some(list)
}

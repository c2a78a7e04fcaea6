//! Collections that the oplog names and the head does not have.

use std::collections::BTreeMap;

use headwater_model::{CollectionUuid, Namespace, Optime};

/// The most collections that are kept until the next [`crate::Head::take_unknown`]. A source has some dozens that a
/// backup leaves out. Beyond this many, the first ones show that a backup is incomplete as well as all would, and the
/// memory stays below one MiB.
const UNKNOWN_MAX: usize = 1000;

/// A collection whose documents were changed, although the head does not have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownCollection {
    /// The name that the first such entry has for it; `None` if that is no valid name.
    pub namespace: Option<Namespace>,
    /// The position of the first such entry.
    pub first: Optime,
}

#[derive(Debug, Default)]
pub(super) struct UnknownCollections(BTreeMap<CollectionUuid, UnknownCollection>);

impl UnknownCollections {
    /// Records that the entry at this position changed the collection.
    pub fn record(&mut self, uuid: CollectionUuid, named: &[u8], at: Optime) {
        if self.0.len() < UNKNOWN_MAX {
            self.0.entry(uuid).or_insert_with(|| UnknownCollection {
                namespace: std::str::from_utf8(named).ok().and_then(Namespace::parse),
                first: at,
            });
        }
    }

    pub fn take(&mut self) -> BTreeMap<CollectionUuid, UnknownCollection> {
        std::mem::take(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::at;

    #[test]
    fn the_first_entry_of_each_collection_counts_and_their_number_is_limited() {
        let uuid = |n: usize| CollectionUuid((n as u128).to_be_bytes());
        let mut unknown = UnknownCollections::default();
        unknown.record(uuid(0), b"shop.orders", at(3));
        unknown.record(uuid(0), b"shop.renamed", at(4));
        (1..2 * UNKNOWN_MAX).for_each(|n| unknown.record(uuid(n), b"", at(5)));
        let taken = unknown.take();
        assert_eq!(taken.len(), UNKNOWN_MAX);
        let first = UnknownCollection {
            namespace: Some(Namespace::new("shop", "orders")),
            first: at(3),
        };
        assert_eq!(taken[&uuid(0)], first);
        assert_eq!(taken[&uuid(1)].namespace, None);
        assert!(unknown.take().is_empty());
    }
}

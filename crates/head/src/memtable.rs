//! Changes in memory: what the oplog says about each document since the newest layer, composed into one record.
//!
//! A table belongs to one collection. A frozen table is immutable and waits to be flushed.

mod appended;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::diff::DiffError;
use headwater_oplog::record::{CappedOrder, PLAIN_DOCUMENT, Record};

use self::appended::Appended;
use crate::sort_key::SortKey;

/// About what a record costs besides its own bytes: the tree node and the allocations.
const OVERHEAD: usize = 160;

/// About how many bytes of memory a new record of this weight takes in the tree.
fn memory(key: &[u8], weight: usize) -> usize {
    key.len() + weight + OVERHEAD
}

/// The changes of one collection, by document key.
#[derive(Debug, Default)]
pub struct Table {
    /// Small documents that arrived in the order of their keys.
    appended: Appended,
    /// A record here takes the place of an appended document with its key.
    records: BTreeMap<SortKey, Slot>,
    /// The number of appended documents that have such a record.
    superseded: usize,
    bytes: usize,
    oversized: bool,
}

#[derive(Debug)]
struct Slot {
    record: Record,
    /// Stored, because weighing a growing list of changes again at each change would take quadratic time.
    weight: usize,
}

/// A record within a table.
#[derive(Clone, Copy, Debug)]
pub enum RecordRef<'a> {
    /// The BSON of a document of a collection that is not capped.
    Document(&'a [u8]),
    /// Any record.
    Record(&'a Record),
}

impl RecordRef<'_> {
    /// A record that outlives the table.
    pub fn to_record(self) -> Record {
        match self {
            RecordRef::Document(doc) => Record::Document {
                doc: Bytes::copy_from_slice(doc),
                place: CappedOrder::None,
            },
            RecordRef::Record(record) => record.clone(),
        }
    }

    /// See [`Record::encode`].
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            RecordRef::Document(doc) => {
                out.push(PLAIN_DOCUMENT);
                out.extend_from_slice(doc);
            }
            RecordRef::Record(record) => record.encode(out),
        }
    }
}

impl Table {
    /// Composes a copy of a new record with the one that is there.
    ///
    /// After an error the document's record is missing, so the table must not be used further.
    pub fn put(&mut self, key: Bytes, newer: Record) -> Result<(), DiffError> {
        // A small document with the greatest key so far takes the cheap way, outside the search tree.
        if let Record::Document { doc, place } = &newer
            && *place == CappedOrder::None
            && self.appended.accepts(&key, doc)
            && (self.records.last_key_value()).is_none_or(|(last, _)| *last.bytes() < key)
        {
            self.appended.push(&key, doc);
            // It counts as much as a record in the tree, since a scan makes one of it.
            self.bytes += memory(&key, newer.weight());
            return Ok(());
        }

        let mut newer = newer.detached();
        match self.records.entry(SortKey::new(key)) {
            Entry::Vacant(vacant) => {
                if let Some(older) = self.appended.get(vacant.key().bytes()) {
                    newer = Record::compose(RecordRef::Document(older).to_record(), newer)?;
                    self.superseded += 1;
                }

                let weight = newer.weight();
                self.bytes += memory(vacant.key().bytes(), weight);
                self.oversized |=
                    matches!(newer, Record::Changes(_)) && limits::PENDING_CHANGES_MAX_BYTES.is_reached_by(weight);
                vacant.insert(Slot { record: newer, weight });
            }
            Entry::Occupied(mut occupied) => {
                let slot = occupied.get_mut();
                let older = std::mem::replace(&mut slot.record, Record::Deleted);
                let both_changes = matches!((&older, &newer), (Record::Changes(_), Record::Changes(_)));
                let added = if both_changes { newer.weight() } else { 0 };
                slot.record = Record::compose(older, newer)?;

                let weight = if both_changes {
                    slot.weight + added
                } else {
                    slot.record.weight()
                };
                self.bytes = self.bytes + weight - slot.weight;
                self.oversized |= both_changes && limits::PENDING_CHANGES_MAX_BYTES.is_reached_by(weight);
                slot.weight = weight;
            }
        }
        Ok(())
    }

    /// The record of a document.
    pub fn get(&self, key: &Bytes) -> Option<Record> {
        match self.records.get(&SortKey::new(key.clone())) {
            Some(slot) => Some(slot.record.clone()),
            None => self.appended.get(key).map(|doc| RecordRef::Document(doc).to_record()),
        }
    }

    /// All records from a key on, in order.
    pub fn iter_from(&self, key: Option<&Bytes>) -> impl Iterator<Item = (&[u8], RecordRef<'_>)> {
        let start = key.map_or(Bound::Unbounded, |key| Bound::Included(SortKey::new(key.clone())));
        let records = self.records.range((start, Bound::Unbounded));
        let records = records.map(|(key, slot)| (&key.bytes()[..], RecordRef::Record(&slot.record)));
        let appended = self.appended.iter_from(key.map_or(&[], |key| key));
        let appended = appended.map(|(key, doc)| (key, RecordRef::Document(doc)));
        let mut records = records.peekable();
        let mut appended = appended.peekable();

        // Both are sorted. For equal keys, the record supersedes the appended document.
        std::iter::from_fn(move || match records.peek().zip(appended.peek()) {
            None => records.next().or_else(|| appended.next()),
            Some(((record, _), (document, _))) => match record.cmp(document) {
                Ordering::Less => records.next(),
                Ordering::Equal => appended.next().and(records.next()),
                Ordering::Greater => appended.next(),
            },
        })
    }

    /// The number of documents with a record.
    pub fn len(&self) -> usize {
        self.appended.len() + self.records.len() - self.superseded
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// About how many bytes of memory it takes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether one document has as many pending changes as one record should hold.
    pub fn is_oversized(&self) -> bool {
        self.oversized
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_oplog::record::{Change, ChangeBody};
    use proptest::prelude::*;

    fn change(len: usize) -> Record {
        let body = ChangeBody::V2(Bytes::from(vec![0; len]));
        Record::Changes(vec![Change {
            body,
            upsert: None,
            place: CappedOrder::None,
        }])
    }

    fn document(len: usize) -> Record {
        Record::Document {
            doc: Bytes::from(vec![0; len]),
            place: CappedOrder::None,
        }
    }

    #[test]
    fn keys_order_as_their_bytes_whatever_their_length() {
        let mut keys: Vec<Bytes> = [
            "",
            "\0",
            "\0\0",
            "a",
            "a\0",
            "aaaaaaaaaaaaaaaa",
            "aaaaaaaaaaaaaaaa\0",
            "aaaaaaaaaaaaaaaab",
        ]
        .map(|k| Bytes::from_static(k.as_bytes()))
        .to_vec();
        let mut table = Table::default();
        for key in keys.iter().rev() {
            table.put(key.clone(), document(1)).unwrap();
        }
        keys.sort();
        assert_eq!(table.iter_from(None).map(|(key, _)| key).collect::<Vec<_>>(), keys);
        assert_eq!(table.iter_from(Some(&keys[3])).count(), keys.len() - 3);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_table_is_a_map_of_composed_records_whichever_keys_ascend(
            puts in prop::collection::vec((prop_oneof![4 => 0..2i32, 1 => -50..20i32], prop::option::weighted(0.9, 5..5000usize)), 0..300),
            from in 0..400u32,
        ) {
            let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
            let (mut table, mut expected) = (Table::default(), BTreeMap::new());
            for ((offset, len), number) in puts.into_iter().zip(50u32..) {
                let (key, record) = (key(number.saturating_add_signed(offset)), len.map_or(Record::Deleted, document));
                table.put(key.clone(), record.clone()).unwrap();
                expected.insert(key, record);
            }
            prop_assert_eq!(table.len(), expected.len());
            for key in (0..400).map(key) {
                prop_assert_eq!(table.get(&key), expected.get(&key).cloned());
            }
            let from = key(from);
            let found = table.iter_from(Some(&from)).map(|(key, held)| {
                let (mut encoded, mut of_record) = (Vec::new(), Vec::new());
                held.encode(&mut encoded);
                held.to_record().encode(&mut of_record);
                assert_eq!(encoded, of_record);
                (Bytes::copy_from_slice(key), held.to_record())
            });
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected.split_off(&from)));
        }
    }

    #[test]
    fn only_small_documents_after_all_other_keys_are_appended() {
        let mut table = Table::default();
        for (key, len) in [(2, 50), (4, 50), (3, 50), (4, 60), (7, 5000), (6, 50), (8, 50)] {
            table.put(vec![key].into(), document(len)).unwrap();
        }
        let appended: Vec<_> = table.appended.iter_from(&[]).map(|(key, _)| key[0]).collect();
        assert_eq!((appended, table.len()), (vec![2, 4, 8], 6));
    }

    #[test]
    fn what_is_replaced_no_longer_counts() {
        let mut table = Table::default();
        let key = Bytes::from_static(b"k");
        // This puts the key into the tree. An appended document counts until the flush, even if it is replaced.
        table.put(key.clone(), Record::Deleted).unwrap();
        table.put(key.clone(), document(1000)).unwrap();
        let one = table.bytes();
        for _ in 0..10 {
            table.put(key.clone(), document(1000)).unwrap();
        }
        assert_eq!(table.bytes(), one);
        table.put(key.clone(), Record::Deleted).unwrap();
        assert!(table.bytes() < one - 900);
    }

    #[test]
    fn many_pending_changes_of_one_document_are_noticed() {
        let mut table = Table::default();
        let key = Bytes::from_static(b"k");
        for n in 0.. {
            table.put(key.clone(), change(limits::MIB)).unwrap();
            if table.is_oversized() {
                assert_eq!(n, 7);
                break;
            }
        }
        assert!(table.bytes() >= 8 * limits::MIB);
    }
}

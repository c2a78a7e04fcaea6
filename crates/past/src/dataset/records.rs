//! What the oplog alone says about the documents that changed between two instants. Nothing here reads a block.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_head::memtable::Table;
use headwater_model::Namespace;
use headwater_oplog::{CappedOrder, DocumentKey, Record};

use super::{Dataset, Part};

/// The records that lead from one state of a collection to a later one.
pub struct NewRecords<'a>(Vec<(&'a Part, &'a [Arc<Table>])>);

/// The records of one key, oldest first, each with the number of its part.
#[derive(Default)]
pub struct PartRecords(Vec<(usize, Record)>);

impl Dataset {
    /// `None` unless this instant was derived from `older`, and the collection has kept its UUID and its chunks. It had the name
    /// `former` then.
    pub fn records_since(&self, older: &Dataset, former: &Namespace, name: &Namespace) -> Option<NewRecords<'_>> {
        if self.chunks(name) != older.chunks(former) || self.parts(name).len() != older.parts(former).len() {
            return None;
        }

        let mut parts = Vec::new();
        for (new, old) in self.parts(name).iter().zip(older.parts(former)) {
            if new.shard != old.shard || new.uuid != old.uuid {
                return None;
            }
            parts.push((new, new.data.head().tables_since(old.data.head(), new.uuid)?));
        }
        Some(NewRecords(parts))
    }

    /// Whether several shards own documents of a collection, so that two can have one `_id`.
    pub fn is_spread(&self, name: &Namespace) -> bool {
        self.parts(name).len() > 1
    }
}

impl NewRecords<'_> {
    /// Whether no document has changed.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, tables)| tables.is_empty())
    }

    /// The records of each key.
    pub fn by_key(&self) -> BTreeMap<DocumentKey, PartRecords> {
        let mut all = BTreeMap::<DocumentKey, PartRecords>::new();
        for (part_index, (_, tables)) in self.0.iter().enumerate() {
            for (key, held) in tables.iter().flat_map(|table| table.iter_from(None)) {
                let records = all.entry(DocumentKey(Bytes::copy_from_slice(key))).or_default();
                records.0.push((part_index, held.to_record()));
            }
        }
        all
    }

    /// The documents that have a key afterwards, given the one that had it before. Each has a capped order only if that is new.
    /// `None` if the records do not fit `before`, as when they update an orphan.
    pub fn apply(&self, before: Option<&Bytes>, records: &PartRecords) -> Option<Vec<(Bytes, CappedOrder)>> {
        let mut after = Vec::new();
        for (part_index, (part, _)) in self.0.iter().enumerate() {
            let mut state = match before {
                Some(doc) if part.owns(doc).ok()? => Record::Document {
                    doc: doc.clone(),
                    place: CappedOrder::None,
                },
                _ => Record::Deleted,
            };

            for (_, record) in records.0.iter().filter(|(index, _)| *index == part_index) {
                if state == Record::Deleted && matches!(record, Record::Changes(_)) {
                    return None;
                }
                state = Record::compose(state, record.clone()).ok()?;
            }

            if let Record::Document { doc, place } = state
                && part.owns(&doc).ok()?
            {
                after.push((doc, place));
            }
        }
        Some(after)
    }
}

//! A small in-memory copy of a replica set, built from effects, records and the functions for options and indexes.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::{self, Capped};
use headwater_oplog::{CappedOrder, DocumentKey, Effect, Record, ResolvedRecord, SourceVersion};
use serde_json::json;

use crate::vectors::{Catalogued, extended};

/// In which order records of several layers are composed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Grouping {
    OldestFirst,
    NewestFirst,
}

#[derive(Clone)]
pub struct Copy {
    version: SourceVersion,
    pub collections: BTreeMap<CollectionUuid, Collection>,
}

type Layer = BTreeMap<DocumentKey, Record>;

#[derive(Clone)]
pub struct Collection {
    pub namespace: Namespace,
    pub options: Bytes,
    pub indexes: Vec<Bytes>,
    /// Oldest first; effects go to the last.
    layers: Vec<Layer>,
    places: u64,
    /// Whether documents may have been deleted before the scan could read them.
    pub scanned: bool,
}

impl Copy {
    pub fn of(version: SourceVersion, state: &[Catalogued]) -> Self {
        let mut copy = Copy {
            version,
            collections: BTreeMap::new(),
        };
        for found in state {
            let mut collection = Collection::new(found.namespace.clone(), found.options.clone(), found.indexes.clone());
            for doc in &found.docs {
                collection.put(DocumentKey::of_document(doc).unwrap(), doc.clone());
            }
            copy.collections.insert(found.uuid, collection);
        }
        copy
    }

    /// Starts a new layer for the effects that follow.
    pub fn begin_layer(&mut self) {
        self.collections
            .values_mut()
            .for_each(|collection| collection.layers.push(Layer::new()));
    }

    pub fn apply(&mut self, effect: Effect) {
        let version = self.version;
        match effect {
            Effect::Create {
                collection,
                namespace,
                options,
                id_index,
            } => {
                self.collections.entry(collection).or_insert_with(|| {
                    let indexes = collection::initial_indexes(&options, id_index.as_deref()).unwrap();
                    Collection::new(namespace, options, indexes)
                });
            }
            Effect::Drop { collection } => {
                self.collections.remove(&collection);
            }
            Effect::Rename {
                collection,
                to,
                drop_target,
                stay_temp,
            } => {
                if let Some(target) = drop_target {
                    self.collections.remove(&target);
                }
                self.with(collection, |found| {
                    found.namespace = to;
                    found.options = collection::renamed(&found.options, stay_temp).unwrap();
                });
            }
            Effect::ConvertSeries {
                collection,
                series,
                form,
            } => {
                let Some(found) = self.collections.get_mut(&collection) else {
                    return;
                };
                let after = collection::convert_series(&found.options, &series, form).unwrap();
                (found.namespace, found.options) = (after.namespace, after.options);
                let id = extended(&json!({"_id": series.to_string()}));
                let key = DocumentKey::of_document(&id).unwrap();
                let views = Namespace::new(series.db, "system.views");
                for found in self.collections.values_mut().filter(|found| found.namespace == views) {
                    match &after.view {
                        Some(view) => found.put(key.clone(), view.clone()),
                        None => found.add(key.clone(), Record::Deleted),
                    }
                }
            }
            Effect::CreateIndexes { collection, specs } => {
                self.with(collection, |found| {
                    collection::add_indexes(&mut found.indexes, &specs).unwrap()
                });
            }
            Effect::DropIndex { collection, name } => {
                self.with(collection, |found| {
                    collection::drop_index(&mut found.indexes, &name).unwrap()
                });
            }
            Effect::CollMod { collection, body } => self.with(collection, |found| {
                let after = collection::apply_coll_mod(version, &found.options, &found.indexes, &body).unwrap();
                (found.options, found.indexes) = (after.options, after.indexes);
            }),
            Effect::Omitted { .. } => panic!("no capture is filtered"),
            Effect::Clear { collection } => {
                self.with(collection, |found| found.layers.iter_mut().for_each(Layer::clear));
            }
            Effect::Put {
                collection,
                key,
                doc,
                moves_to_capped_end,
                ..
            } => self.with(collection, |found| {
                let place = found.next_place();
                let place = if moves_to_capped_end { place.fresh() } else { place };
                found.add(key, Record::Document { doc, place });
                found.trim(version);
            }),
            Effect::Delete { collection, key, .. } => self.with(collection, |found| found.add(key, Record::Deleted)),
            Effect::Change {
                collection,
                key,
                mut change,
                ..
            } => self.with(collection, |found| {
                change.place = found.next_place();
                found.add(key, Record::Changes(vec![change]));
                found.trim(version);
            }),
        }
    }

    /// Ignores changes of unknown collections.
    fn with(&mut self, uuid: CollectionUuid, change: impl FnOnce(&mut Collection)) {
        if let Some(collection) = self.collections.get_mut(&uuid) {
            change(collection);
        }
    }
}

impl Collection {
    fn new(namespace: Namespace, options: Bytes, indexes: Vec<Bytes>) -> Self {
        Collection {
            namespace,
            options,
            indexes,
            layers: vec![Layer::new()],
            places: 0,
            scanned: false,
        }
    }

    /// The same collection before any document was read.
    pub fn unread(&self) -> Self {
        let mut unread = Collection::new(self.namespace.clone(), self.options.clone(), self.indexes.clone());
        unread.scanned = true;
        unread
    }

    pub fn capped(&self) -> Option<Capped> {
        Capped::of(&self.options).unwrap()
    }

    fn next_place(&mut self) -> CappedOrder {
        self.places += 1;
        if self.capped().is_some() {
            CappedOrder::Keep(self.places)
        } else {
            CappedOrder::None
        }
    }

    pub fn put(&mut self, key: DocumentKey, doc: Bytes) {
        let place = self.next_place();
        self.add(key, Record::Document { doc, place });
    }

    fn add(&mut self, key: DocumentKey, newer: Record) {
        let layer = self.layers.last_mut().unwrap();
        let record = match layer.remove(&key) {
            Some(older) => Record::compose(older, newer).unwrap(),
            None => newer,
        };
        layer.insert(key, record);
    }

    /// Removes the oldest documents, which servers before 5.0 do without logging it.
    fn trim(&mut self, version: SourceVersion) {
        let Some(capped) = self.capped().filter(|_| !version.logs_capped_overflow()) else {
            return;
        };
        let mut present: Vec<_> = self.settled(Grouping::OldestFirst).into_iter().collect();
        present.sort_by_key(|(_, (_, place))| *place);
        let overflow = capped.overflow(present.iter().rev().map(|(_, (doc, _))| doc.len() as u64));
        for (key, _) in present.into_iter().take(overflow as usize) {
            self.add(key, Record::Deleted);
        }
    }

    /// The existing documents: bytes and place by key.
    pub fn settled(&self, grouping: Grouping) -> BTreeMap<DocumentKey, (Bytes, u64)> {
        let mut records_by_key: BTreeMap<&DocumentKey, Vec<Record>> = BTreeMap::new();
        for (key, record) in self.layers.iter().flatten() {
            records_by_key.entry(key).or_default().push(stored(record));
        }
        let mut documents = BTreeMap::new();
        for (key, records) in records_by_key {
            let whole = match grouping {
                Grouping::OldestFirst => records
                    .into_iter()
                    .reduce(|older, newer| Record::compose(older, newer).unwrap()),
                Grouping::NewestFirst => records
                    .into_iter()
                    .rev()
                    .reduce(|newer, older| Record::compose(older, newer).unwrap()),
            };
            match whole.unwrap().resolve().unwrap() {
                ResolvedRecord::Document { doc, place } => {
                    assert_eq!(DocumentKey::of_document(&doc).as_ref(), Ok(key));
                    documents.insert(key.clone(), (doc, place));
                }
                ResolvedRecord::Absent => {}
                // The head would ask the source for it, and the source does not have it.
                ResolvedRecord::Missing(_) if self.scanned => {}
                ResolvedRecord::Missing(changes) => panic!("{key:?} is missing in {}: {changes:?}", self.namespace),
            }
        }
        documents
    }
}

/// Encodes and decodes a record, as a stored layer does.
fn stored(record: &Record) -> Record {
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    let read = Record::decode_shared(&bytes.into()).unwrap();
    assert_eq!(&read, record);
    read
}

//! Turns batches of documents into leaves and index keys. The result of a batch depends on no other one, so any thread can make it.

use std::ops::Range;

use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError};

use crate::definition::{Definition, field, is_collated};
use crate::error::{Error, Result};
use crate::index::{Generator, IndexKeyError, KeyString, Keys, Pattern, Spec, record_id};
use crate::stream::Batch;
use crate::table::{Blocks, Compressor, Layout, pack};

/// Encodes the batches of one collection.
pub struct Encoder {
    pub definition: Definition,
    pub layout: Layout,
    /// In the order of the definition.
    pub patterns: Vec<Result<Pattern, IndexKeyError>>,
}

/// What a batch adds to the tables.
pub struct Encoded {
    pub documents: u64,
    /// Their bytes of BSON.
    pub bytes: u64,
    pub leaves: Blocks,
    pub last_key: Vec<u8>,
    /// In the order of the definition.
    pub keys: Vec<Result<Keys, IndexKeyError>>,
}

fn layout(definition: &Definition, default: Compressor) -> Layout {
    let settings = field(&definition.options, "storageEngine.wiredTiger.configString");
    let settings = settings
        .and_then(|text| text.str())
        .unwrap_or_default()
        .replace([' ', '"'], "");
    let configured = settings
        .rsplit(',')
        .find_map(|setting| setting.strip_prefix("block_compressor="));

    // Servers compress time series with zstd.
    let usual = if definition.has_option("timeseries") {
        Compressor::Zstd
    } else {
        default
    };
    let compressor = configured.and_then(Compressor::named).unwrap_or(usual);

    if definition.is_oplog() {
        Layout::Oplog
    } else if definition.has_option("clusteredIndex") {
        Layout::Clustered(compressor)
    } else {
        Layout::Records(compressor)
    }
}

impl Encoder {
    /// `compressor` applies unless the collection names one.
    pub fn new(definition: Definition, compressor: Compressor) -> Encoder {
        Encoder {
            layout: layout(&definition, compressor),
            patterns: definition.indexes.iter().map(|spec| Spec(spec).pattern()).collect(),
            definition,
        }
    }

    /// Turns a batch into leaves and index keys. `first` is the record id of its first document.
    pub fn encode(&self, first: u64, batch: &Batch) -> Result<Encoded> {
        let mut leaves = self.layout.leaves();
        let mut rest = &batch.bytes[..];
        leaves.done.bytes.reserve(rest.len());
        let mut key = KeyString::new(is_collated(&self.definition.options));
        let mut last_key = Vec::new();
        // Each document, with the range of `record_ids` by which its index entries refer to it.
        let mut rows = Vec::<(&[u8], Range<usize>)>::new();
        let mut record_ids = Vec::new();

        for number in first..first + u64::from(batch.documents) {
            let document = raw::split_document(rest)?.0;
            let start = record_ids.len();
            rest = &rest[document.len()..];
            key.clear();
            match self.layout {
                Layout::Clustered(_) => {
                    let id = raw::id_of(document)?;
                    let pushed = key.push(id.kind, id.value);
                    pushed.map_err(|error| self.collection_error(format!("it is clustered by _id, and {error}")))?;
                    self.require_ascending(&last_key, &key.bytes)?;
                    last_key.clone_from(&key.bytes);
                    record_id::of_key(&mut record_ids, &key.bytes);
                }
                Layout::Oplog => {
                    let ts = raw::find(document, "ts")?.and_then(|ts| ts.timestamp());
                    pack(&mut key.bytes, ts.ok_or(BsonError::NoField("ts"))?);
                }
                _ => {
                    pack(&mut key.bytes, number);
                    record_id::of_number(&mut record_ids, number);
                }
            }
            leaves.push(&key.bytes, document)?;
            rows.push((document, start..record_ids.len()));
        }
        if !rest.is_empty() {
            return Err(Error::Stream("has more documents than it counts"));
        }
        leaves.seal()?;

        let mut budget = limits::DBPATH_BATCH_KEYS_BYTES.get();
        let keys = self.patterns.iter().map(|pattern| {
            let pattern = pattern.as_ref().map_err(IndexKeyError::clone)?;
            let mut generator = Generator::new(pattern, budget);
            for (document, record_id) in &rows {
                generator.add(document, &record_ids[record_id.clone()])?;
            }
            budget -= generator.keys.entries.memory();
            Ok(generator.keys)
        });

        let keys = Vec::from_iter(keys);
        if keys.iter().any(|keys| matches!(keys, Err(IndexKeyError::Size))) {
            limits::DBPATH_BATCH_KEYS_BYTES.note_crossing();
        }

        Ok(Encoded {
            documents: batch.documents.into(),
            bytes: batch.bytes.len() as u64,
            leaves: leaves.done,
            last_key: key.bytes,
            keys,
        })
    }

    pub fn require_ascending(&self, before: &[u8], key: &[u8]) -> Result<()> {
        if before < key {
            Ok(())
        } else {
            Err(self.collection_error("it is clustered, and its documents are not in the order of _id".to_owned()))
        }
    }

    pub fn collection_error(&self, why: String) -> Error {
        let namespace = self.definition.namespace.to_string();
        Error::Collection { namespace, why }
    }
}

//! Writes the tables of one collection.
//!
//! It works in rounds: each thread turns a batch of documents into leaves and keys, and the results are appended in order.
//! The indexes are written at the end, each on a thread.

use std::ops::Range;

use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError};
use rayon::prelude::*;

use crate::definition::{Definition, field, is_collated};
use crate::error::{Error, Result};
use crate::index::{Generator, IndexKeyError, KeyString, Keys, Multikey, Pattern, Sorter, Spec, record_id};
use crate::stream::Batch;
use crate::table::{Blocks, Compressor, Finished, Layout, Table, pack};
use crate::writer::DirectoryContext;

/// A complete collection.
pub struct Stored {
    pub definition: Definition,
    pub table: Finished,
    pub documents: u64,
    pub bytes: u64,
    /// In the order of the definition.
    pub indexes: Vec<Result<(Finished, Multikey), IndexKeyError>>,
}

struct Index {
    pattern: Pattern,
    sorter: Sorter,
    multikey: Multikey,
}

/// What a batch adds to the tables.
struct Encoded {
    leaves: Blocks,
    last_key: Vec<u8>,
    keys: Vec<Result<Keys, IndexKeyError>>,
}

/// A collection that is being written.
pub struct Collection<'a> {
    context: &'a DirectoryContext<'a>,
    definition: Definition,
    layout: Layout,
    table: Table,
    /// In the order of the definition. An index turns into an error at the first key that cannot be computed.
    indexes: Vec<Result<Index, IndexKeyError>>,
    /// The batches of the next round, each with the record id of its first document.
    waiting: Vec<(u64, Batch)>,
    last_key: Vec<u8>,
    documents: u64,
    bytes: u64,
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

impl<'a> Collection<'a> {
    pub fn begin(context: &'a DirectoryContext<'a>, definition: Definition) -> Result<Self> {
        let layout = layout(&definition, context.options.compressor);
        let index = |spec: Spec<'_>| {
            Ok(Index {
                pattern: spec.pattern()?,
                sorter: Sorter::default(),
                multikey: spec.without_arrays(),
            })
        };
        Ok(Collection {
            context,
            layout,
            table: Table::create(context.claim, &context.ident("collection", &definition), layout)?,
            indexes: definition.indexes.iter().map(|spec| index(Spec(spec))).collect(),
            definition,
            waiting: Vec::new(),
            last_key: Vec::new(),
            documents: 0,
            bytes: 0,
        })
    }

    pub fn add(&mut self, batch: Batch) -> Result<()> {
        let first = self.documents + 1;
        self.documents += u64::from(batch.documents);
        self.bytes += batch.bytes.len() as u64;
        self.waiting.push((first, batch));

        // The number of threads must not decide where a round ends, and so which indexes are written.
        let bytes: usize = self.waiting.iter().map(|(_, batch)| batch.bytes.len()).sum();
        if self.waiting.len() >= limits::DBPATH_BATCHES_AT_ONCE || bytes >= 2 * limits::DOCUMENT_MAX_BYTES {
            self.write_round()?;
        }
        Ok(())
    }

    fn write_round(&mut self) -> Result<()> {
        self.context.watch.check()?;
        let waiting = std::mem::take(&mut self.waiting).into_par_iter();
        let round: Result<Vec<Encoded>> = waiting.map(|(first, batch)| self.encode(first, &batch)).collect();

        for encoded in round? {
            if let Some(first) = encoded.leaves.list.first() {
                self.require_ascending(&self.last_key, &first.first_key)?;
                self.last_key = encoded.last_key;
            }
            self.table.append(encoded.leaves)?;

            for (index, keys) in self.indexes.iter_mut().zip(encoded.keys) {
                match (&mut *index, keys) {
                    (Ok(index), Ok(keys)) => index.add(&keys),
                    (Ok(_), Err(error)) => *index = Err(error),
                    (Err(_), _) => {}
                }
            }

            let sort_memory: usize = self.indexes.iter().flatten().map(|index| index.sorter.memory()).sum();
            if limits::DBPATH_SORT_BYTES.is_exceeded_by(sort_memory) {
                let indexes = self.indexes.par_iter_mut().filter_map(|index| index.as_mut().ok());
                indexes.try_for_each(|index| index.sorter.spill(self.context.claim.path()))?;
            }
        }
        Ok(())
    }

    /// Turns a batch into leaves and index keys. `first` is the record id of its first document.
    fn encode(&self, first: u64, batch: &Batch) -> Result<Encoded> {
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
        let keys = self.indexes.iter().map(|index| {
            let index = index.as_ref().map_err(IndexKeyError::clone)?;
            let mut generator = Generator::new(&index.pattern, budget);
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

        self.context.watch.advance(batch.bytes.len() as u64);
        Ok(Encoded {
            leaves: leaves.done,
            last_key: key.bytes,
            keys,
        })
    }

    fn require_ascending(&self, before: &[u8], key: &[u8]) -> Result<()> {
        if before < key {
            Ok(())
        } else {
            Err(self.collection_error("it is clustered, and its documents are not in the order of _id".to_owned()))
        }
    }

    fn collection_error(&self, why: String) -> Error {
        let namespace = self.definition.namespace.to_string();
        Error::Collection { namespace, why }
    }

    pub fn finish(mut self) -> Result<Stored> {
        self.write_round()?;

        let idents: Vec<String> = self
            .indexes
            .iter()
            .map(|_| self.context.ident("index", &self.definition))
            .collect();
        let indexes = (std::mem::take(&mut self.indexes), &self.definition.indexes, idents).into_par_iter();
        // Each merge has its buffers, so not all 64 indexes run at once.
        let indexes = indexes.with_min_len(self.definition.indexes.len().div_ceil(limits::DBPATH_BATCHES_AT_ONCE));
        let indexes = indexes.map(|(index, spec, ident)| match index {
            Ok(index) => self.write_index(index, Spec(spec), &ident),
            Err(error) => Ok(Err(error)),
        });

        Ok(Stored {
            indexes: indexes.collect::<Result<_>>()?,
            definition: self.definition,
            table: self.table.finish()?,
            documents: self.documents,
            bytes: self.bytes,
        })
    }

    /// Writes an index, and checks uniqueness, which no server does at its start. The inner error means that only this
    /// index is left out.
    fn write_index(
        &self,
        index: Index,
        spec: Spec<'_>,
        ident: &str,
    ) -> Result<Result<(Finished, Multikey), IndexKeyError>> {
        let DirectoryContext { claim, watch, .. } = self.context;
        let mut table = Table::create(claim, ident, spec.layout())?;
        let is_clustered = matches!(self.layout, Layout::Clustered(_));
        let is_on_id = spec.is_on_id();
        let is_unique = spec.is_unique();
        let mut last = Vec::new();
        let mut has_duplicate = false;

        index.sorter.finish(claim.path(), watch, |key, value| {
            if is_on_id || is_unique {
                let values = if is_on_id {
                    key
                } else {
                    record_id::strip(key, is_clustered)
                };
                has_duplicate |= values == last;
                values.clone_into(&mut last);
            }
            Ok(table.push(key, value)?)
        })?;

        if !has_duplicate {
            return Ok(Ok((table.finish()?, index.multikey)));
        }
        if is_on_id {
            return Err(self.collection_error("two documents have the same _id".to_owned()));
        }
        claim.remove(&format!("{ident}.wt"))?;
        Ok(Err(IndexKeyError::Duplicate))
    }
}

impl Index {
    fn add(&mut self, keys: &Keys) {
        self.sorter.add(&keys.entries);
        for (known, seen) in self.multikey.iter_mut().flatten().zip(keys.multikey.iter().flatten()) {
            *known |= seen;
        }
    }
}

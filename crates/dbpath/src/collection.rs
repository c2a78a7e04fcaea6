//! Writes the tables of one collection.
//!
//! It takes the encoded batches in their order: it appends their leaves, and gives their keys to the sorters. The indexes are written
//! at the end, one after the other, each on several threads.

use std::sync::Arc;

use headwater_model::limits;
use rayon::prelude::*;

use crate::definition::Definition;
use crate::encoder::{Encoded, Encoder};
use crate::error::Result;
use crate::index::{IndexKeyError, Keys, Multikey, Pattern, Sorter, Spec};
use crate::index_table::IndexTable;
use crate::pool::{Jobs, Started};
use crate::table::{Finished, Table};
use crate::writer::DirectoryContext;

/// A complete collection.
pub struct Stored {
    pub definition: Definition,
    pub table: Finished,
    pub documents: u64,
    pub bytes: u64,
    /// In the order of the definition.
    pub indexes: Vec<Result<(Finished, Multikey), IndexKeyError>>,
    /// The name of each index's table, whether or not that was written.
    pub index_idents: Vec<String>,
}

struct Index {
    sorter: Sorter,
    multikey: Multikey,
}

/// A collection that is being written.
pub struct Collection<'a> {
    context: &'a DirectoryContext<'a>,
    encoder: Arc<Encoder>,
    table: Table,
    /// The writes of its leaves.
    writes: Jobs<'a, ()>,
    /// In the order of the definition. An index turns into an error at the first key that cannot be computed.
    indexes: Vec<Result<Index, IndexKeyError>>,
    index_idents: Vec<String>,
    /// The job that writes earlier keys to the sorters' files.
    spilling: Option<Started<()>>,
    last_key: Vec<u8>,
    documents: u64,
    bytes: u64,
}

impl<'a> Collection<'a> {
    /// Takes the names of all its tables now, so that they do not depend on which collection ends first.
    pub fn begin(context: &'a DirectoryContext<'a>, encoder: Arc<Encoder>) -> Result<Self> {
        let definition = &encoder.definition;
        let table = Table::create(context.claim, &context.ident("collection", definition), encoder.layout)?;
        let index_idents = definition.indexes.iter().map(|_| context.ident("index", definition));

        let index = |(spec, pattern): (Spec<'_>, &Result<Pattern, IndexKeyError>)| {
            pattern.as_ref().map_err(IndexKeyError::clone)?;
            Ok(Index {
                sorter: Sorter::default(),
                multikey: spec.without_arrays(),
            })
        };
        let specs = definition.indexes.iter().map(|spec| Spec(spec));

        Ok(Collection {
            context,
            table,
            writes: Jobs::new(context.pool),
            indexes: specs.zip(&encoder.patterns).map(index).collect(),
            index_idents: index_idents.collect(),
            encoder,
            spilling: None,
            last_key: Vec::new(),
            documents: 0,
            bytes: 0,
        })
    }

    /// Takes the next batch.
    pub fn append(&mut self, encoded: Encoded) -> Result<()> {
        self.context.watch.check()?;
        if let Some(first) = encoded.leaves.list.first() {
            self.encoder.require_ascending(&self.last_key, &first.first_key)?;
            self.last_key = encoded.last_key;
        }
        let placed = self.table.append(encoded.leaves)?;
        self.writes.start(move || Ok(placed.write()?))?;

        self.documents += encoded.documents;
        self.bytes += encoded.bytes;
        self.context.watch.advance(encoded.bytes);

        for (index, keys) in self.indexes.iter_mut().zip(encoded.keys) {
            match (&mut *index, keys) {
                (Ok(index), Ok(keys)) => index.add(&keys),
                (Ok(_), Err(error)) => *index = Err(error),
                (Err(_), _) => {}
            }
        }

        let sort_memory: usize = self.indexes.iter().flatten().map(|index| index.sorter.memory()).sum();
        if limits::DBPATH_SORT_BYTES.is_exceeded_by(sort_memory) {
            self.start_spill()?;
        }
        Ok(())
    }

    /// Lets other threads sort and write the keys in memory, while the next ones arrive.
    fn start_spill(&mut self) -> Result<()> {
        self.wait_for_spill()?;

        let spills = Vec::from_iter(
            self.indexes
                .iter_mut()
                .flatten()
                .map(|index| index.sorter.begin_spill()),
        );
        let directory = self.context.claim.path().to_owned();
        let write_all = move || spills.into_par_iter().try_for_each(|spill| spill.write(&directory));
        self.spilling = Some(self.context.pool.start(write_all));
        Ok(())
    }

    fn wait_for_spill(&mut self) -> Result<()> {
        self.spilling.take().map_or(Ok(()), Started::wait)
    }

    pub fn finish(mut self) -> Result<Stored> {
        self.wait_for_spill()?;
        if self.indexes.iter().flatten().any(|index| index.sorter.has_spilled()) {
            self.start_spill()?;
            self.wait_for_spill()?;
        }

        let mut indexes = Vec::new();
        for (number, index) in std::mem::take(&mut self.indexes).into_iter().enumerate() {
            indexes.push(match index {
                Ok(index) => self.write_index(number, index)?,
                Err(error) => Err(error),
            });
        }

        while self.writes.take_oldest()?.is_some() {}
        Ok(Stored {
            indexes,
            index_idents: self.index_idents,
            definition: self.encoder.definition.clone(),
            table: self.table.finish()?,
            documents: self.documents,
            bytes: self.bytes,
        })
    }

    /// Writes the index at this place of the definition. The inner error means that only this index is left out.
    fn write_index(&self, number: usize, index: Index) -> Result<Result<(Finished, Multikey), IndexKeyError>> {
        let DirectoryContext { claim, pool, watch, .. } = self.context;
        let spec = Spec(&self.encoder.definition.indexes[number]);
        let ident = &self.index_idents[number];

        let mut table = IndexTable::create(self.context, ident, spec, self.encoder.layout)?;
        index
            .sorter
            .finish(claim.path(), pool, watch, |stretch| table.add(stretch))?;
        if let Some(finished) = table.finish()? {
            return Ok(Ok((finished, index.multikey)));
        }

        if spec.is_on_id() {
            return Err(self
                .encoder
                .collection_error("two documents have the same _id".to_owned()));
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

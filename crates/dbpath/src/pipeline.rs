//! Spreads the collections of a directory over threads.
//!
//! ```text
//! the caller's thread   the pool           a thread for each collection       the caller's thread
//! reads batches     ->  encodes them  ->   appends them, writes indexes  ->   adds collections to the catalog
//! ```
//!
//! Batches and collections keep their order, so the files do not depend on the number of threads.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::sync::{Arc, mpsc};
use std::thread::{Scope, ScopedJoinHandle};

use crate::catalog::Catalog;
use crate::collection::{Collection, Stored};
use crate::definition::Definition;
use crate::encoder::{Encoded, Encoder};
use crate::error::{Error, Result};
use crate::pool::Started;
use crate::stream::Batch;
use crate::writer::DirectoryContext;

/// What the thread of a collection gets. If the channel closes before the end, the writer has failed.
enum Next {
    Batch(Started<Encoded>),
    End,
}

/// The collections that are not in the catalog yet.
pub(crate) struct Pipeline<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    context: &'env DirectoryContext<'env>,
    catalog: Catalog<'env>,
    /// Oldest first.
    open: VecDeque<ScopedJoinHandle<'scope, Result<Stored>>>,
}

impl<'scope, 'env> Pipeline<'scope, 'env> {
    pub fn begin(scope: &'scope Scope<'scope, 'env>, context: &'env DirectoryContext<'env>) -> Result<Self> {
        Ok(Pipeline {
            scope,
            context,
            catalog: Catalog::begin(context)?,
            open: VecDeque::new(),
        })
    }

    /// Takes a collection with all its batches. It may still be written when this returns.
    pub fn add(&mut self, definition: Definition, batches: impl Iterator<Item = Result<Batch>>) -> Result<()> {
        let options = self.context.options;
        self.close_all_but(options.parallelism.collections_written() - 1)?;

        let encoder = Arc::new(Encoder::new(definition, options.compressor));
        let collection = Collection::begin(self.context, encoder.clone())?;
        let (queue, queued) = mpsc::sync_channel(options.parallelism.queue_length());
        let thread = std::thread::Builder::new().spawn_scoped(self.scope, move || write(collection, &queued))?;
        self.open.push_back(thread);

        let mut record_id = 1;
        for batch in batches {
            let batch = batch?;
            let first = record_id;
            record_id += u64::from(batch.documents);

            let encoder = encoder.clone();
            let encoding = self.context.pool.start(move || encoder.encode(first, &batch));
            if queue.send(Next::Batch(encoding)).is_err() {
                // The thread has failed, and its result says why.
                return self.close_all_but(0);
            }

            // An earlier collection may have failed, which must not wait for the end of this one.
            if self.open.front().is_some_and(ScopedJoinHandle::is_finished) {
                self.close_all_but(self.open.len() - 1)?;
            }
        }

        // If the thread has failed, closing the collection reports that.
        _ = queue.send(Next::End);
        Ok(())
    }

    /// Waits for the oldest collections, and adds them to the catalog.
    fn close_all_but(&mut self, kept: usize) -> Result<()> {
        while self.open.len() > kept
            && let Some(thread) = self.open.pop_front()
        {
            let stored = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
            self.catalog.add(stored?)?;
        }
        Ok(())
    }

    /// The catalog, once it has all collections so far.
    pub fn catalog(&mut self) -> Result<&mut Catalog<'env>> {
        self.close_all_but(0)?;
        Ok(&mut self.catalog)
    }

    pub fn into_catalog(mut self) -> Result<Catalog<'env>> {
        self.close_all_but(0)?;
        Ok(self.catalog)
    }
}

fn write(mut collection: Collection<'_>, queued: &mpsc::Receiver<Next>) -> Result<Stored> {
    while let Next::Batch(encoding) = queued.recv().map_err(|_| Error::Cancelled)? {
        collection.append(encoding.wait()?)?;
    }
    collection.finish()
}

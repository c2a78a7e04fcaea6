//! Handing out jobs and taking back their results: flush, compaction, image.
//!
//! A job takes a copy of what it needs, and runs while the head applies entries and takes the results of other jobs. So each
//! `finish_…` first checks that the collection has the same generation, and still has the table or layers that the job replaces:
//!
//! ```text
//! the job merges a and b:     [bottom][a][b]
//! a flush ends meanwhile:     [bottom][a][b][c]
//! after `finish_compaction`:  [bottom][a + b][c]
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_model::{Incarnation, ReplicaSetId};

use super::Head;
use crate::collection::{Collection, Definition};
use crate::compact::{CompactionJob, CompactionResult, MissingDocument};
use crate::error::HeadError;
use crate::flush::{FlushJob, FlushResult, FrozenTable};
use crate::image::{Image, ImageJob, Totals};

impl Head {
    /// Freezes all tables and hands them out to be flushed; later entries go into new tables. `None` if there are none.
    ///
    /// Tables whose job failed or is still running are handed out again. So do not call this while a job runs, or its
    /// work is done twice.
    pub fn begin_flush(&mut self) -> Option<FlushJob> {
        let mut tables = Vec::new();
        for collection in self.collections.values_mut() {
            collection.freeze();
            tables.extend(collection.frozen.iter().map(|table| FrozenTable {
                collection: collection.uuid(),
                generation: collection.generation,
                table: table.clone(),
            }));
        }
        (!tables.is_empty()).then_some(FlushJob { tables })
    }

    /// Adds the layers of a finished flush.
    pub fn finish_flush(&mut self, done: FlushResult) {
        for (flushed, layer) in done.layers {
            let Some(collection) = self.collections.get_mut(&flushed.collection) else {
                continue;
            };
            // A table may have been handed out twice. It becomes a layer once, and only in the order of freezing.
            let is_oldest = collection
                .frozen
                .first()
                .is_some_and(|oldest| Arc::ptr_eq(oldest, &flushed.table));
            if is_oldest && collection.generation == flushed.generation {
                collection.frozen.remove(0);
                self.memory -= flushed.table.bytes();
                collection.layers.extend(layer);
            }
        }
    }

    /// Compactions that may pay off now: one per collection with new layers. Each surveys its cost before it starts.
    pub fn plan_compaction(&self) -> Vec<CompactionJob> {
        self.plan_compaction_beside(std::iter::empty())
    }

    /// Compactions that can run beside these. Only one batch at a time may have full compactions, so that the others stay short.
    pub fn plan_compaction_beside<'a>(&self, running: impl Iterator<Item = &'a CompactionJob>) -> Vec<CompactionJob> {
        // For each collection with a running job, how many of its lowest layers are taken.
        let mut reserved = BTreeMap::new();
        let mut has_full_job = false;
        for job in running {
            has_full_job |= job.may_be_full();
            if let Some(collection) = self.collections.get(&job.collection) {
                let layers: &mut usize = reserved.entry(job.collection).or_default();
                *layers = job.reserved_layers(collection).max(*layers);
            }
        }

        let job = |collection: &Collection| match reserved.get(&collection.uuid()) {
            None if !has_full_job => CompactionJob::by_cost(collection),
            layers => CompactionJob::above(collection, layers.copied().unwrap_or(0)),
        };
        self.collections.values().filter_map(job).collect()
    }

    /// Compactions that leave the layers alone with which the head was opened. A replay writes to scratch space, into which
    /// they must not be copied.
    pub fn plan_compaction_of_new_layers(&self) -> Vec<CompactionJob> {
        let job = |collection: &Collection| CompactionJob::above(collection, collection.inherited_layers);
        self.collections.values().filter_map(job).collect()
    }

    /// Full compactions of all collections that are not settled, whatever the cost. Flush first, so that nothing is
    /// left in memory.
    pub fn force_compaction(&self) -> Vec<CompactionJob> {
        self.collections.values().filter_map(CompactionJob::forced).collect()
    }

    /// Replaces layers by the result of a compaction; layers flushed in the meantime stay on top. Returns the missing
    /// documents that it found; none if the result no longer fits and is dropped.
    pub fn finish_compaction(&mut self, done: CompactionResult) -> Vec<MissingDocument> {
        let Some(collection) = self
            .collections
            .get_mut(&done.collection)
            .filter(|collection| collection.generation == done.generation)
        else {
            return Vec::new();
        };
        let Some(at) = done.position_in(&collection.layers) else {
            return Vec::new();
        };

        collection.compaction_memo.update(&done, at);
        collection.has_erasure_turn &= !done.was_erasing;
        let Some(after) = done.after else {
            return Vec::new();
        };
        collection.layers.splice(at..at + done.before.len(), after);

        // In a collection that is still being copied, a missing document may simply not have arrived yet.
        if collection.is_partial {
            Vec::new()
        } else {
            done.missing
        }
    }

    /// Begins an image of the present state. Its job writes everything, and entries can be applied meanwhile. It
    /// includes a flush: hand that result to [`Head::finish_flush`].
    pub fn begin_image(&mut self, replica_set: &ReplicaSetId, incarnation: Incarnation) -> Result<ImageJob, HeadError> {
        if self.broken {
            return Err(HeadError::Broken);
        }
        if let Some(counted) = self
            .collections
            .values()
            .find(|collection| !collection.keeps_documents())
        {
            return Err(HeadError::OnlyCounted(counted.namespace().clone()));
        }

        let flush = self.begin_flush().unwrap_or(FlushJob { tables: Vec::new() });
        Ok(ImageJob {
            flush,
            definitions: self
                .collections
                .values()
                .map(|collection| Definition {
                    amount: if self.stores_amounts { collection.amount() } else { None },
                    ..collection.definition()
                })
                .collect(),
            open_entries: self.interpreter.open_entries(),
            image: Image {
                replica_set: replica_set.clone(),
                incarnation,
                applied: self.applied,
                replay_from: self.replay_from(),
                begin_applying: self.begin_applying,
                consistent_from: self.consistent_from,
                source_version: self.source_version.clone(),
                totals: Totals::default(),
                catalog: None,
                open_transactions: None,
                filter: self.filter.clone(),
                derived: self.derived.clone(),
                notes: self.notes.clone(),
                erased_until_ms: self.erased_until_ms(),
            },
        })
    }

    /// Writes an image of the present state and waits for it.
    pub async fn image(&mut self, replica_set: &ReplicaSetId, incarnation: Incarnation) -> Result<Image, HeadError> {
        let job = self.begin_image(replica_set, incarnation)?;
        let (image, flushed) = job.run(self.blocks.clone()).await?;
        self.finish_flush(flushed);
        Ok(image)
    }
}

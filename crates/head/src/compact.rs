//! Compaction: merging a stack of layers into fewer, if that is worth its cost.
//!
//! A *full* compaction makes one plain layer of the whole stack. Key ranges without changes keep their blocks, which
//! are not read. It is done if the bytes that it must rewrite are at most a few times the bytes of change. A *survey*
//! finds that out by comparing the keys of the changes with the interior nodes of the bottom layer. If it would cost
//! too much, only the newest layers are merged with each other, by size tiers (`tiers.rs`). Such a merge only appends the
//! updates of a document, so it looks a busy document up in the layers below, and writes it whole.
//!
//! ```text
//! stack, oldest first:     [bottom][a][b][c]      a, b and c are the *changes*
//! after a full compaction: [new bottom]           `from` is 0
//! after merging a tier:    [bottom][a][b + c]     `from` is 2
//! ```
//!
//! Layers are immutable, so entries can be applied, images be written and newer layers be merged during a compaction. If
//! the collection was cleared, dropped or compacted otherwise in the meantime, the result is dropped.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use headwater_model::{CollectionUuid, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_store::blocks::Blocks;

use crate::collection::{Collection, Layer, stack_is_settled};
use crate::error::HeadError;
use crate::identity;
use crate::merge::{Merge, Run, Step, Value};
use crate::stack;
use crate::tiers;
use crate::touched;
use crate::tree::{self, Cursor, Expected, TreeWriter};
use crate::yield_budget::YieldBudget;

/// A compaction to run.
#[derive(Clone, Debug)]
pub struct CompactionJob {
    pub(crate) collection: CollectionUuid,
    /// The generation of the collection when the job was made, by which the head recognises an outdated result.
    pub(crate) generation: u64,
    capped: bool,
    /// The whole stack when the job was made, bottom first.
    layers: Vec<Layer>,
    scope: Scope,
}

/// Which layers a job may merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// All, at any cost.
    Forced,
    /// All if that is cheap, and otherwise a tier. See [`Surveyed`] for the fields.
    ByCost { costly_bytes: u64, stuck_layers: usize },
    /// The layers from the index `from` up.
    Tier { from: usize },
}

/// What the last compaction of a collection has found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Surveyed {
    /// While the stack has exactly this many layers, another compaction would find nothing to do; 0 if one may.
    pub layers: usize,
    /// Up to so many bytes of change, no further survey is made. A survey reads a part of all changes, so one after every
    /// flush would cost the square of their number.
    pub costly_bytes: u64,
    /// Merges of tiers skip this many of the lowest layers, because together their updates of one document would exceed a block.
    /// That happens if the document itself is missing or lost, so that the updates cannot be applied.
    pub stuck_layers: usize,
}

/// The result of a compaction; for [`crate::Head::finish_compaction`].
#[derive(Debug)]
pub struct CompactionResult {
    pub(crate) collection: CollectionUuid,
    pub(crate) generation: u64,
    /// The layers that it merged, or all that it looked at.
    pub(crate) before: Vec<Layer>,
    /// Whether they begin with the bottom.
    pub(crate) has_bottom: bool,
    /// The layers below them, if the result has documents from those, and so is valid only on top of them.
    pub(crate) rests_on: Option<Vec<Layer>>,
    /// The layers that replace them; `None` if they stay for now.
    pub(crate) after: Option<Vec<Layer>>,
    /// See [`Surveyed::costly_bytes`]; `None` if a full compaction was not considered.
    pub(crate) costly_bytes: Option<u64>,
    /// Whether they are a tier that cannot be merged; see [`Surveyed::stuck_layers`].
    pub(crate) is_stuck: bool,
    /// Documents that the oplog changes but that were never read. The compaction drops their changes.
    pub missing: Vec<MissingDocument>,
}

/// What a job did with its stack.
enum Outcome {
    Merged(Merged),
    Unchanged,
    /// The tier from this layer on has a record that fits no block.
    Stuck {
        from: usize,
    },
}

/// The outcome of merging the layers of a stack from one of them up.
struct Merged {
    /// The index of the lowest layer that was merged.
    from: usize,
    /// What replaces the merged layers.
    layers: Vec<Layer>,
    /// Whether a busy document was taken from the layers below.
    has_read_below: bool,
    missing: Vec<MissingDocument>,
}

/// A missing document, to be fetched from the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingDocument {
    /// Its collection.
    pub collection: CollectionUuid,
    /// Its key.
    pub key: DocumentKey,
    /// `{_id: …}`, equal to the document's own for the source, though not always of the same type. `None` if the key
    /// cannot be decoded.
    pub id: Option<Bytes>,
}

impl CompactionJob {
    /// A compaction if it is worth its cost; `None` if there is nothing to gain, or nothing changed since the last
    /// survey.
    pub(crate) fn by_cost(collection: &Collection) -> Option<CompactionJob> {
        let Surveyed {
            layers,
            costly_bytes,
            stuck_layers,
        } = collection.surveyed;
        if stack_is_settled(&collection.layers) || layers == collection.layers.len() {
            return None;
        }

        let scope = Scope::ByCost {
            costly_bytes,
            stuck_layers,
        };
        Some(CompactionJob::of(collection, scope))
    }

    /// A full compaction at any cost; `None` if the stack is settled.
    pub(crate) fn forced(collection: &Collection) -> Option<CompactionJob> {
        if stack_is_settled(&collection.layers) {
            return None;
        }
        Some(CompactionJob::of(collection, Scope::Forced))
    }

    /// The merge of a tier above the `fixed` lowest layers, if one is due.
    pub(crate) fn above(collection: &Collection, fixed: usize) -> Option<CompactionJob> {
        if collection.surveyed.layers == collection.layers.len() {
            return None;
        }

        let fixed = fixed.max(collection.surveyed.stuck_layers);
        let from = due_tier_start(&collection.layers, fixed)?;
        Some(CompactionJob::of(collection, Scope::Tier { from }))
    }

    fn of(collection: &Collection, scope: Scope) -> CompactionJob {
        CompactionJob {
            collection: collection.uuid(),
            generation: collection.generation,
            capped: collection.is_capped(),
            layers: collection.layers.clone(),
            scope,
        }
    }

    /// Whether it may rewrite the bottom layer.
    pub(crate) fn may_be_full(&self) -> bool {
        !matches!(self.scope, Scope::Tier { .. })
    }

    /// How many of the lowest layers of its collection no other job may take while it runs.
    pub(crate) fn reserved_layers(&self, collection: &Collection) -> usize {
        let is_newest = |layer: &Layer| Some(layer) == self.layers.last();
        collection.layers.iter().rposition(is_newest).map_or(0, |at| at + 1)
    }

    /// The collection to compact.
    pub fn collection(&self) -> CollectionUuid {
        self.collection
    }

    /// Divides jobs into batches that run together: many small collections, or a large one. The deepest stacks come first, so
    /// that a caller who takes only the first batch each time lets none grow without limit.
    pub fn batches(mut jobs: Vec<CompactionJob>) -> impl Iterator<Item = Vec<CompactionJob>> {
        jobs.sort_by_key(|job| std::cmp::Reverse(job.layers.len()));
        let mut jobs = jobs.into_iter().peekable();
        let size = |job: &CompactionJob| job.layers.iter().map(|layer| layer.root.bytes).sum::<u64>();

        std::iter::from_fn(move || {
            let mut batch = vec![jobs.next()?];
            let mut bytes = size(&batch[0]);
            while batch.len() < limits::COMPACTED_TOGETHER_MAX
                && let Some(job) = jobs.next_if(|job| bytes + size(job) <= limits::READ_AHEAD_BYTES)
            {
                bytes += size(&job);
                batch.push(job);
            }
            Some(batch)
        })
    }

    /// Runs the compaction. After an error the head is unchanged.
    pub fn run(self, blocks: Arc<dyn Blocks>) -> BoxFuture<'static, Result<CompactionResult, HeadError>> {
        Box::pin(async move {
            let outcome = match self.compact(&blocks).await {
                // A lost block must not stop the head. The layers stay until its range was read from the source again.
                Err(error) if error.is_loss() && self.scope != Scope::Forced => Outcome::Unchanged,
                outcome => outcome?,
            };

            let from = match (&outcome, self.scope) {
                (Outcome::Merged(Merged { from, .. }) | Outcome::Stuck { from }, _) => *from,
                (Outcome::Unchanged, Scope::Tier { from }) => from,
                (Outcome::Unchanged, _) => 0,
            };
            let is_fully_compacted = matches!(outcome, Outcome::Merged(_)) && from == 0;
            let costly_bytes = self.next_costly_bytes(is_fully_compacted);

            let mut result = CompactionResult {
                collection: self.collection,
                generation: self.generation,
                before: self.layers[from..].to_vec(),
                has_bottom: from == 0,
                rests_on: None,
                after: None,
                costly_bytes,
                is_stuck: matches!(outcome, Outcome::Stuck { .. }),
                missing: Vec::new(),
            };
            if let Outcome::Merged(merged) = outcome {
                result.rests_on = merged.has_read_below.then(|| self.layers[..from].to_vec());
                result.after = Some(merged.layers);
                result.missing = merged.missing;
            }
            Ok(result)
        })
    }

    /// The value of [`Surveyed::costly_bytes`] after this job; `None` if the job did not consider a full compaction.
    fn next_costly_bytes(&self, is_fully_compacted: bool) -> Option<u64> {
        match self.scope {
            Scope::Tier { .. } => None,
            _ if is_fully_compacted => Some(0),
            // No survey was due, so the threshold stays.
            Scope::ByCost { costly_bytes, .. } if self.bytes_of_change() <= costly_bytes => Some(costly_bytes),
            // A full compaction was too costly, so the next survey waits until the changes have grown by a fraction.
            _ => Some(self.bytes_of_change() + self.bytes_of_change() / limits::COMPACT_CHEAP_FACTOR),
        }
    }

    /// Chooses the layers and merges them.
    async fn compact(&self, blocks: &Arc<dyn Blocks>) -> Result<Outcome, HeadError> {
        if self.may_be_full()
            && let Some(expected) = self.survey(blocks).await?
        {
            return self.merge_from(blocks, 0, expected).await.map(Outcome::Merged);
        }

        let from = match self.scope {
            Scope::Tier { from } => Some(from),
            Scope::ByCost { stuck_layers, .. } => due_tier_start(&self.layers, stuck_layers),
            Scope::Forced => None,
        };
        let Some(from) = from else {
            return Ok(Outcome::Unchanged);
        };
        match self.merge_from(blocks, from, Expected::Some).await {
            Err(HeadError::TooLarge(_)) => Ok(Outcome::Stuck { from }),
            merged => merged.map(Outcome::Merged),
        }
    }

    /// Whether the stack has so many layers that they are merged at any cost.
    pub fn must_shrink(&self) -> bool {
        self.layers.len() > limits::STACK_MAX_LAYERS
    }

    /// The bytes of all layers above the bottom.
    fn bytes_of_change(&self) -> u64 {
        self.layers[1..].iter().map(|layer| layer.root.bytes).sum()
    }

    /// Whether all changes together are small compared to the bottom layer.
    fn changes_are_small(&self) -> bool {
        self.layers[0].plain && self.bytes_of_change() < self.layers[0].root.bytes / limits::COMPACT_CHEAP_FACTOR
    }

    /// How many bytes of the bottom layer a full compaction may rewrite; `None` if no survey is due.
    fn rewrite_budget(&self) -> Option<u64> {
        match self.scope {
            Scope::ByCost { costly_bytes, .. } if self.bytes_of_change() <= costly_bytes => None,
            // Only a full compaction drops the updates of a missing document. If the document is lost instead, that compaction
            // fails, and the arm above delays the next attempt.
            Scope::ByCost { stuck_layers: 1.., .. } if self.must_shrink() => Some(u64::MAX),
            Scope::Forced => Some(u64::MAX),
            _ => Some(limits::COMPACT_CHEAP_FACTOR * self.bytes_of_change() + limits::MIB as u64),
        }
    }

    /// The leaves of the bottom layer that the changes touch; `None` if they are not worth rewriting.
    async fn survey(&self, blocks: &Arc<dyn Blocks>) -> Result<Option<Expected>, HeadError> {
        // Large changes justify rewriting the whole layer, so they need no survey.
        if !self.changes_are_small() {
            return Ok(Some(Expected::Some));
        }
        let Some(budget) = self.rewrite_budget() else {
            return Ok(None);
        };

        let changes = merge(blocks, &self.layers[1..], Expected::Some);
        let touched = touched::survey(blocks, &self.layers[0].root, changes, budget).await?;
        Ok((touched.bytes <= budget).then_some(Expected::Listed(touched.leaves)))
    }

    /// The layers from `from` on, merged into one. If that includes the bottom, the result has whole documents only.
    async fn merge_from(&self, blocks: &Arc<dyn Blocks>, from: usize, expected: Expected) -> Result<Merged, HeadError> {
        let is_full = from == 0;
        let layers = &self.layers[from..];
        let mut writer = TreeWriter::new(blocks.clone());
        let mut merge = merge(blocks, layers, expected);
        let mut yield_budget = YieldBudget::default();
        let mut value = Vec::new();
        let mut missing = Vec::new();
        let mut has_read_below = false;

        loop {
            // The records of a layer are copied as they are, unless a full compaction must turn them into whole documents.
            let can_take_whole =
                |run: usize, level, entry: &_| (!is_full || layers[run].plain) && writer.could_reuse(level, entry);
            match merge.next(can_take_whole).await? {
                None => break,
                Some(Step::Subtree { level, entry, .. }) => {
                    writer.reuse(level, &entry).await?;
                }
                // Only one layer has the key, and its record can be copied without decoding it.
                Some(Step::Record {
                    key,
                    oldest: (run, Value::Stored(stored)),
                    newer,
                }) if newer.is_empty() && (!is_full || layers[run].plain) => {
                    writer.add(key, &stored).await?;
                }
                Some(Step::Record {
                    key,
                    oldest: (_, oldest),
                    newer,
                }) => {
                    let mut record = stack::compose_all(self.collection, &key, oldest, newer)?;
                    if is_full {
                        match stack::resolve(self.collection, &key, record)? {
                            ResolvedRecord::Document { doc, place } => {
                                record = stack::bottom_record(doc, place, self.capped)
                            }
                            ResolvedRecord::Absent => continue,
                            ResolvedRecord::Missing(_) => {
                                missing.push(self.missing(key));
                                continue;
                            }
                        }
                    } else if is_busy(&record)
                        && let Some(whole) = self.apply_to_lower_layers(blocks, from, &key, &record).await?
                    {
                        tracing::trace!(target: "mark", "head: a busy document was written whole");
                        record = whole;
                        has_read_below = true;
                    }

                    value.clear();
                    record.encode(&mut value);
                    writer.add(key, &value).await?;
                }
            }
            yield_budget.step().await;
        }

        let plain = is_full || layers.iter().all(|layer| layer.plain);
        let root = writer.finish().await?;
        Ok(Merged {
            from,
            layers: Vec::from_iter(root.map(|root| Layer { root, plain })),
            has_read_below,
            missing,
        })
    }

    /// Applies updates to their document in the layers below `from`. Returns `None` if the updates are smaller than the result,
    /// or if the document is missing, lost or does not fit them: a full compaction or a check reports that.
    async fn apply_to_lower_layers(
        &self,
        blocks: &Arc<dyn Blocks>,
        from: usize,
        key: &Bytes,
        updates: &Record,
    ) -> Result<Option<Record>, HeadError> {
        let find = |at: usize| async move {
            let mut cursor = Cursor::new(blocks.clone(), Some(&self.layers[at].root), Some(key.clone()));
            cursor.find(key).await
        };
        let below = stream::iter((0..from).rev()).then(find);

        match stack::compose_newest(self.collection, key, vec![updates.clone()], below).await {
            Ok(Some(Record::Changes(_))) | Err(HeadError::Change { .. }) => Ok(None),
            Ok(whole) => Ok(whole.filter(|whole| whole.weight() < updates.weight())),
            Err(error) if error.is_loss() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn missing(&self, key: Bytes) -> MissingDocument {
        let key = DocumentKey(key);
        MissingDocument {
            collection: self.collection,
            id: identity::of_key(&key),
            key,
        }
    }
}

/// Whether a document has so many pending updates that it may be smaller than they are.
fn is_busy(record: &Record) -> bool {
    matches!(record, Record::Changes(_)) && record.weight() >= limits::BUSY_DOCUMENT_BYTES
}

/// The index of the lowest layer of a tier that is due for a merge, above the `fixed` lowest layers.
fn due_tier_start(layers: &[Layer], fixed: usize) -> Option<usize> {
    tiers::due_from(&Vec::from_iter(layers.iter().map(|layer| layer.root.bytes)), fixed)
}

fn merge(blocks: &Arc<dyn Blocks>, layers: &[Layer], expected: Expected) -> Merge<Record> {
    let cursors = tree::cursors(blocks, layers.iter().map(|layer| &layer.root), None, expected);
    Merge::new(cursors.into_iter().map(Run::Tree).collect())
}

#[cfg(test)]
mod tests {
    use headwater_model::BlockId;

    use super::*;

    fn job(layers: usize, bytes: u64) -> CompactionJob {
        let root = tree::Root {
            id: BlockId([0; 32]),
            level: 0,
            records: 1,
            bytes,
            last: Bytes::new(),
        };
        CompactionJob {
            collection: CollectionUuid([0; 16]),
            generation: 0,
            capped: false,
            layers: vec![Layer { root, plain: false }; layers],
            scope: Scope::Forced,
        }
    }

    #[test]
    fn stuck_layers_are_merged_at_any_cost_only_in_a_high_stack_that_has_grown() {
        let is_forced = |layers, stuck_layers, costly_bytes| {
            let mut job = job(layers, 1);
            job.scope = Scope::ByCost {
                costly_bytes,
                stuck_layers,
            };
            job.rewrite_budget() == Some(u64::MAX)
        };
        let high = limits::STACK_MAX_LAYERS + 1;

        assert!(is_forced(high, 2, 0));
        assert!(!is_forced(high - 1, 2, 0));
        assert!(!is_forced(high, 0, 0));
        assert!(!is_forced(high, 2, 1000));
    }

    #[test]
    fn the_deepest_stacks_come_first_and_only_small_ones_together() {
        let mut jobs = vec![job(2, 1000); limits::COMPACTED_TOGETHER_MAX];
        jobs.extend([job(3, 1000), job(5, 1 << 30), job(9, 1000)]);
        let batches = CompactionJob::batches(jobs).map(|batch| (batch[0].layers.len(), batch.len()));
        assert_eq!(
            Vec::from_iter(batches),
            [(9, 1), (5, 1), (3, limits::COMPACTED_TOGETHER_MAX), (2, 1)]
        );
    }
}

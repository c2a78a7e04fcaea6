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
//!
//! This file has the job and its result. `cost.rs` decides whether a compaction is full, `rewrite.rs` merges the chosen layers,
//! and `memo.rs` has the state that one job leaves for the next.

mod cost;
mod memo;
mod rewrite;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use headwater_model::{CollectionUuid, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::Record;
use headwater_store::blocks::Blocks;

pub(crate) use self::memo::CompactionMemo;
use crate::collection::{Collection, Layer, stack_is_settled};
use crate::error::HeadError;
use crate::merge::{Merge, Run};
use crate::tiers;
use crate::tree::{self, Expected};

/// Small collections that are compacted in one batch. A groom waits for it: about a second on a distant bucket.
const COMPACTED_TOGETHER_MAX: usize = 256;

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
    /// The same, so that deleted data leaves. Unlike a forced job, it gives way to damage.
    Erasing,
    /// All if that is cheap, and otherwise a tier. See [`CompactionMemo`] for the fields.
    ByCost { survey_threshold: u64, stuck_layers: usize },
    /// The layers from the index `from` up.
    Tier { from: usize },
}

/// The result of a compaction; for [`crate::Head::finish_compaction`].
#[derive(Debug)]
pub struct CompactionResult {
    pub(crate) collection: CollectionUuid,
    pub(crate) generation: u64,
    /// The layers that the job merged, or all that it looked at.
    pub(crate) before: Vec<Layer>,
    /// Whether `before` begins with the lowest layer of the stack.
    includes_bottom: bool,
    /// The layers below `before`, if the result has documents from those, and so is valid only on top of them.
    rests_on: Option<Vec<Layer>>,
    /// The layers that replace `before`; `None` if nothing was merged.
    pub(crate) after: Option<Vec<Layer>>,
    /// See [`CompactionMemo::survey_threshold`]; `None` if a full compaction was not considered.
    survey_threshold: Option<u64>,
    /// Whether the job was the collection's turn to erase.
    pub(crate) was_erasing: bool,
    /// Whether `before` is a tier that cannot be merged; see [`CompactionMemo::stuck_layers`].
    is_stuck: bool,
    /// Documents that the oplog changes but that were never read. The compaction drops their changes.
    pub missing: Vec<MissingDocument>,
}

impl CompactionResult {
    /// The index at which `before` begins in the present `stack`; `None` if the result no longer fits that stack.
    pub(crate) fn position_in(&self, stack: &[Layer]) -> Option<usize> {
        let before = self.before.as_slice();
        if self.includes_bottom {
            return stack.starts_with(before).then_some(0);
        }

        let found = if let Some(below) = &self.rests_on {
            let above = stack.strip_prefix(below.as_slice())?;
            above.starts_with(before).then_some(below.len())
        } else {
            // Another job may have merged layers below these. Where equal layers repeat, either match gives the same documents.
            stack.windows(before.len()).rposition(|layers| layers == before)
        };
        // Layers that were merged as changes must not replace the bottom.
        found.filter(|at| *at > 0)
    }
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
    /// survey. On the collection's turn to erase, the cost does not count.
    pub(crate) fn by_cost(collection: &Collection) -> Option<CompactionJob> {
        if collection.awaits_erasure() {
            return Some(CompactionJob::of(collection, Scope::Erasing));
        }

        let memo = collection.compaction_memo;
        if stack_is_settled(&collection.layers) || memo.is_idle_at(collection.layers.len()) {
            return None;
        }

        let scope = Scope::ByCost {
            survey_threshold: memo.survey_threshold,
            stuck_layers: memo.stuck_layers,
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
        if collection.compaction_memo.is_idle_at(collection.layers.len()) {
            return None;
        }

        let fixed = fixed.max(collection.compaction_memo.stuck_layers);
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

    /// Whether it is the collection's turn to erase.
    pub fn is_erasing(&self) -> bool {
        self.scope == Scope::Erasing
    }

    /// The collection to compact.
    pub fn collection(&self) -> CollectionUuid {
        self.collection
    }

    /// Divides jobs into batches that run together: many small collections, or a large one. The deepest stacks come first, so
    /// that a caller who takes only the first batch each time lets none grow without limit. Before them come turns to erase, which are
    /// rare, and would never be the deepest on a busy head.
    pub fn batches(mut jobs: Vec<CompactionJob>) -> impl Iterator<Item = Vec<CompactionJob>> {
        jobs.sort_by_key(|job| (!job.is_erasing(), std::cmp::Reverse(job.layers.len())));
        let mut jobs = jobs.into_iter().peekable();
        let size = |job: &CompactionJob| job.layers.iter().map(|layer| layer.root.bytes).sum::<u64>();

        std::iter::from_fn(move || {
            let mut batch = vec![jobs.next()?];
            let mut bytes = size(&batch[0]);
            while batch.len() < COMPACTED_TOGETHER_MAX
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
                // Nor must any other fault of the data that only this job would meet. It would fail again after every restart.
                Err(error) if self.scope == Scope::Erasing && !matches!(error, HeadError::Store(_)) => {
                    tracing::warn!(collection = %self.collection, %error, "deleted data stays until the next turn");
                    Outcome::Unchanged
                }
                outcome => outcome?,
            };
            Ok(self.result_of(outcome))
        })
    }

    /// Describes an outcome for the head, whose stack may have changed since the job was made.
    fn result_of(&self, outcome: Outcome) -> CompactionResult {
        let from = match (&outcome, self.scope) {
            (Outcome::Merged(Merged { from, .. }) | Outcome::Stuck { from }, _) => *from,
            (Outcome::Unchanged, Scope::Tier { from }) => from,
            (Outcome::Unchanged, _) => 0,
        };
        let is_fully_compacted = matches!(outcome, Outcome::Merged(_)) && from == 0;
        let survey_threshold = self.next_survey_threshold(is_fully_compacted);

        let mut result = CompactionResult {
            collection: self.collection,
            generation: self.generation,
            before: self.layers[from..].to_vec(),
            includes_bottom: from == 0,
            rests_on: None,
            after: None,
            survey_threshold,
            was_erasing: self.scope == Scope::Erasing,
            is_stuck: matches!(outcome, Outcome::Stuck { .. }),
            missing: Vec::new(),
        };
        if let Outcome::Merged(merged) = outcome {
            result.rests_on = merged.has_read_below.then(|| self.layers[..from].to_vec());
            result.after = Some(merged.layers);
            result.missing = merged.missing;
        }
        result
    }

    /// Chooses the layers and merges them.
    async fn compact(&self, blocks: &Arc<dyn Blocks>) -> Result<Outcome, HeadError> {
        if self.may_be_full()
            && let Some(expected) = self.plan_full_compaction(blocks).await?
        {
            return self.merge_from(blocks, 0, expected).await.map(Outcome::Merged);
        }

        let from = match self.scope {
            Scope::Tier { from } => Some(from),
            Scope::ByCost { stuck_layers, .. } => due_tier_start(&self.layers, stuck_layers),
            Scope::Forced | Scope::Erasing => None,
        };
        let Some(from) = from else {
            return Ok(Outcome::Unchanged);
        };
        match self.merge_from(blocks, from, Expected::Some).await {
            Err(HeadError::TooLarge(_)) => Ok(Outcome::Stuck { from }),
            merged => merged.map(Outcome::Merged),
        }
    }

    /// Whether the stack has more layers than its limit allows.
    pub fn must_shrink(&self) -> bool {
        limits::STACK_MAX_LAYERS.is_exceeded_by(self.layers.len())
    }
}

/// The index of the lowest layer of a tier that is due for a merge, above the `fixed` lowest layers.
fn due_tier_start(layers: &[Layer], fixed: usize) -> Option<usize> {
    tiers::due_from(&Vec::from_iter(layers.iter().map(|layer| layer.root.bytes)), fixed)
}

/// Reads the records of `layers` in the order of keys. `expected` only steers reading ahead.
fn open_merge(blocks: &Arc<dyn Blocks>, layers: &[Layer], expected: Expected) -> Merge<Record> {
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
        let is_forced = |layers, stuck_layers, survey_threshold| {
            let mut job = job(layers, 1);
            job.scope = Scope::ByCost {
                survey_threshold,
                stuck_layers,
            };
            job.rewrite_budget() == Some(u64::MAX)
        };
        let high = limits::STACK_MAX_LAYERS.get() + 1;

        assert!(is_forced(high, 2, 0));
        assert!(!is_forced(high - 1, 2, 0));
        assert!(!is_forced(high, 0, 0));
        assert!(!is_forced(high, 2, 1000));
    }

    #[test]
    fn the_deepest_stacks_come_first_and_only_small_ones_together() {
        let mut jobs = vec![job(2, 1000); COMPACTED_TOGETHER_MAX];
        jobs.extend([job(3, 1000), job(5, 1 << 30), job(9, 1000)]);
        let batches = CompactionJob::batches(jobs).map(|batch| (batch[0].layers.len(), batch.len()));
        assert_eq!(
            Vec::from_iter(batches),
            [(9, 1), (5, 1), (3, COMPACTED_TOGETHER_MAX), (2, 1)]
        );
    }
}

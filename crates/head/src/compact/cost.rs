//! Decides whether a full compaction is worth its cost. The first rule that applies wins:
//!
//! 1. The changes are large, or the bottom layer is not plain: yes, without a survey.
//! 2. The job is forced, or must erase: yes.
//! 3. The changes have not outgrown the survey threshold: no.
//! 4. The stack is too deep and has stuck layers: yes.
//! 5. Otherwise yes if the survey finds few enough bytes to rewrite.
//!
//! Rule 4 exists because only a full compaction drops the updates of a *missing* document, one that was never read from the
//! source. If the document is *lost* instead, in a block that cannot be read, that compaction fails and raises the threshold.
//! So rule 3 must come before rule 4, or the failure would be repeated after every flush.

use std::sync::Arc;

use headwater_model::limits;
use headwater_store::blocks::Blocks;

use super::{CompactionJob, Scope, open_merge};
use crate::error::HeadError;
use crate::touched;
use crate::tree::Expected;

/// A compaction counts as cheap if it rewrites at most this many times the bytes of changes.
const COMPACT_CHEAP_FACTOR: u64 = 4;

/// Rewriting this much counts as cheap, however small the changes are.
const ALWAYS_CHEAP_BYTES: u64 = limits::MIB as u64;

impl CompactionJob {
    /// Decides on a full compaction. Returns which leaves it should read ahead, or `None` if there is to be none now.
    pub(super) async fn plan_full_compaction(&self, blocks: &Arc<dyn Blocks>) -> Result<Option<Expected>, HeadError> {
        // Large changes justify rewriting the whole layer, so they need no survey. Without one, there is no list of leaves.
        if !self.changes_are_small() {
            return Ok(Some(Expected::Some));
        }
        let Some(budget) = self.rewrite_budget() else {
            return Ok(None);
        };

        let changes = open_merge(blocks, &self.layers[1..], Expected::Some);
        let touched = touched::survey(blocks, &self.layers[0].root, changes, budget).await?;
        Ok((touched.bytes <= budget).then_some(Expected::Listed(touched.leaves)))
    }

    /// How many bytes of the bottom layer a full compaction may rewrite, by rules 2 to 5; `None` if no survey is due.
    pub(super) fn rewrite_budget(&self) -> Option<u64> {
        if matches!(self.scope, Scope::Forced | Scope::Erasing) {
            return Some(u64::MAX);
        }
        if let Scope::ByCost {
            survey_threshold,
            stuck_layers,
        } = self.scope
        {
            if self.bytes_of_change() <= survey_threshold {
                return None;
            }
            if stuck_layers > 0 && self.must_shrink() {
                return Some(u64::MAX);
            }
        }
        Some(COMPACT_CHEAP_FACTOR * self.bytes_of_change() + ALWAYS_CHEAP_BYTES)
    }

    /// The survey threshold after this job; `None` if the job did not consider a full compaction.
    pub(super) fn next_survey_threshold(&self, is_fully_compacted: bool) -> Option<u64> {
        if !self.may_be_full() {
            return None;
        }
        if is_fully_compacted {
            return Some(0);
        }

        let changes = self.bytes_of_change();
        if let Scope::ByCost { survey_threshold, .. } = self.scope
            && changes <= survey_threshold
        {
            // No survey was due, so the threshold stays.
            return Some(survey_threshold);
        }
        // A full compaction was too costly or met a lost block. The next survey waits until the changes have grown by a fraction.
        Some(changes + changes / COMPACT_CHEAP_FACTOR)
    }

    /// The bytes of all layers above the bottom.
    fn bytes_of_change(&self) -> u64 {
        self.layers[1..].iter().map(|layer| layer.root.bytes).sum()
    }

    /// Whether all changes together are small compared to the bottom layer.
    fn changes_are_small(&self) -> bool {
        self.layers[0].plain && self.bytes_of_change() < self.layers[0].root.bytes / COMPACT_CHEAP_FACTOR
    }
}

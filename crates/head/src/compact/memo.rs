//! What the compactions of a collection remember, so that the next job does not repeat work in vain.
//!
//! A new job reads the memo, and [`CompactionMemo::update`] enters its result. The only other change is a reset to the default.
//!
//! | the job | idle at this depth | `survey_threshold` | `stuck_layers` |
//! |---|---|---|---|
//! | compacted fully | no | 0 | 0 |
//! | merged a tier, as a full compaction was not chosen | yes | raised, if exceeded | stays |
//! | merged a tier, and was allowed no more | no | stays | stays |
//! | found its tier stuck | yes | as for a merged tier | includes the tier's lowest layer |
//! | had nothing to merge, or met a lost block | yes | as for a merged tier | stays |

use super::CompactionResult;
use crate::collection::stack_is_settled;

/// The `idle_depth` that holds no job back: a stack without layers needs none.
const NOT_IDLE: usize = 0;

/// What the earlier compactions of a collection have found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CompactionMemo {
    /// While the stack has exactly this many layers, only a forced job is made. The next flush ends that.
    idle_depth: usize,
    /// Up to so many bytes of change, no further survey is made. A survey reads a part of all changes, so one after every
    /// flush would cost the square of their number.
    pub survey_threshold: u64,
    /// Merges of tiers skip this many of the lowest layers, because together their updates of one document would exceed a block.
    /// That happens if the document itself is missing or lost, so that the updates cannot be applied.
    pub stuck_layers: usize,
}

impl CompactionMemo {
    /// Whether the last job has left nothing to do in a stack of `depth` layers.
    pub(super) fn is_idle_at(&self, depth: usize) -> bool {
        self.idle_depth == depth
    }

    /// Enters the result of a job whose layers begin at the index `at` of the present stack.
    pub(crate) fn update(&mut self, done: &CompactionResult, at: usize) {
        if let Some(threshold) = done.survey_threshold {
            self.survey_threshold = threshold;
        }

        if done.is_stuck {
            self.stuck_layers = at + 1;
        } else if done.includes_bottom && done.after.is_some() {
            self.stuck_layers = 0;
        }

        // Layers that were flushed during the job are not counted, so a stack that has any is not idle.
        self.idle_depth = match &done.after {
            None => at + done.before.len(),
            Some(after) => {
                let was_tier_only = done.survey_threshold.is_none();
                let is_fully_compacted = done.includes_bottom && stack_is_settled(after);
                if was_tier_only || is_fully_compacted {
                    NOT_IDLE
                } else {
                    at + after.len()
                }
            }
        };
    }
}

//! The commands of followers.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Epoch, ReplicaSetId, Ts};
use serde::{Deserialize, Serialize};

use crate::records::followers::{Following, Milestone, Promotion, Standing};
use crate::records::restores::{PinnedImage, RestoreProgress};

/// A change of a follower. `id` is the number of its restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum FollowCommand {
    /// Records a restore with the fields of `CreateRestore` and with `following`. It cancels earlier followers with the
    /// same mark.
    Start {
        token: u64,
        set: ReplicaSetId,
        request_json: String,
        created_ms: i64,
        uses: BTreeMap<ReplicaSetId, PinnedImage>,
        following: Box<Following>,
    },
    /// Records the progress of the owner in `epoch`, and where the target stands. It keeps the images that the target needs now.
    Report {
        id: u64,
        epoch: Epoch,
        standing: Standing,
        progress: Box<RestoreProgress>,
    },
    /// Lets a follower pass these losses, and lets a failed one run again.
    Resume { id: u64, losses: BTreeSet<Ts> },
    /// Orders a promotion, also of a follower that has failed or was cancelled.
    Promote {
        id: u64,
        promotion: Promotion,
        /// The request, with the plan of the promotion.
        request_json: String,
    },
}

impl FollowCommand {
    /// Whether it has anything of [`headwater_model::Feature::GuardedPromotions`].
    pub(super) fn guards_promotion(&self) -> bool {
        match self {
            FollowCommand::Start { following, .. } => following.promotion.is_some_and(|order| order.latest.is_some()),
            FollowCommand::Promote { promotion, .. } => promotion.latest.is_some(),
            FollowCommand::Report { standing, .. } => standing.milestone == Some(Milestone::Withdrawn),
            FollowCommand::Resume { .. } => false,
        }
    }
}

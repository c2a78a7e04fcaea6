//! Followers: restores that keep moving their target to newer points in time.
//!
//! The mark at the target decides where a follower stands. This record repeats that for retention, alerts and users.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{ReplicaSetId, Ts};
use serde::{Deserialize, Serialize};

use super::replica_sets::ImageRef;

/// What a follower has beside the record of its restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// Seconds between the starts of two steps.
    pub every_s: u64,
    /// Seconds by which the target stays behind the present.
    pub delay_s: u64,
    /// Whether it follows a whole sharded cluster.
    pub is_cluster: bool,
    /// Its mark, once the target has had that. From then on, a target without it is never written to.
    pub mark: Option<MarkId>,
    /// The last point in time that the target has reached.
    pub at: Option<Ts>,
    /// The point in time that the target is being moved to.
    pub to: Option<Ts>,
    /// The images that are kept for `to`. Those for `at` are in the record of the restore.
    pub ahead: BTreeMap<ReplicaSetId, ImageRef>,
    /// The losses that a user lets it pass, by the positions of their holds.
    pub accepted_losses: BTreeSet<Ts>,
    /// The promotion that a user has ordered.
    pub promotion: Option<Promotion>,
    /// What the owner has last reported beside the position.
    pub milestone: Option<Milestone>,
}

/// A state of a follower that its position does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Milestone {
    /// It can get no closer to the loss after this position. The last point in time before a loss is not always restorable, as when
    /// the outcome of a transaction was lost too.
    BeforeLoss(Ts),
    /// The promotion has completed the target, and the restore's record has its result. Only the mark may be left.
    Completed,
    /// The promotion has failed before it changed anything for good, so the target can go on following. Since level 6.
    Withdrawn,
}

/// Identifies a mark by the restore that has created it. A later restore can continue with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkId {
    /// The number of that restore.
    pub restore: u64,
    /// When it was requested, milliseconds since 1970.
    pub created_ms: i64,
}

/// The order to make a target an ordinary database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The point in time.
    pub at: Ts,
    /// Whether the target is read back.
    pub verify: bool,
    /// Whether the target has arrived. The promotion may then remove the mark at any moment.
    pub has_arrived: bool,
    /// Set if the user has asked for `latest` instead of naming the point in time. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<Latest>,
}

/// What `latest` promises of a promotion. Neither kind passes a loss that nobody has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Latest {
    /// The target gets all that the backup has.
    OfBackup,
    /// The target gets all that the source has when the promotion ends.
    OfSource,
}

/// Where the owner has found a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// See [`Following::mark`].
    pub mark: MarkId,
    /// See [`Following::at`].
    pub at: Option<Ts>,
    /// See [`Following::to`].
    pub to: Option<Ts>,
    /// See [`Following::milestone`].
    pub milestone: Option<Milestone>,
}

//! Checkpoints: snapshots of all members of a sharded cluster at one cluster time, made step by step. Pure.
//!
//! | step | command | by |
//! |---|---|---|
//! | the checkpoint is opened: heads stop where they are | [`crate::Command::OpenCheckpoint`] | the leader, or a user |
//! | before that, if configured: the balancer stops | [`crate::Command::ReportBalancer`] | see [`crate::balancer`] |
//! | the oplog of a member has a no-op entry, which its head may reach | [`crate::Command::ReportNoop`] | the owner |
//! | all no-op entries are there: the greatest position is the checkpoint time | the last of them | |
//! | the head of a member is at that time, its image durable | [`crate::Command::ReportCheckpointImage`] | the owner |
//! | all images are there: every member gets its snapshot, in one step | the last of them | |
//! | but an operation was running (`under_way`): another attempt | [`crate::Command::ResumeCheckpoint`] | the leader |
//! | it takes too long, or a member has changed | [`crate::Command::FailCheckpoint`] | the leader |
//!
//! The control state has everything that is known of a checkpoint, so that it continues when the leader or an owner
//! changes. Agents write no-op entries only after the checkpoint is open. So everything that a head had applied by then
//! is before its no-op entry, and that entry is at or before the checkpoint time.
//!
//! Reports about no-op entries and images carry the number of the attempt. A report about an earlier attempt is
//! refused, so that each attempt is like a new checkpoint. Only one checkpoint runs at a time, and none during the
//! initial sync of a member: a copy without one of the shards is no snapshot of the cluster. [`plan()`] says what the
//! leader does.
//!
//! [`plan()`]: crate::checkpoints::plan

use std::collections::BTreeMap;

use headwater_model::{Incarnation, SnapshotId, Ts};
use serde::{Deserialize, Serialize};

use super::replica_sets::ImageRef;

/// The checkpoints of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoints {
    /// When the timetable opened the newest one, milliseconds since 1970.
    pub last_ms: Option<i64>,
    /// Checkpoints by id; the snapshots of all members have the same id.
    pub all: BTreeMap<SnapshotId, Checkpoint>,
}

/// A checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// `schedule` or `demand`.
    pub reason: String,
    /// When it was opened, milliseconds since 1970.
    pub asked_ms: i64,
    /// The members of the cluster when it was opened, by replica set.
    pub members: BTreeMap<String, Part>,
    /// Whether it is open, complete or failed.
    pub outcome: Outcome,
    /// How many attempts there were before this one.
    pub attempt: u32,
    /// What the next attempt waits for; users need not do anything.
    pub waits_for: Option<String>,
    /// Whether the balancer is stopped.
    pub quiet: BalancerState,
    /// Why the data of the members may not fit together.
    pub doubt: Option<String>,
    /// Greater than that of every checkpoint that was there when it was opened. Since level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// What a user has chosen for its snapshots while it was open. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen: Option<ChosenExpiry>,
}

/// How long the snapshots of a checkpoint will be kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenExpiry {
    /// Whether they stay until they are released.
    pub keep: bool,
    /// Their date, in milliseconds since 1970; `None` for that of the schedule.
    pub expires_ms: Option<i64>,
}

/// The stage of an open checkpoint. The leader measures how long a stage lasts, because the clocks of nodes differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The balancer is being stopped.
    Balancer,
    /// Members work on this attempt.
    Attempt(u32),
    /// The pause before this attempt.
    Rest(u32),
}

/// Whether the balancer of the cluster is stopped for a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalancerState {
    /// It need not be stopped.
    Unneeded,
    /// It is not stopped yet; the members wait for that.
    Wanted,
    /// It is stopped.
    Stopped,
    /// It could not be stopped, for this reason.
    Failed(String),
}

/// The part of one member in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Its incarnation when the checkpoint was opened.
    pub incarnation: Incarnation,
    /// The position of the no-op entry in its oplog.
    #[serde(rename = "note")]
    pub noop: Option<Ts>,
    /// Its image at the checkpoint time, and the bytes newly stored for it.
    pub image: Option<(ImageRef, u64)>,
    /// Operations that were running there at the checkpoint time, so that the data of all members may not fit together;
    /// as text.
    pub under_way: Vec<String>,
}

/// Whether a checkpoint is open, complete or failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It is open.
    Open,
    /// It is complete: every member has its snapshot.
    Sealed,
    /// It has no snapshots, for this reason.
    Failed(String),
}

impl Checkpoint {
    /// Its place in the order of opening. The date decides only among those that have no number.
    pub fn sequence(&self) -> (Option<u64>, i64) {
        (self.number, self.asked_ms)
    }

    /// The checkpoint time; known once every member has its no-op entry.
    pub fn at(&self) -> Option<Ts> {
        let noops: Option<Vec<Ts>> = self.members.values().map(|part| part.noop).collect();
        noops?.into_iter().max()
    }

    /// The present stage, while it is open.
    pub fn stage(&self) -> Stage {
        match (&self.quiet, &self.waits_for) {
            (BalancerState::Wanted, _) => Stage::Balancer,
            (_, None) => Stage::Attempt(self.attempt),
            (_, Some(_)) => Stage::Rest(self.attempt),
        }
    }

    /// Whether the members have to do something for it now.
    pub(crate) fn concerns_members(&self) -> bool {
        matches!(self.stage(), Stage::Attempt(_))
    }
}

/// The image of a member at the checkpoint time, as its owner reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberImage {
    /// The image.
    pub image: ImageRef,
    /// Bytes newly stored for it.
    pub stored_bytes: u64,
    /// Operations that were running there, so that the data of all members may not fit together; as text, at most
    /// [`limits::UNDER_WAY_KEPT`] of [`limits::UNDER_WAY_MAX_BYTES`] each.
    ///
    /// [`limits::UNDER_WAY_KEPT`]: headwater_model::limits::UNDER_WAY_KEPT
    /// [`limits::UNDER_WAY_MAX_BYTES`]: headwater_model::limits::UNDER_WAY_MAX_BYTES
    pub under_way: Vec<String>,
    /// By the owner's clock, milliseconds since 1970.
    pub completed_ms: i64,
}

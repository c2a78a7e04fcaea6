//! The commands that change the control state.

mod copies;
mod feature;
mod followers;
mod history;
mod stored;
mod trash;

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::audit::{AuditDetails, AuditLink};
use headwater_model::{
    ClockStep, DeploymentName, Epoch, Incarnation, NamespaceFilter, Optime, Phase, ReplicaSetId, SnapshotId, Ts,
    WrappedKey,
};
use serde::{Deserialize, Serialize};

use crate::records::alerts::AlertKind;
use crate::records::audit::AuditEntry;
use crate::records::balancer::BalancerStep;
use crate::records::catalog::CatalogEntry;
use crate::records::checkpoints::MemberImage;
pub use crate::records::drills::DrillEvent;
use crate::records::grooms::GroomReport;
use crate::records::history::StoreName;
use crate::records::holds::Hold;
use crate::records::integrity::{CheckKind, CheckProgress, Damage, RepairedImage, ScrubCycle};
use crate::records::keys::{Key, SuppliedKey};
use crate::records::levels::Level;
use crate::records::locks::StoreLocks;
use crate::records::nodes::NodeId;
use crate::records::replica_sets::ImageRef;
pub use crate::records::response::{RejectionKind, Response};
pub use crate::records::restores::{PinnedImage, RestoreProgress, TextPiece, VerifiedRestore};
use crate::records::retention::Retention;
use crate::records::sharding::Sharding;
use crate::records::timetable::ReferenceTime;
pub use copies::CopyCommand;
pub use followers::FollowCommand;
pub use history::HistoryCommand;
pub use trash::TrashCommand;

/// A change of the control state.
///
/// Submitting a command twice is harmless or refused. Commands that only the owner of a replica set may submit carry
/// the epoch of its assignment, and commands about one incarnation name it; both are refused once they are out of date.
///
/// In every command, `name` is the deployment and `set` the replica set; `epoch` and `incarnation` are the sender's unless
/// the field says otherwise.
///
/// Stored and sent by name; [`crate::codec`] says how a command may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the fields that most commands share are explained once, above"
)]
pub enum Command {
    /// Protects a deployment.
    AddDeployment {
        /// Its name.
        name: DeploymentName,
        /// Connection string of the source, credentials included.
        uri: String,
        /// Seconds between scheduled snapshots, at least 1.
        snapshot_interval_s: u64,
        /// By the submitter's clock, milliseconds since 1970.
        created_ms: i64,
        /// The wrapped data key that encrypts everything stored of the deployment; `None`: not encrypted.
        key: Option<WrappedKey>,
        /// See [`crate::Deployment::directory`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory: Option<DeploymentName>,
        /// Which collections are backed up. This is part of the command, so that no agent begins without it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        filter: Option<NamespaceFilter>,
    },
    /// Removes a deployment with its replica sets and snapshots; its running restores fail.
    RemoveDeployment { name: DeploymentName },
    /// Starts or stops the backup of a deployment.
    SetDeploymentActive {
        name: DeploymentName,
        /// Whether agents stream it.
        active: bool,
    },
    /// Sets how often snapshots are taken.
    SetSnapshotInterval {
        name: DeploymentName,
        /// Seconds, at least 1.
        seconds: u64,
    },
    /// Adds a replica set and assigns it, or updates the version of a known one. Answers [`Response::Assigned`].
    RegisterReplicaSet {
        set: ReplicaSetId,
        /// The owner, if the replica set is new.
        node: NodeId,
        /// The source's version, such as `6.0.5`.
        source_version: String,
    },
    /// Assigns a replica set to a node at a new epoch, which fences the former owner. Answers [`Response::Assigned`].
    Assign {
        set: ReplicaSetId,
        /// The new owner; the present one only gets a new epoch.
        node: NodeId,
        /// The epoch that is to end.
        expected: Epoch,
    },
    /// Begins a new incarnation with a new initial sync. Answers [`Response::Assigned`].
    StartIncarnation {
        set: ReplicaSetId,
        /// The incarnation that is to end.
        expected: Incarnation,
    },
    /// Sets the phase of a backup, if [`crate::apply::phases::is_legal`] allows the step.
    SetPhase {
        set: ReplicaSetId,
        incarnation: Incarnation,
        epoch: Epoch,
        /// The new phase.
        phase: Phase,
    },
    /// Records the majority-committed position at the end of the scan.
    SetSyncStop {
        set: ReplicaSetId,
        incarnation: Incarnation,
        /// The position.
        stop: Optime,
    },
    /// Records the position from which images are consistent.
    SetConsistentFrom {
        set: ReplicaSetId,
        incarnation: Incarnation,
        epoch: Epoch,
        /// The position; never goes back.
        from: Optime,
    },
    /// Publishes a recovery image, from which another daemon can open the head.
    #[serde(rename = "PublishWaypoint")]
    PublishRecoveryImage {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The image; never older than the one before.
        image: ImageRef,
    },
    /// Reports why a backup cannot go on, or that it can again.
    SetProblem {
        set: ReplicaSetId,
        incarnation: Incarnation,
        /// For users, with the fix; truncated to [`headwater_model::limits::PROBLEM_MAX_BYTES`]. `None`: the backup
        /// goes on.
        problem: Option<String>,
    },
    /// Requests a snapshot.
    RequestSnapshot {
        set: ReplicaSetId,
        /// Its id.
        id: SnapshotId,
        incarnation: Incarnation,
        /// `schedule`, `demand` or `sync`.
        reason: String,
        /// By the submitter's clock, milliseconds since 1970.
        asked_ms: i64,
    },
    /// Makes a snapshot restorable. Its blocks and image are durable before this is submitted.
    CompleteSnapshot {
        set: ReplicaSetId,
        /// The snapshot.
        id: SnapshotId,
        epoch: Epoch,
        /// The image.
        image: ImageRef,
        /// Bytes newly stored for it.
        stored_bytes: u64,
        /// By the owner's clock, milliseconds since 1970.
        completed_ms: i64,
    },
    /// Removes a snapshot.
    DropSnapshot {
        set: ReplicaSetId,
        /// The snapshot.
        id: SnapshotId,
    },
    /// Sets when the next scheduled snapshot is due.
    ScheduleSnapshot {
        set: ReplicaSetId,
        /// Milliseconds since 1970; `None` if none is scheduled.
        next_ms: Option<i64>,
    },
    /// Begins a restore. Answers [`Response::RestoreCreated`].
    CreateRestore {
        /// Chosen by the submitter; the same token again is the same restore, even if it was planned differently.
        token: u64,
        set: ReplicaSetId,
        /// The request, for the node that carries it out.
        request_json: String,
        /// By the submitter's clock, milliseconds since 1970.
        created_ms: i64,
        /// What the restore reads of each replica set. This is kept while the restore runs; refused if some of it has
        /// expired.
        uses: BTreeMap<ReplicaSetId, PinnedImage>,
    },
    /// Reports the progress of a restore.
    UpdateRestore {
        /// The number of the restore.
        id: u64,
        /// The sender's epoch for the restore's replica set.
        epoch: Epoch,
        /// The progress; a restore that has ended does not change.
        progress: RestoreProgress,
    },
    /// Authorizes an API key.
    AddKey {
        /// The id that the key contains: hexadecimal digits in lower case.
        id: String,
        /// The name, role, deployments and hash of the key.
        key: Key,
    },
    /// Revokes an API key.
    RemoveKey {
        /// The id of the key.
        id: String,
    },
    /// Begins the cluster: gives it an id, and adds its first nodes.
    BeginCluster {
        /// The cluster's id, chosen at random.
        cluster: String,
        /// The first nodes, each with the address at which the others reach it.
        nodes: BTreeMap<NodeId, String>,
    },
    /// Adds a node and gives it a number that no node ever had. Answers [`Response::NodeAdded`].
    AddNode {
        /// Chosen by the node; the same token again is the same node.
        token: u64,
        /// Where the others reach it, `host:port`.
        address: String,
    },
    /// Reports that the process of a node has started. New epochs fence its former process. Answers
    /// [`Response::Started`].
    StartNode {
        /// The node.
        node: NodeId,
        /// Chosen by the process; the same number again is the same start.
        start: u64,
        /// Where the others reach it now.
        address: String,
    },
    /// Begins or ends the drain of a node. While it is drained, it owns no replica sets.
    SetDraining {
        /// The node.
        node: NodeId,
        /// Whether it is drained.
        draining: bool,
    },
    /// Removes a node permanently. Its replica sets go to other nodes.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Lets one agent, and no other, stream a deployment.
    GrantLease {
        deployment: DeploymentName,
        /// The agent's id.
        agent: String,
        /// The number of the lease that is to end; 0 for none.
        expected: u64,
    },
    /// Sets when snapshots of a deployment are taken and how long they are kept. Existing snapshots keep their expiry.
    SetSchedule {
        name: DeploymentName,
        /// Seconds between snapshots.
        interval_s: u64,
        /// The time of day to which snapshots are aligned.
        reference: ReferenceTime,
        /// How long snapshots and the oplog are kept.
        retention: Retention,
        /// By the submitter's clock, milliseconds since 1970; the new timetable begins after this instant.
        now_ms: i64,
    },
    /// Changes how long one snapshot is kept.
    UpdateSnapshot {
        set: ReplicaSetId,
        /// The snapshot.
        id: SnapshotId,
        /// Whether it is kept beyond its expiry.
        keep: bool,
        /// When it expires, milliseconds since 1970. `None`: a snapshot that is not complete gets its expiry by the
        /// policy when it completes; a complete one never expires.
        expires_ms: Option<i64>,
    },
    /// Removes an expired snapshot. Refused while [`crate::retention::plan`] has a reason to keep it.
    ExpireSnapshot {
        set: ReplicaSetId,
        /// The snapshot.
        id: SnapshotId,
        epoch: Epoch,
        /// By the owner's clock, milliseconds since 1970.
        now_ms: i64,
    },
    /// Expires the oplog of one incarnation up to a position. This happens before it is deleted, so that nothing is
    /// offered that may be gone. Refused while [`crate::retention::plan`] needs it.
    TrimOplog {
        set: ReplicaSetId,
        /// The incarnation.
        incarnation: Incarnation,
        epoch: Epoch,
        /// Entries after this stay.
        keep_after: Optime,
        /// By the owner's clock, milliseconds since 1970.
        now_ms: i64,
    },
    /// Requests a groom.
    RequestGroom {
        set: ReplicaSetId,
        /// Whether to report only what would be removed.
        dry_run: bool,
        /// By the submitter's clock, milliseconds since 1970.
        asked_ms: i64,
    },
    /// Condemns packs. Their living blocks are durable elsewhere before this is submitted. From now on no owner relies
    /// on these packs, and they may be deleted.
    CondemnPacks {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The keys of the packs.
        packs: Vec<String>,
    },
    /// Reports that condemned packs are deleted.
    PacksRemoved {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The keys of the packs.
        packs: Vec<String>,
    },
    /// Reports how a groom ended, and removes the request that it carried out.
    #[serde(rename = "NoteGroom")]
    ReportGroom {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The report.
        report: GroomReport,
    },
    /// Requests a check of stored data. Answers [`Response::CheckAsked`].
    AskCheck {
        set: ReplicaSetId,
        /// Chosen by the submitter; the same token again is the same check.
        token: u64,
        /// The kind of check.
        kind: CheckKind,
        /// Check only this snapshot.
        snapshot: Option<SnapshotId>,
        /// By the submitter's clock, milliseconds since 1970.
        asked_ms: i64,
    },
    /// Reports the progress of a check; a check that has ended does not change.
    UpdateCheck {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The number of the check.
        number: u64,
        /// The progress.
        standing: Box<CheckProgress>,
    },
    /// Reports the progress of the scrub cycle, which reads the whole store in daily parts.
    #[serde(rename = "SetPass")]
    SetScrubCycle {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The progress.
        #[serde(rename = "pass")]
        scrub_cycle: ScrubCycle,
    },
    /// Reports a damaged object, or which snapshots the damage concerns now.
    #[serde(rename = "NoteDamage")]
    ReportDamage {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The object's key in the store.
        object: String,
        /// What is wrong with it.
        damage: Damage,
    },
    /// Reports that a damaged object is whole again, or no longer needed.
    ClearDamage {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The object's key in the store.
        object: String,
    },
    /// Opens an alert. If it is open already, nothing changes.
    BeginAlert {
        /// Derived from the problem, so that one problem has one alert.
        id: String,
        /// Its kind.
        kind: AlertKind,
        /// What it is about.
        subject: String,
        /// For people, with the fix.
        text: String,
        /// By the submitter's clock, milliseconds since 1970.
        begun_ms: i64,
    },
    /// Closes an alert.
    EndAlert {
        /// The alert.
        id: String,
        /// By the submitter's clock, milliseconds since 1970.
        ended_ms: i64,
    },
    /// Records that a user takes care of an alert.
    AcknowledgeAlert {
        /// The alert.
        id: String,
        /// The comment of the user who acknowledges it.
        #[serde(rename = "words")]
        message: String,
    },
    /// Records that the webhook was notified of an alert, or could not be.
    #[serde(rename = "AlertTold")]
    AlertDelivered {
        /// The alert.
        id: String,
        /// When the alert began: the same alert may have begun again since.
        begun_ms: i64,
        /// Whether the notification was about the end of the alert.
        end: bool,
        /// Why the webhook could not be notified; `None` if it was.
        failure: Option<String>,
    },
    /// Replaces the wrapped data key of a deployment, after another master key has wrapped the same data key.
    RewrapKey {
        name: DeploymentName,
        /// The same data key, wrapped again, at the next revision.
        key: WrappedKey,
    },
    /// Adds one piece of a lost cluster's catalog. All other pieces come between [`CatalogEntry::Begin`] and
    /// [`CatalogEntry::End`].
    Recover {
        /// The piece.
        piece: Box<CatalogEntry>,
    },
    /// Records what an agent found at the source: the deployment is a sharded cluster with these members.
    SetSharding {
        name: DeploymentName,
        /// Its present members.
        found: Sharding,
        /// Seconds between checkpoints from now on; `None` changes nothing.
        interval_s: Option<u64>,
    },
    /// Opens a checkpoint of a sharded cluster. From now on no member's head goes beyond the member's no-op entry.
    OpenCheckpoint {
        name: DeploymentName,
        /// The id that the snapshots of all members will have.
        id: SnapshotId,
        /// `schedule` or `demand`.
        reason: String,
        /// By the submitter's clock, milliseconds since 1970.
        asked_ms: i64,
    },
    /// Reports that the no-op entry of a checkpoint is in the oplog of one member, committed by its majority.
    #[serde(rename = "NoteCheckpoint")]
    ReportNoop {
        /// The member.
        set: ReplicaSetId,
        /// The checkpoint.
        id: SnapshotId,
        /// The attempt.
        attempt: u32,
        epoch: Epoch,
        /// The position of the no-op entry.
        at: Ts,
    },
    /// Reports that the image of one member at the checkpoint time is durable. The last image completes the snapshots,
    /// or starts another attempt.
    #[serde(rename = "CutCheckpoint")]
    ReportCheckpointImage {
        /// The member.
        set: ReplicaSetId,
        /// The checkpoint.
        id: SnapshotId,
        /// The attempt.
        attempt: u32,
        epoch: Epoch,
        /// The image.
        #[serde(rename = "cut")]
        image: MemberImage,
    },
    /// Ends a checkpoint without snapshots.
    FailCheckpoint {
        name: DeploymentName,
        /// The checkpoint.
        id: SnapshotId,
        /// The reason, for users; truncated to [`headwater_model::limits::PROBLEM_MAX_BYTES`].
        why: String,
    },
    /// Logs an action before it is carried out, still without an outcome.
    BeginAudit { entry: AuditEntry },
    /// Adds the outcome to the entry with this token, and what the action has learned. `details` are known since level 6.
    EndAudit {
        token: u64,
        deployment: Option<DeploymentName>,
        restore: Option<u64>,
        outcome: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        details: Option<Box<AuditDetails>>,
    },
    /// Ends the pause before the next attempt at a checkpoint.
    ResumeCheckpoint {
        name: DeploymentName,
        /// The checkpoint.
        id: SnapshotId,
        /// The attempt that begins.
        attempt: u32,
    },
    /// Sets whether the balancer of a sharded cluster is stopped for checkpoints.
    SetStopBalancer {
        name: DeploymentName,
        /// Whether it is stopped.
        stop: bool,
    },
    /// Reports the outcome of a step with the balancer.
    #[serde(rename = "NoteBalancer")]
    ReportBalancer {
        name: DeploymentName,
        /// The number of the step.
        step: u64,
        /// The outcome.
        outcome: BalancerStep,
    },
    /// Cancels a restore; what it has written stays at the target.
    CancelRestore {
        /// The number of the restore.
        id: u64,
        /// When it was cancelled, milliseconds since 1970; see [`crate::restores::end_time`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ended_ms: Option<i64>,
    },
    /// Resumes a failed restore where it stopped.
    ResumeRestore {
        /// The number of the restore.
        id: u64,
        /// What the restore reads now; the images that it began with may have expired.
        uses: BTreeMap<ReplicaSetId, PinnedImage>,
    },
    /// Changes the connection string of a deployment, after an agent has tried the new one.
    SetSource {
        name: DeploymentName,
        /// Connection string of the source, credentials included.
        uri: String,
        /// Replica sets that were renamed; see [`crate::deployments::Deployment::stored_as`].
        stored_as: BTreeMap<String, String>,
        /// Incarnations that end, so that each of these replica sets begins a new one; none when the source holds the
        /// same data.
        ending: BTreeMap<ReplicaSetId, Incarnation>,
    },
    /// Changes the text of an open alert, whose reason has changed.
    RewordAlert {
        /// The alert.
        id: String,
        /// For people, with the fix.
        text: String,
    },
    /// Keeps the snapshots and the oplog of a point in time until a user releases the hold; see [`crate::holds`].
    PlaceHold {
        name: DeploymentName,
        /// The hold; its window is set to the point-in-time window of the deployment.
        hold: Hold,
    },
    /// Releases a hold, so that retention may remove what it kept.
    ReleaseHold {
        name: DeploymentName,
        /// The number of the hold.
        number: u64,
        /// By the submitter's clock, milliseconds since 1970.
        released_ms: i64,
    },
    /// Sets which collections are emptied on purpose, so that this is not taken for a loss.
    ExpectPurges {
        name: DeploymentName,
        /// Patterns `db.coll`, `db.*`, `*`; they replace those given before.
        patterns: BTreeSet<String>,
    },
    /// Expires oplog of the present incarnation between what a hold keeps and what the point-in-time window needs. This
    /// happens before it is deleted, so that nothing is offered that may be gone. Refused while
    /// [`crate::retention::plan`] needs it.
    TrimOplogBetween {
        set: ReplicaSetId,
        /// The incarnation.
        incarnation: Incarnation,
        epoch: Epoch,
        /// Entries after this one go…
        after: Optime,
        /// …up to and including this one.
        until: Optime,
        /// By the owner's clock, milliseconds since 1970.
        now_ms: i64,
    },
    /// Publishes the image of a head that differed from its source and was repaired.
    PublishRepair {
        set: ReplicaSetId,
        epoch: Epoch,
        /// The image, and what was repaired.
        repaired: RepairedImage,
    },
    /// Raises the feature level to what every node supports by now; see [`crate::levels`].
    RaiseLevel {
        /// The new level; a lower one changes nothing.
        level: Level,
        /// The nodes that reported this level. Refused if the cluster has other nodes by now.
        nodes: BTreeSet<NodeId>,
    },
    /// Records which members an agent sees at the source.
    RecordMembers {
        set: ReplicaSetId,
        /// The agent's incarnation.
        incarnation: Incarnation,
        /// Their addresses.
        members: Vec<String>,
    },
    /// Records that the head cannot apply an oplog entry, or that it has applied it after all.
    SetHeadStop {
        set: ReplicaSetId,
        incarnation: Incarnation,
        epoch: Epoch,
        /// The entry before it, and the reason for users.
        stop: Option<(Optime, String)>,
    },
    /// Changes the trash; see [`crate::trash`].
    Trash(TrashCommand),
    /// Replaces what is known of the object locks of the stores.
    RecordLocks(Vec<StoreLocks>),
    /// Changes what is known of the second copies.
    Copy(CopyCommand),
    /// Records that some recipients were notified of the start or the end of an alert, while others were not.
    AlertReached {
        id: String,
        begun_ms: i64,
        end: bool,
        recipients: Vec<String>,
    },
    /// Changes which collections of a deployment are backed up.
    SetFilter {
        name: DeploymentName,
        filter: NamespaceFilter,
        /// The collections that leave the backup, for people. With any, the former filter goes to the trash.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leaving: Option<String>,
    },
    /// Records the `replicaSetId` of the source. An incarnation has only one.
    RecordSourceId {
        set: ReplicaSetId,
        incarnation: Incarnation,
        id: String,
    },
    /// Changes what is known of the history of a store.
    History(StoreName, HistoryCommand),
    /// Keeps the recovery image with this name for the point-in-time window.
    KeepWindowImage {
        set: ReplicaSetId,
        epoch: Epoch,
        name: String,
    },
    /// Drops all window images, or `only` those with these names.
    DropWindowImages {
        set: ReplicaSetId,
        epoch: Epoch,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        only: Option<BTreeSet<String>>,
    },
    /// Records what a restore found when it read its target back.
    RecordReadBack {
        /// `None` for data directories, which a user's command reads after the daemon has finished.
        epoch: Option<Epoch>,
        /// The replica sets whose backups were restored.
        sets: Vec<ReplicaSetId>,
        summary: VerifiedRestore,
        report_json: String,
    },
    /// Records a step of the source's clock. It needs no epoch, since it is a fact of the stored oplog.
    RecordClockStep { set: ReplicaSetId, step: ClockStep },
    /// Exchanges the key of a name for that of a file, or records that the file is outdated.
    SupplyKey(SuppliedKey),
    /// Moves the time by which backups expire, if it is still `from_ms`. So two leaders never count the same time.
    SetExpiryTime { from_ms: Option<i64>, to_ms: i64 },
    /// Changes a restore that follows its backup.
    Follow(FollowCommand),
    /// Records that a drill has begun its restore, or has ended.
    RecordDrill { name: DeploymentName, event: DrillEvent },
    /// Records that the store has this revision of the data key of a directory.
    FinishRotation { directory: DeploymentName, revision: u64 },
    /// Adds a piece of the rules of a restore, or one that its next cursor will name.
    SaveTextPiece { id: u64, epoch: Epoch, piece: TextPiece },
    /// Records that the store has the audit records up to a position of the buffer, the last of them in this object.
    ConfirmAudit { through: u64, object: AuditLink },
    /// Records how far the packs of a replica set are swept.
    RecordSweep {
        set: ReplicaSetId,
        epoch: Epoch,
        sweep: headwater_model::erasure::Sweep,
    },
}

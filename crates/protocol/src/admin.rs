//! The requests and answers of the user's API. Its endpoints are defined in `crates/service/src/api/` and described in
//! `docs/reference/api.md`.

use headwater_model::{
    AlertKind, DataKeyId, DeploymentName, Incarnation, KeepReason, MasterKeyId, NamespaceFilter, ReplicaSetId,
    SnapshotId,
};
pub use headwater_model::{BackupState, Phase};
use serde::{Deserialize, Serialize};

pub use crate::position::Position;
pub use crate::restores::*;
pub use crate::rules::*;

/// A deployment to back up.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddDeployment {
    /// The name of the new deployment.
    pub name: DeploymentName,
    /// The connection string of the source, with its password.
    pub uri: String,
    /// Seconds between scheduled snapshots. Without it the setting of the service applies, by default 6 hours.
    #[serde(default)]
    pub snapshot_interval_seconds: Option<u64>,
    /// Whether the stored data is encrypted. Without it the setting of the service applies. It cannot be changed later.
    #[serde(default)]
    pub encrypt: Option<bool>,
    /// Whether the balancer of a sharded cluster is stopped while a snapshot is taken. `false` keeps the present
    /// setting of a deployment that exists.
    #[serde(default)]
    pub stop_balancer: bool,
    /// The collections to back up. Without it a new deployment has all, and one that exists keeps its filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<NamespaceFilter>,
}

/// A new connection string for a deployment: a new password, other hosts or options, a renamed replica set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeSource {
    /// The connection string of the source, with its password.
    pub uri: String,
    /// Whether the source may be a different one, or may have lost the oplog that the backup needs. In both cases a new
    /// initial sync begins; without this field the request is refused.
    #[serde(default)]
    pub new_source: bool,
}

/// A source that is about to be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DuplicatesRequest {
    /// Its connection string, with its password.
    pub uri: String,
}

/// The backups that a source has already.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Duplicates {
    /// Their names; also empty if no agent reached the source.
    pub deployments: Vec<DeploymentName>,
}

/// A deployment with its new connection string.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SourceChanged {
    /// Whether a new initial sync begins. Otherwise the backup continues where it was.
    pub resync: bool,
    /// Why no agent could try the connection string; `null` if an agent has tried it.
    #[serde(default)]
    pub untried: Option<String>,
    /// The deployment after the change.
    #[serde(flatten)]
    pub deployment: DeploymentView,
}

/// Whether a deployment is backed up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeploymentState {
    /// It is backed up.
    Active,
    /// A user has stopped the backup. Its snapshots are kept.
    Stopped,
}

/// A deployment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentView {
    /// The name of the deployment.
    pub name: DeploymentName,
    /// The connection string of the source, without its password.
    pub uri: String,
    /// Options of the connection string that are ignored, one sentence each.
    #[serde(default)]
    #[serde(rename = "notes")]
    pub remarks: Vec<String>,
    /// `replica set` or `sharded cluster`.
    #[serde(default)]
    pub kind: String,
    /// Whether it is backed up or stopped.
    pub state: DeploymentState,
    /// Seconds between scheduled snapshots.
    pub snapshot_interval_seconds: u64,
    /// Whether the balancer of a sharded cluster is stopped while a snapshot is taken.
    #[serde(default)]
    pub stop_balancer: bool,
    /// The keys of the stored data; `null` if it is not encrypted.
    #[serde(default)]
    pub encryption: Option<EncryptionView>,
    /// Why no agent has reached the source yet, with the remedy. `null` once an agent has, and during its first
    /// attempt.
    #[serde(default)]
    pub unreached: Option<String>,
    /// The state of the backup.
    #[serde(default)]
    pub backup: Option<Health>,
    /// Its replica sets.
    pub replica_sets: Vec<ReplicaSetStatus>,
    /// The collections that are backed up; missing if all are.
    #[serde(default, skip_serializing_if = "NamespaceFilter::is_empty")]
    pub filter: NamespaceFilter,
    /// What may be a mistake although the backup works, such as an include pattern that matches nothing; one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// In the answer that changes the filter: the collections that leave the backup, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<String>,
    /// Its followers that run or have failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<crate::follow::FollowerView>,
}

/// The state of a backup, with the reasons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Health {
    /// The state: that of the first entry of `troubles`, or `protected`.
    pub state: BackupState,
    /// Everything that keeps the backup from being protected, the worst first. Empty if it is protected.
    pub troubles: Vec<ProblemView>,
}

/// One thing that keeps a backup from being protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TroubleView"))]
pub struct ProblemView {
    /// The state that it causes.
    pub state: BackupState,
    /// The kind of alert that it causes, such as `agent_down`.
    pub kind: AlertKind,
    /// When it began, as RFC 3339; `null` if that is not known.
    pub since: Option<String>,
    /// Seconds since it began. This is measured, so it is right even if a clock was changed.
    pub lasts_seconds: Option<u64>,
    /// The reason and the remedy, for people.
    pub reason: String,
}

/// The keys of an encrypted deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EncryptionView {
    /// The id of the key that the stored data is encrypted with.
    pub data_key: DataKeyId,
    /// The name of the master key that the data key is encrypted with.
    pub master_key: MasterKeyId,
}

/// The keys of a deployment after its data key was encrypted again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Rewrapped {
    /// Whether the data key is now encrypted with another master key than before.
    pub changed: bool,
    /// If it is not: why the daemon may not know of a newer master key, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// The present keys.
    #[serde(flatten)]
    pub encryption: EncryptionView,
}

/// The backup of one replica set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaSetStatus {
    /// `DEPLOYMENT/REPLICA_SET`.
    pub name: ReplicaSetId,
    /// The part that it has in a sharded cluster, for people; `null` for a single replica set.
    #[serde(default)]
    pub role: Option<String>,
    /// The source's version of MongoDB; `null` until an agent has reported it.
    #[serde(default)]
    pub server_version: Option<String>,
    /// How far this release supports that version: `tested`, `known from its source` or `unknown`.
    #[serde(default)]
    pub version_support: Option<String>,
    /// The node of the cluster that does the work for this replica set.
    #[serde(default)]
    pub node: Option<u64>,
    /// Counts the initial syncs. Positions can be compared only within one incarnation.
    pub incarnation: Incarnation,
    /// How far the initial sync is; `complete` after it.
    pub phase: Phase,
    /// The newest oplog entry that is stored.
    pub tip: Option<Position>,
    /// The newest oplog entry that is applied to the current image of the data.
    pub applied: Option<Position>,
    /// How much older the newest stored entry is than the newest entry of the source, in seconds. It grows while no
    /// agent reaches the source.
    pub lag_seconds: Option<u64>,
    /// The newest range in which every point in time can be restored.
    pub restorable: Option<Range>,
    /// The newest complete snapshot.
    pub last_snapshot: Option<SnapshotView>,
    /// The progress of the scan during an initial sync.
    pub scan: Option<crate::agent::ScanProgress>,
    /// During an initial sync, a number that changes while the daemon works on the scanned data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_activity: Option<u64>,
    /// Why the backup cannot continue, with the remedy; `null` if it can.
    pub problem: Option<String>,
    /// The state of the backup; `null` if the node runs release 0.1.0.
    #[serde(default)]
    pub state: Option<BackupState>,
    /// Everything that keeps the backup from being protected, the worst first. Empty if it is protected.
    #[serde(default)]
    pub troubles: Vec<ProblemView>,
    /// The agent that reads the source.
    pub agent: Option<AgentView>,
    /// How far the clocks of the source and of the agent are ahead of the daemon's clock; `null` until an agent has reported.
    #[serde(default)]
    pub clocks: Option<ClocksView>,
    /// What the source's clock shows now, in milliseconds since 1970; missing until an agent has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_time_ms: Option<i64>,
    /// The newest applied entry in which a user has changed data; missing if none is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_write: Option<Position>,
    /// Fields of the last day's `collMod` entries that this release does not know, and ignores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_options: Vec<String>,
    /// The include patterns of the filter that match no collection here; missing while the collections are not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched_patterns: Option<Vec<String>>,
    /// The collections with accounts and settings that are left out, since the agent may not read them; missing until it has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<Vec<String>>,
    /// Why the store frees no space for its owner, although it takes backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_warning: Option<String>,
    /// Whether it is a shard that has left its cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// The space that the backup takes in the store; `null` if the node that does the work does not answer.
    #[serde(default)]
    pub storage: Option<StorageView>,
    /// The results of checks and replay checks.
    #[serde(default)]
    pub integrity: crate::integrity::IntegrityStatus,
}

/// How far other clocks are ahead of the clock of the daemon that does the work for the replica set. Negative values mean that
/// they are behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClocksView {
    /// How far the clock of the agent is ahead, in seconds.
    pub agent_ahead_seconds: i64,
    /// How far the clock of the source is ahead, in seconds; `null` until the source has answered.
    pub source_ahead_seconds: Option<i64>,
}

/// The space that a backup takes in the store, after compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StorageView {
    /// The size of the snapshots and of the current image of the data, in bytes.
    pub blocks_bytes: u64,
    /// The size of the stored oplog, in bytes.
    pub oplog_bytes: u64,
    /// How many bytes a day of changes adds, before anything expires; `null` during the first hour.
    pub new_bytes_per_day: Option<u64>,
}

/// An agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AgentView {
    /// The id of the agent.
    pub id: String,
    /// The host that it runs on.
    pub host: String,
    /// Its version.
    pub version: String,
    /// Seconds since its last request.
    pub seen_seconds_ago: u64,
}

/// A range of positions, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Range {
    /// The first position.
    pub from: Position,
    /// The last position.
    pub to: Position,
}

/// Query parameters for deleting a snapshot.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeleteSnapshotQuery {
    /// Whether the snapshot is deleted even if nothing can be restored without it.
    #[serde(default)]
    pub force: bool,
}

/// Query parameters for taking a snapshot.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TakeSnapshotQuery {
    /// Whether the request waits up to a minute for every confirmed write to be stored, and is rejected otherwise.
    #[serde(default)]
    pub current: bool,
}

/// Says that an answer about the present may lack writes that the source had confirmed before the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Behind {
    /// The age of its newest change, in seconds.
    pub seconds: u64,
    /// Why later changes are missing or not known, for people.
    pub reason: String,
}

impl std::fmt::Display for Behind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let age = headwater_model::readable::seconds(self.seconds);
        write!(
            f,
            "the backup's newest change is {age} old, and later writes may be missing: {}",
            self.reason
        )
    }
}

/// The collections that a snapshot lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingCollections {
    /// Their number. In a sharded cluster, a collection counts once for each shard that lacks it.
    pub count: u64,
    /// The names of the first ones.
    pub names: Vec<String>,
}

impl std::fmt::Display for MissingCollections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&headwater_model::readable::some_of(&self.names, self.count as usize))
    }
}

/// A snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotView {
    /// The id of the snapshot.
    pub id: SnapshotId,
    /// The replica set that it shows.
    pub replica_set: ReplicaSetId,
    /// The incarnation of the replica set that it belongs to.
    pub incarnation: Incarnation,
    /// The position that it shows; `null` until it is complete.
    pub at: Option<Position>,
    /// When it was completed, or requested if it is not complete, as RFC 3339.
    pub created: String,
    /// Whether it can be restored. It may still lack collections: see `missing`.
    pub complete: bool,
    /// What its filter keeps, for people; missing without a filter, and in snapshots from before release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The collections that its filter keeps, and that were not copied yet. With any, the snapshot is *incomplete*.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingCollections>,
    /// The size of its documents as BSON, in bytes.
    pub logical_bytes: u64,
    /// Bytes that were stored for this snapshot and are not shared with earlier ones.
    pub stored_bytes: u64,
    /// How many documents it has.
    pub documents: u64,
    /// How many collections it has.
    pub collections: u64,
    /// Why it was taken: `schedule`, `demand`, `sync` (after an initial sync) or `repair` (of a difference from the source).
    pub reason: String,
    /// The retention tiers that keep it: `base`, `daily`, `weekly`, `monthly`, `yearly`. Empty until it is complete.
    #[serde(default)]
    pub tiers: Vec<String>,
    /// When it expires, as RFC 3339; `null` if it never expires or is not complete.
    #[serde(default)]
    pub expires: Option<String>,
    /// Whether it is kept regardless of `expires`.
    #[serde(default)]
    pub keep: bool,
    /// Every reason that keeps it now, for people. Empty if it is about to be deleted.
    #[serde(default)]
    pub kept_because: Vec<String>,
    /// The same reasons in the same order, for programs. Empty from a daemon before 0.5.0.
    #[serde(default)]
    pub keep_reasons: Vec<KeepReason>,
    /// The damage that prevents a full restore, for people; `null` if none is known.
    #[serde(default)]
    pub damaged: Option<String>,
    /// For a snapshot of a sharded cluster: the replica sets that it shows at one cluster time. Otherwise empty.
    #[serde(default)]
    pub members: Vec<ReplicaSetId>,
    /// Whether it has only one member of a sharded cluster, such as after its initial sync. It cannot restore the cluster.
    #[serde(default)]
    pub is_of_member: bool,
    /// Why the data of its replica sets may not fit together, for people; `null` if it does.
    #[serde(default)]
    pub possibly_inconsistent: Option<String>,
    /// The position of a later repair: the backup differed from the source until then, possibly in this snapshot too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub differed_until: Option<Position>,
    /// What the snapshot waits for while it is being taken, for people.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// In the answer that requests it: why it may lack writes that were confirmed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Behind>,
}

impl SnapshotView {
    /// Whether it is complete and has no known damage.
    pub fn is_sound(&self) -> bool {
        self.complete && self.damaged.is_none()
    }

    /// Whether it is sound, and no other of `all` can replace it. The snapshot of one member cannot replace that of a cluster.
    pub fn is_last_sound(&self, all: &[SnapshotView]) -> bool {
        let mut others = all.iter().filter(|other| other.id != self.id && other.is_sound());
        self.is_sound() && !others.any(|other| self.is_of_member || !other.is_of_member)
    }

    /// Every reason that keeps it, with its text, from a daemon of any release.
    pub fn reasons_to_keep(&self) -> impl Iterator<Item = (KeepReason, &str)> {
        self.kept_because.iter().enumerate().map(|(index, text)| {
            let sent = self.keep_reasons.get(index).copied();
            (sent.unwrap_or_else(|| KeepReason::of_text(text)), text.as_str())
        })
    }
}

/// The points in time that can be restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Timeline {
    /// Ranges in which every oplog entry can be restored.
    pub ranges: Vec<TimelineRange>,
    /// The snapshots, the oldest first.
    pub snapshots: Vec<SnapshotView>,
    /// For a sharded cluster: ranges of cluster times at which all its replica sets can be restored together.
    #[serde(default)]
    pub whole_cluster: Vec<Range>,
}

/// A range in which every oplog entry of a replica set can be restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TimelineRange {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// The incarnation that the positions belong to.
    pub incarnation: Incarnation,
    /// The positions.
    pub range: Range,
    /// Whether some documents are lost at these positions. All others can be restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}

/// The state of the service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Status {
    /// The version of the node that answers.
    pub version: String,
    /// The state of every deployment.
    #[serde(default)]
    pub deployments: Vec<DeploymentStatus>,
    /// Every replica set.
    pub replica_sets: Vec<ReplicaSetStatus>,
    /// The open alerts as text, for people. Programs read `open_alerts`.
    #[cfg_attr(feature = "schema", schemars(extend("deprecated" = true)))]
    pub alerts: Vec<String>,
    /// The open alerts.
    #[serde(default)]
    pub open_alerts: Vec<crate::integrity::AlertView>,
    /// The stores whose object locks are extended; empty without the setting `store.extendLocks`.
    #[serde(default)]
    pub locks: Vec<crate::locks::LocksView>,
    /// The second copies; empty without the setting `store.copies`.
    #[serde(default)]
    pub copies: Vec<crate::copies::CopyView>,
    /// The first store, as the node that answers sees it; missing for a key that covers only some deployments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreView>,
}

/// The first store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StoreView {
    /// Its address, without credentials.
    pub uri: String,
    /// The address of the oplog's store, if that is another one.
    pub oplog_uri: Option<String>,
    /// Why it cannot be used, for people; empty if it works.
    pub problems: Vec<String>,
    /// The former master keys that a recovery still needs, since a rotation has not reached the store yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_master_keys: Vec<headwater_model::MasterKeyId>,
    /// What it rejects although backups go on, such as deletions.
    pub warning: Option<String>,
    /// What it records of the last recovery kit; missing while it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kit: Option<KitView>,
}

/// The last recovery kit that `headwater key export` has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KitView {
    /// When it was exported, RFC 3339; `null` if no export is recorded.
    pub exported: Option<String>,
    /// The master keys and stores that it lacks, for people.
    pub lacks: Vec<String>,
    /// What to do if backups are encrypted and no export is recorded, for people.
    pub remark: Option<String>,
}

/// How much oplog was stored in a span of time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OplogAmount {
    /// The first second of the span, since 1970.
    pub from: u32,
    /// The second after its last one.
    pub to: u32,
    /// The stored bytes of all replica sets.
    pub bytes: u64,
}

/// The state of the backup of a deployment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentStatus {
    /// The name of the deployment.
    pub name: DeploymentName,
    /// The state: that of the first entry of `troubles`, or `protected`.
    pub state: BackupState,
    /// Everything that keeps the backup from being protected, the worst first. Empty if it is protected.
    pub troubles: Vec<ProblemView>,
    /// The collections that are backed up; missing if all are.
    #[serde(default, skip_serializing_if = "NamespaceFilter::is_empty")]
    pub filter: NamespaceFilter,
    /// What may be a mistake although the backup works; one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Its followers that run or have failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<crate::follow::FollowerView>,
}

/// The nodes of the cluster, as seen by the node that answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterView {
    /// The id of the cluster.
    pub cluster: String,
    /// The number of the node that answers.
    pub node: u64,
    /// The number of the leader; `null` if none is known.
    pub leader: Option<u64>,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// The feature level that the cluster uses: 1 is that of release 0.1.0, 2 that of 0.2.0, and so on.
    #[serde(default = "first_level")]
    pub level: u32,
    /// An upgrade that is not complete; `null` if there is none.
    #[serde(default)]
    pub upgrade: Option<UpgradeView>,
    /// What daemons and agents lack for their work, although they run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unable: Vec<InabilityView>,
}

/// Something that a daemon or an agent has lacked for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InabilityView {
    /// The number of the node; `null` for an agent.
    pub node: Option<u64>,
    /// The node or the agent, for people.
    pub process: String,
    /// The deployment, if it concerns only one.
    pub deployment: Option<DeploymentName>,
    /// What it lacks, for people.
    pub need: String,
    /// For how long it has lacked that, in seconds.
    pub lasts_seconds: u64,
    /// The last error.
    pub reason: String,
}

pub(crate) fn first_level() -> u32 {
    1
}

/// An upgrade that is not complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpgradeView {
    /// The version that every node must run, or a later one.
    pub version: String,
    /// The numbers of the nodes that run an older version or do not answer.
    pub waits_for: Vec<u64>,
}

/// A node of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeView {
    /// The number of the node. Numbers are never used again.
    pub id: u64,
    /// The address at which the other nodes reach it.
    pub address: String,
    /// Whether it answers.
    pub answers: bool,
    /// Milliseconds since its last answer.
    pub silent_ms: u64,
    /// Whether it has a vote. A new node gets one when it has the whole control state.
    pub voter: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is drained: it gets no replica sets.
    pub draining: bool,
    /// Whether its process is about to end.
    pub leaving: bool,
    /// The replica sets that it does the work for.
    pub replica_sets: Vec<ReplicaSetId>,
    /// The version that it runs; `null` until it has answered.
    #[serde(default)]
    pub version: Option<String>,
}

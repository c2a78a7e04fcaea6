//! The requests and answers of the user's API for schedules, retention, holds and garbage collection.

use headwater_model::retention::{Retention, RetentionChange};
use headwater_model::{DeploymentName, ReplicaSetId};
use serde::{Deserialize, Serialize, Serializer};

use crate::admin::{At, Position, SnapshotView};

/// The snapshot schedule of a deployment, and how long its snapshots are kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleView {
    /// The name of the deployment.
    pub deployment: DeploymentName,
    /// Seconds between snapshots.
    pub interval_seconds: u64,
    /// The time of day that snapshots are aligned to, `HH:MM`.
    pub reference: String,
    /// The time zone of `reference`: an offset such as `+01:00`, or a name such as `Europe/Berlin`.
    pub zone: String,
    /// How long snapshots and oplog are kept.
    #[serde(flatten, serialize_with = "every_period")]
    pub retention: Retention,
    /// Whether the balancer of a sharded cluster is stopped while a snapshot is taken.
    #[serde(default)]
    pub stop_balancer: bool,
    /// When the next snapshots are due, as RFC 3339.
    pub next: Vec<String>,
    /// The snapshots, the oldest first.
    pub snapshots: Vec<SnapshotView>,
    /// Whether the answer shows the schedule after a proposed change. Nothing was changed then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The stored form leaves out a newer tier that is off, but an answer has them all.
fn every_period<S: Serializer>(retention: &Retention, serializer: S) -> Result<S::Ok, S::Error> {
    RetentionChange::from(*retention).serialize(serializer)
}

/// Changes to a schedule. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleChange {
    /// Seconds between snapshots, at least 60.
    #[serde(default)]
    pub interval_seconds: Option<u64>,
    /// The time of day that snapshots are aligned to, `HH:MM`.
    #[serde(default)]
    pub reference: Option<String>,
    /// The time zone of `reference`: `UTC`, `Z`, an offset such as `+01:00`, or a name of the IANA database such as
    /// `Europe/Berlin`.
    #[serde(default)]
    pub zone: Option<String>,
    /// How long snapshots and oplog are kept.
    #[serde(flatten)]
    pub retention: RetentionChange,
    /// Whether the balancer of a sharded cluster is stopped while a snapshot is taken.
    #[serde(default)]
    pub stop_balancer: Option<bool>,
}

/// Changes to a snapshot. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotChange {
    /// Whether it is kept regardless of its expiry.
    #[serde(default)]
    pub keep: Option<bool>,
    /// When it expires, in milliseconds since 1970.
    #[serde(default)]
    pub expires_ms: Option<i64>,
}

/// A garbage collection to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroomRequest {
    /// Whether it only reports what it would remove.
    #[serde(default)]
    pub dry_run: bool,
}

/// The garbage collection of one replica set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroomView {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Whether a garbage collection runs or why not, for people. Programs read `next`.
    #[cfg_attr(feature = "schema", schemars(extend("deprecated" = true)))]
    pub decision: String,
    /// What the next garbage collection depends on; `null` during the initial sync.
    #[serde(default)]
    pub next: Option<NextGroom>,
    /// When the garbage collection that is waiting was requested, in milliseconds since 1970; `null` if none is
    /// waiting.
    pub asked_ms: Option<i64>,
    /// `asked_ms` as RFC 3339.
    #[serde(default)]
    pub asked: Option<String>,
    /// How many packs (files of the store) are marked for deletion and not deleted yet.
    pub condemned: u64,
    /// The last garbage collection that ended.
    pub last: Option<GroomDone>,
}

/// What the next garbage collection of a replica set depends on. It begins by itself when `dead_bytes_max` reaches both
/// thresholds, or at `count_due`, to count the bytes in use again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NextGroom {
    /// Whether one is due now.
    pub due: bool,
    /// The size of all packs, in bytes.
    pub stored_bytes: u64,
    /// How many of the stored bytes can be unused, at most: those that were not in use at the last count, and those stored since.
    pub dead_bytes_max: u64,
    /// The least number of unused bytes that is worth a garbage collection.
    pub dead_bytes_threshold: u64,
    /// The least part of the stored bytes that must be unused, in percent.
    pub dead_percent_threshold: u64,
    /// When the bytes in use are counted again at the latest, as RFC 3339; `null` before the first count.
    pub count_due: Option<String>,
}

/// The result of a garbage collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroomDone {
    /// When it was requested, in milliseconds since 1970; `null` if it began by itself.
    pub asked_ms: Option<i64>,
    /// `asked_ms` as RFC 3339.
    #[serde(default)]
    pub asked: Option<String>,
    /// When it began, as RFC 3339.
    pub began: String,
    /// When it ended, as RFC 3339.
    pub ended: String,
    /// How long it took, in milliseconds.
    pub took_ms: i64,
    /// Why it began, for people.
    pub why: String,
    /// Whether it only reported what it would remove.
    pub dry_run: bool,
    /// How many packs there were before.
    pub packs: u64,
    /// Stored bytes that are in use.
    pub living_bytes: u64,
    /// The part of `living_bytes` that only window images use; `null` if it was not counted.
    #[serde(default)]
    pub window_image_bytes: Option<u64>,
    /// Stored bytes that are not in use.
    pub dead_bytes: u64,
    /// How many packs were removed; for a dry run, how many would be.
    pub packs_removed: u64,
    /// How many bytes were still in use in the removed packs, and were copied to new ones.
    pub copied_bytes: u64,
    /// The size of all packs before, in bytes.
    pub bytes_before: u64,
    /// The size of all packs afterwards, in bytes; for a dry run, the expected size.
    pub bytes_after: u64,
    /// Why it failed; `null` if it did not.
    pub error: Option<String>,
}

/// Query parameters for reading the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleQuery {
    /// A `ScheduleChange` as JSON. The answer then shows the schedule as it would be after this change, and nothing is changed.
    #[serde(default)]
    pub change: Option<String>,
}

/// The holds of a deployment, and the collections that it empties on purpose.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldsView {
    /// The name of the deployment.
    pub deployment: DeploymentName,
    /// The holds, the oldest first.
    pub holds: Vec<HoldView>,
    /// Patterns of the collections that are emptied on purpose, for example by a nightly purge. Data that disappears there causes
    /// neither an alert nor a hold.
    pub expected_purges: Vec<String>,
    /// In the answer that places a hold on the present: why it may lack writes that were confirmed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<crate::admin::Behind>,
}

/// A hold. Until a user releases it, it keeps the snapshots up to a point in time, and the oplog of the hours before it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldView {
    /// The number of the hold; each deployment counts its own.
    pub number: u64,
    /// The last position that it keeps.
    pub at: Position,
    /// The time of `at` by the clock of the source, as RFC 3339.
    pub time: String,
    /// Why it was placed, for programs: `user` if a user placed it; `loss` if much data disappeared at the source;
    /// `new_incarnation` if the source had lost the oplog that the backup needed; `changed_without_oplog` if the source was
    /// changed in a way that its oplog does not show.
    pub cause: String,
    /// Why it was placed, for people.
    pub reason: String,
    /// When it was placed, as RFC 3339.
    pub placed: String,
    /// How many hours back from `at` every point in time can still be restored.
    pub window_hours: u32,
    /// How many snapshots it keeps.
    pub snapshots: u64,
}

/// A hold to place.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldRequest {
    /// The last point in time to keep.
    pub at: At,
    /// Why it is placed, for people.
    #[serde(default)]
    pub reason: Option<String>,
}

/// The collections that a deployment empties on purpose.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExpectedPurges {
    /// Patterns of namespaces: `db.coll`, `db.*` or `*`. They replace the earlier ones.
    pub patterns: Vec<String>,
}

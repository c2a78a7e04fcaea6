//! The requests and answers of the user's API for checks, replay checks, damage and alerts.

use headwater_model::{AlertKind, BackupState, ReplicaSetId, SnapshotId};
use serde::{Deserialize, Serialize};

use crate::admin::{At, Position};
use crate::read_back::VerifiedRestoreView;

/// A check to start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckRequest {
    /// Whether all stored data is read and verified. Otherwise the check only verifies that everything is there.
    #[serde(default)]
    pub data: bool,
    /// Whether the backup is compared with its source, instead of checking what is stored. With `data` everything is
    /// compared, otherwise a part.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub source: bool,
    /// With `source`: whether differences are only reported, and not repaired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The only snapshot to check; without it everything is checked.
    #[serde(default)]
    pub snapshot: Option<SnapshotId>,
    /// The second copy to check instead of the first store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
    /// The replica set of the deployment; needed if it has more than one.
    #[serde(default)]
    pub replica_set: Option<String>,
}

/// Query parameters for reading checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckQuery {
    /// The replica set of the deployment; needed if it has more than one.
    #[serde(default)]
    pub replica_set: Option<String>,
}

/// A replay check to start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerificationRequest {
    /// The point in time; without it one is chosen at random.
    #[serde(default)]
    pub at: Option<At>,
    /// The replica set of the deployment; needed if it has more than one.
    #[serde(default)]
    pub replica_set: Option<String>,
}

/// The beginning of a replay check's error if there is nothing to compare, which says nothing about the data.
pub const ONLY_ONE_WAY: &str = "there are no two ways to that instant";

/// What a check does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// Verifies that everything is there.
    Structure,
    /// Reads and verifies all stored data.
    Data,
    /// Daily scrub: reads and verifies a part of the stored data.
    #[serde(rename = "share")]
    Scrub,
    /// Replay check: rebuilds one point in time in two ways and compares the documents.
    #[serde(rename = "proof")]
    RestoreVerification,
    /// Comparison with the source.
    Source,
}

impl CheckKind {
    /// The name of the kind in the API.
    pub fn text(self) -> &'static str {
        match self {
            CheckKind::Structure => "structure",
            CheckKind::Data => "data",
            CheckKind::Scrub => "share",
            CheckKind::RestoreVerification => "proof",
            CheckKind::Source => "source",
        }
    }
}

/// The state of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CheckState {
    /// It is waiting or running.
    Running,
    /// It is complete and found no damage.
    Sound,
    /// It is complete and found damage.
    Damaged,
    /// It could not be completed.
    Failed,
}

/// A check.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckView {
    /// The number of the check; each replica set counts its own.
    pub number: u64,
    /// The replica set that is checked.
    pub replica_set: ReplicaSetId,
    /// What the check does.
    pub kind: CheckKind,
    /// The only snapshot that is checked; `null` if everything is.
    pub snapshot: Option<SnapshotId>,
    /// The second copy that is checked; missing for the first store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
    /// Whether it runs or how it ended.
    pub state: CheckState,
    /// When it was requested, as RFC 3339.
    pub asked: String,
    /// When it ended, as RFC 3339.
    pub ended: Option<String>,
    /// How long it has run, in seconds.
    pub seconds: f64,
    /// How many images were checked: snapshots, and those for internal use.
    pub images: u64,
    /// How many inner nodes of the images' trees were read.
    pub nodes: u64,
    /// How many leaves the trees of the images refer to.
    pub leaves: u64,
    /// How many objects of the store were read in full.
    pub objects: u64,
    /// How many objects are to be read.
    pub objects_total: u64,
    /// How many bytes were read.
    pub bytes: u64,
    /// How many bytes are to be read.
    pub bytes_total: u64,
    /// How many oplog entries were verified.
    pub entries: u64,
    /// How many faults were found and not repaired.
    pub faults: u64,
    /// How many faults were found and repaired.
    #[serde(default)]
    #[serde(rename = "mended")]
    pub repaired: u64,
    /// The first faults, for people.
    pub findings: Vec<String>,
    /// The result of a replay check; `null` for other checks.
    #[serde(rename = "proof")]
    pub verification: Option<VerificationView>,
    /// How many documents were compared with the source; `null` for other checks.
    #[serde(default)]
    pub documents: Option<u64>,
    /// Why it failed.
    pub error: Option<String>,
}

/// The result of a replay check.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerificationView {
    /// The position that was rebuilt.
    pub at: Position,
    /// The two images that it was rebuilt from, for people. Programs read `bases`.
    #[cfg_attr(feature = "schema", schemars(extend("deprecated" = true)))]
    pub ways: String,
    /// The two images that it was rebuilt from; empty if not every daemon ran release 0.2.0 or newer at that time.
    #[serde(default)]
    pub bases: Vec<VerificationBase>,
    /// Whether both ways gave the same documents.
    pub agree: bool,
    /// How many documents were compared.
    pub documents: u64,
    /// The size of the compared documents as BSON, in bytes.
    pub bytes: u64,
}

/// An image that a replay check starts from. The oplog between the image and the verified position is applied to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerificationBase {
    /// The snapshot; `null` for an image for internal use.
    pub snapshot: Option<SnapshotId>,
    /// The position of the image.
    pub at: Position,
}

/// Known damage of one object in the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DamageView {
    /// The key of the object in the store.
    pub object: String,
    /// `blocks`, `pack index`, `image`, `oplog`, `proof` or `source`.
    pub kind: String,
    /// What is wrong, for people.
    pub detail: String,
    /// When it was found, as RFC 3339.
    pub found: String,
    /// How many blocks of data are lost.
    pub blocks: u64,
    /// Snapshots that cannot be restored in full.
    pub snapshots: Vec<SnapshotId>,
    /// Whether the current image of the data needs the object, too.
    pub head: bool,
    /// The documents that are lost, by collection and range of `_id`, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<String>,
}

/// The progress of the daily scrub. A cycle reads all stored data once, a part of it each day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScrubView {
    /// Days in which a cycle reads everything.
    pub cycle_days: u64,
    /// When this cycle began, as RFC 3339; `null` before the first one.
    pub began: Option<String>,
    /// Bytes that this cycle has read.
    pub bytes_read: u64,
    /// Bytes that are stored now.
    pub bytes_total: u64,
    /// Whether this cycle has read everything.
    pub complete: bool,
    /// When the next part is due, as RFC 3339; `null` if one is due now.
    pub next: Option<String>,
}

/// The checks of a replica set, and known damage.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckStatus {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Checks that run or have ended, the newest first.
    pub checks: Vec<CheckView>,
    /// The progress of the daily scrub, for people. Programs read `scrub`.
    #[cfg_attr(feature = "schema", schemars(extend("deprecated" = true)))]
    #[serde(rename = "share")]
    pub scrub_progress: String,
    /// The progress of the daily scrub, which reads and verifies all stored data part by part; `null` if it is switched off.
    #[serde(default)]
    pub scrub: Option<ScrubView>,
    /// When the next replay check is due, for people. Programs read `next_verification_due`.
    #[cfg_attr(feature = "schema", schemars(extend("deprecated" = true)))]
    #[serde(rename = "next_proof")]
    pub next_verification: String,
    /// When the next replay check is due, as RFC 3339; `null` if none begins by itself.
    #[serde(default)]
    #[serde(rename = "next_proof_due")]
    pub next_verification_due: Option<String>,
    /// The newest successful replay check.
    #[serde(rename = "last_proof")]
    pub last_verification: Option<CheckView>,
    /// The newest restore that has read its target back, whatever it found.
    #[serde(default)]
    pub last_verified_restore: Option<VerifiedRestoreView>,
    /// The last drill of its deployment.
    #[serde(default)]
    pub last_drill: Option<crate::drills::DrillView>,
    /// Known damage.
    pub damage: Vec<DamageView>,
}

/// The results of checks and replay checks of a replica set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IntegrityStatus {
    /// When the last check of everything that found no damage ended, as RFC 3339.
    pub last_sound_check: Option<String>,
    /// When the last successful replay check ended, as RFC 3339.
    #[serde(rename = "last_proof")]
    pub last_verification: Option<String>,
    /// Seconds since the last successful replay check.
    #[serde(rename = "last_proof_age_seconds")]
    pub last_verification_age_seconds: Option<u64>,
    /// Every document was compared with the source after this instant, as RFC 3339; `null` before the first time.
    #[serde(default)]
    pub compared_since: Option<String>,
    /// How long ago that was, in seconds; missing before the first complete comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared_age_seconds: Option<u64>,
    /// How many objects of the store are known to be damaged.
    pub damaged_objects: u64,
    /// Snapshots that cannot be restored in full.
    pub damaged_snapshots: Vec<SnapshotId>,
}

/// What happened to an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AlertEvent {
    /// It began.
    Begin,
    /// It is over.
    End,
}

/// An alert, as it is listed, and as the JSON webhook receives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertView {
    /// The id, which is the same whenever the same trouble occurs. Together with `begun` and `event` it identifies one
    /// notification.
    pub id: String,
    /// What happened last. In a notification: what it reports.
    pub event: AlertEvent,
    /// The id of the cluster.
    pub cluster: String,
    /// The kind of alert, such as `damage`.
    pub kind: AlertKind,
    /// The state of the backup that causes the alert; `null` if the alert is about something else.
    #[serde(default)]
    pub state: Option<BackupState>,
    /// Whether the trouble is too recent for a notification. The settings say how long it must last.
    #[serde(default)]
    pub pending: bool,
    /// The replica set, deployment or node that the alert is about.
    pub subject: String,
    /// The trouble and its remedy, for people.
    pub text: String,
    /// The text without the subject before it, for a display that shows the subject already. Empty from a daemon before 0.4.0.
    #[serde(default)]
    pub reason: String,
    /// When it began, as RFC 3339.
    pub begun: String,
    /// When it ended, as RFC 3339; `null` while it lasts.
    pub ended: Option<String>,
    /// The comment of the user who acknowledged it; `null` if none has.
    pub acknowledged: Option<String>,
    /// The channels that have not accepted the notification of its begin or its end, each with the reason, for people. The
    /// service keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "untold")]
    pub undelivered: Option<String>,
}

/// Acknowledges an alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Acknowledge {
    /// The id of the alert.
    pub id: String,
    /// A comment for others, such as the person in charge or what is being done.
    pub comment: String,
}

/// The result of a test notification to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChannelTest {
    /// The channel, such as `slack`.
    pub channel: String,
    /// Why the channel did not accept the notification, with the remedy; `null` if it did.
    pub error: Option<String>,
}

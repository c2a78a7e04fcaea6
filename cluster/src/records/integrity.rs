//! Integrity: requested checks and their results, the daily scrub, and known damage.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Incarnation, Optime, SnapshotId, Ts};
use serde::{Deserialize, Serialize};

use super::replica_sets::ImageRef;
use super::restores::VerifiedRestore;

/// The entry for the damaged objects beyond the limit of single entries, and the prefix of those for further incarnations. It records for
/// all of them together what they affect. The next full check that finds fewer clears it.
pub(crate) const MORE_OBJECTS: &str = "more objects";

/// The integrity of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Integrity {
    /// The highest number ever given to a check of this replica set.
    pub last_check: u64,
    /// Checks by number: those that wait or run, and the last that ended.
    pub checks: BTreeMap<u64, Check>,
    /// The present scrub cycle.
    #[serde(rename = "pass")]
    pub scrub_cycle: Option<ScrubCycle>,
    /// Damage, by the key of the damaged object.
    pub damage: BTreeMap<String, Damage>,
    /// Repairs, oldest first. From level 2 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repairs: Vec<Repair>,
    /// The newest restore that has read its target back. From level 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_restore: Option<VerifiedRestore>,
}

/// A position at which the head was changed to what the source has. No oplog entry has that change, so an earlier image
/// gives no point in time from this position on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The first position that has the repair.
    pub at: Optime,
    /// One of the differences, for users.
    pub example: String,
}

/// The image of a head that was just repaired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairedImage {
    /// The id that it gets as a snapshot.
    pub snapshot: SnapshotId,
    /// The image.
    pub image: ImageRef,
    /// Bytes newly stored for it.
    pub stored_bytes: u64,
    /// When it was written, milliseconds since 1970.
    pub completed_ms: i64,
    /// One of the differences, for users.
    pub example: String,
    /// Whether it only adds collections that entered the backup. Earlier images show that they lack those, so they were not
    /// wrong, and their oplog can be replayed across this one. Since level 3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

/// The kind of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckKind {
    /// Everything to which an image refers exists.
    Structure,
    /// The same, and every byte of every block and of the oplog is read.
    Data,
    /// The daily scrub: the same for one part of the store.
    #[serde(rename = "Share")]
    Scrub,
    /// Replay check: one point in time is made in two ways that must agree; `None` for a random point in time.
    #[serde(rename = "Proof")]
    RestoreVerification(Option<Ts>),
    /// Comparison with the source. From level 2 on.
    Source {
        /// Whether everything is compared, and not only the next part.
        full: bool,
        /// Whether differences are only reported, and not repaired.
        dry_run: bool,
    },
    /// A check of a second copy, which the leader carries out. From level 4 on.
    Copy {
        /// The name of the copy.
        name: String,
        /// Whether every byte is read.
        full: bool,
    },
}

impl CheckKind {
    /// The copy that is checked.
    pub fn copy(&self) -> Option<&str> {
        match self {
            CheckKind::Copy { name, .. } => Some(name),
            _ => None,
        }
    }
}

/// A requested check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// Chosen by the submitter, so that a repeated request is the same check.
    pub token: u64,
    /// What it looks at.
    pub kind: CheckKind,
    /// Only this snapshot.
    pub snapshot: Option<SnapshotId>,
    /// When it was asked for, milliseconds since 1970.
    pub asked_ms: i64,
    /// Its progress.
    pub standing: CheckProgress,
}

/// Whether a check runs or has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckState {
    /// Waiting or running.
    #[default]
    Running,
    /// It checked everything; [`CheckProgress::findings`] has what it found.
    Finished,
    /// It could not check everything.
    Failed,
}

/// The progress of a check, as the owner of the replica set reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckProgress {
    /// Running or ended.
    pub state: CheckState,
    /// Where to continue after a crash, for the node that carries the check out.
    pub cursor_json: String,
    /// What was looked at.
    pub counts: Counts,
    /// Faults that were found and not repaired.
    pub faults: u64,
    /// Faults that were found and repaired.
    #[serde(rename = "mended")]
    pub repaired: u64,
    /// The first findings, as text.
    pub findings: Vec<String>,
    /// The result of a replay check.
    #[serde(rename = "proof")]
    pub verification: Option<VerificationResult>,
    /// How far a comparison with the source is; `None` for other checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    /// Why it failed.
    pub error: Option<String>,
    /// When it ended, milliseconds since 1970.
    pub ended_ms: Option<i64>,
    /// How long it has worked, in milliseconds.
    pub took_ms: u64,
}

/// How far the comparisons with the source are. Each continues where the last one ended, until everything was compared:
/// that is one cycle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// When this cycle began, milliseconds since 1970.
    pub begun_ms: i64,
    /// Collections with a smaller UUID were compared; `None` at the begin of a cycle.
    pub collection: Option<CollectionUuid>,
    /// `{_id: …}` of the next document to compare, as hexadecimal BSON; `None` at the begin of the collection.
    pub from: Option<String>,
    /// Documents that this check has compared.
    pub documents: u64,
    /// Whether this check has compared the definitions.
    pub has_definitions: bool,
    /// Bytes that this check has copied again.
    pub copied_bytes: u64,
    /// Whether this cycle has left a difference unrepaired.
    pub has_differences: bool,
    /// Whether this cycle has left documents out.
    pub has_gaps: bool,
    /// When the last complete cycle began. Everything was compared since.
    pub complete_ms: Option<i64>,
}

/// What a check has looked at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Images walked.
    pub images: u64,
    /// Blocks above the leaves that were read.
    pub nodes: u64,
    /// Leaves to which images refer; each is known, and its pack exists.
    pub leaves: u64,
    /// Objects read whole: packs, slices and segments of the oplog.
    pub objects: u64,
    /// Objects to read in all.
    pub objects_total: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Bytes to read in all.
    pub bytes_total: u64,
    /// Oplog entries read.
    pub entries: u64,
}

/// An image from which a replay check made its point in time, with the oplog after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationBase {
    /// The snapshot; `None` for an image for internal use.
    pub snapshot: Option<SnapshotId>,
    /// The position of the image.
    pub at: Ts,
}

/// The result of a replay check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationResult {
    /// The point in time.
    pub at: Ts,
    /// The two ways in which the point in time was made, as text.
    pub ways: String,
    /// The images with which these ways began; empty below level 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bases: Vec<VerificationBase>,
    /// Whether both ways gave the same data.
    pub agree: bool,
    /// Documents compared.
    pub documents: u64,
    /// Bytes of BSON compared.
    pub bytes: u64,
}

/// A scrub cycle, which reads the whole store in daily parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubCycle {
    /// When it began, milliseconds since 1970.
    pub begun_ms: i64,
    /// The last pack that was read, by name; empty before the first.
    pub after: String,
    /// Bytes of packs read.
    pub bytes: u64,
    /// Whether every pack was read.
    pub whole: bool,
    /// The position up to which the oplog was read.
    pub oplog: Option<(Incarnation, Optime)>,
    /// When the last daily scrub ran, milliseconds since 1970.
    #[serde(rename = "share_ms")]
    pub last_scrub_ms: Option<i64>,
}

/// The kind of a damaged object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageKind {
    /// Blocks within a pack, or the pack as a whole.
    Blocks,
    /// The index of a pack.
    PackIndex,
    /// The manifest of an image.
    Image,
    /// A slice, a segment or the manifest of the oplog.
    Oplog,
    /// The two ways of a replay check gave different data.
    #[serde(rename = "Proof")]
    RestoreVerification,
    /// The source has other data than the backup. From level 2 on.
    Source,
}

impl DamageKind {
    /// Whether such damage is the loss of blocks. What is left can be trusted, since each block is verified when it is read.
    pub fn is_of_blocks(self) -> bool {
        matches!(self, DamageKind::Blocks | DamageKind::PackIndex)
    }
}

/// A stored object that is damaged and could not be repaired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The kind of the object.
    pub kind: DamageKind,
    /// What is wrong, as text.
    pub detail: String,
    /// When it was found, milliseconds since 1970.
    pub found_ms: i64,
    /// Blocks lost.
    pub blocks: u64,
    /// Snapshots that cannot be restored completely.
    pub snapshots: BTreeSet<SnapshotId>,
    /// Whether the recovery image needs it too, and with it everything that is taken from the head.
    pub head: bool,
    /// The oplog entries that cannot be read: after the first position, up to the second.
    pub oplog: Option<(Incarnation, Optime, Optime)>,
    /// The documents that are lost, by collection and range of `_id`, as text. From level 3 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<String>,
    /// The names of the images that have lost their catalog, so that nothing of them can be read. From level 3 on.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreadable: BTreeSet<String>,
}

impl Check {
    /// Whether it waits or runs.
    pub fn is_running(&self) -> bool {
        self.standing.state == CheckState::Running
    }
}

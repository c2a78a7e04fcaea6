//! Second copies, as users see them.

use headwater_model::{MasterKeyId, ReplicaSetId, SnapshotId};
use serde::{Deserialize, Serialize};

use crate::admin::Position;

/// A second copy of all backups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyView {
    /// Its name in the setting `store.copies`.
    pub name: String,
    /// The URI of its store, without secrets.
    pub store: String,
    /// Why that store cannot be used.
    pub problem: Option<String>,
    /// Why that store frees no space, although it takes backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The master keys that a recovery from it needs.
    pub master_keys: Vec<MasterKeyId>,
    /// What it had of each replica set when it last answered.
    pub replica_sets: Vec<CopiedSet>,
}

/// What a copy has of a replica set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopiedSet {
    /// The replica set.
    pub name: ReplicaSetId,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// The newest one.
    pub last_snapshot: Option<SnapshotId>,
    /// The point in time of the oldest one.
    #[serde(default)]
    pub restorable_from: Option<Position>,
    /// Snapshots that are kept, held or dated in the first store, and that the copy will never get; at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking: Vec<SnapshotId>,
    /// The newest point in time that can be restored from the copy; `null` before the first snapshot.
    pub restorable_to: Option<Position>,
    /// Why the copy is behind, or what is damaged in it.
    pub problem: Option<String>,
}

/// Continues with a store whose history differs from that of the control state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReclaimRequest {
    /// The name of a second copy; the first store by default.
    pub copy: Option<String>,
    /// Whether a copy is taken although another cluster still writes to it.
    #[serde(default)]
    pub force: bool,
}

/// The result of a [`ReclaimRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Reclaimed {
    /// Whether the histories differed. Otherwise nothing was changed.
    pub changed: bool,
}

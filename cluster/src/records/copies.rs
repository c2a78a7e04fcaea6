//! How far each second copy reaches. What a copy contains is in its own catalog.

use headwater_model::erasure::Sweep;
use headwater_model::{Incarnation, MasterKeyId, Optime, ReplicaSetId, SnapshotId, Ts};
use serde::{Deserialize, Serialize};

use super::snapshots::Snapshot;
use crate::persistent_map::PersistentMap;

/// One entry of the setting `store.copies`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCopy {
    /// Its URI without secrets.
    pub store: String,
    /// Seconds between two transfers of oplog.
    pub interval_s: u64,
    /// When it was added, milliseconds since 1970.
    pub added_ms: i64,
    /// Since when, and why, the store cannot be used.
    pub problem: Option<(i64, String)>,
    /// Its replica sets, each within the directory of its deployment.
    pub sets: PersistentMap<ReplicaSetId, Reach>,
}

/// The order in which the snapshots of a replica set are copied.
pub type Rank = (Incarnation, Optime, SnapshotId);

/// The rank of a snapshot; `None` until it is complete.
pub fn rank(id: &SnapshotId, snapshot: &Snapshot) -> Option<Rank> {
    let image = snapshot.image.as_ref()?;
    Some((image.incarnation, image.at, id.clone()))
}

/// What a copy has of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// The number of its snapshots.
    pub snapshots: u64,
    /// The newest one.
    pub newest: Option<Rank>,
    /// The end of its oplog.
    pub oplog: Option<(Incarnation, Optime)>,
    /// The newest point in time that can be restored.
    pub restorable_to: Option<Ts>,
    /// The copy can restore everything that the first store could at this time, in milliseconds since 1970.
    pub current_ms: Option<i64>,
    /// The expiry time at which its retention was last applied.
    pub aged_ms: Option<i64>,
    /// The master key that wraps its data key in the copy.
    pub master_key: Option<MasterKeyId>,
    /// When it was last scrubbed and groomed.
    pub maintained_ms: Option<i64>,
    /// The damage that was found then, and that the first store could not heal.
    pub damage: Option<String>,
    /// Since when, and why, some work fails.
    pub problem: Option<(i64, String)>,
    /// The point in time of its oldest snapshot. Since level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_from: Option<Ts>,
    /// The first few snapshots that the copy will never get, though a user has kept, held or given them an expiry. Since level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking: Vec<SnapshotId>,
    /// Why the copy frees no space, if it has lately rejected a deletion. Since level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<String>,
    /// When all dead blocks were last removed. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sweep: Option<Sweep>,
    /// Whether the copy was reclaimed after its last maintenance. A write that was under way when it was set back may refer to
    /// objects that are gone. Since level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
}

impl Reach {
    /// Whether it offers backups that no maintenance has checked since the copy was reclaimed.
    pub fn awaits_check(&self) -> bool {
        self.is_unchecked && self.snapshots > 0
    }
}

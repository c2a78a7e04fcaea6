//! The replicated state.
//!
//! Every node holds the same one after the same commands. Maps are ordered, so that equal states have equal bytes.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{
    DeploymentName, Epoch, Feature, Incarnation, KeyName, MasterKeyId, Optime, ReplicaSetId, SnapshotId,
};
use serde::{Deserialize, Serialize};

use crate::codec::format_1::shapes;
use crate::codec::{Shape, Stored};
use crate::persistent_map::PersistentMap;
use crate::records::alerts::Alert;
use crate::records::audit::{AuditBuffer, AuditEntry};
use crate::records::checkpoints::Checkpoints;
use crate::records::copies::StoreCopy;
use crate::records::deployments::Deployment;
use crate::records::grooms::Grooming;
use crate::records::history::History;
use crate::records::holds::Holds;
use crate::records::integrity::Integrity;
use crate::records::keys::{Key, KeyFile, RevokedKey};
use crate::records::leases::Lease;
use crate::records::levels::Level;
use crate::records::locks::StoreLocks;
use crate::records::nodes::{NodeId, NodeRecord};
use crate::records::replica_sets::ReplicaSet;
use crate::records::restores::Restore;
use crate::records::snapshots::Snapshot;
use crate::records::trash::{Deletions, TrashEntry};

/// Everything on which the daemons of a cluster agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The feature level, which every node supports; see [`crate::levels`]. Level 1 is not written, since 0.1.0 has no
    /// such field.
    #[serde(default, skip_serializing_if = "Level::is_first")]
    pub level: Level,
    /// Deployments by name.
    pub deployments: PersistentMap<DeploymentName, Deployment>,
    /// The replica sets of all deployments.
    pub replica_sets: PersistentMap<ReplicaSetId, ReplicaSet>,
    /// Snapshots, complete or requested.
    pub snapshots: PersistentMap<(ReplicaSetId, SnapshotId), Snapshot>,
    /// Restores by number, running or ended.
    pub restores: BTreeMap<u64, Restore>,
    /// API keys by id.
    pub keys: BTreeMap<String, Key>,
    /// The last incarnation of replica sets that were removed. A set that is added again continues from there, so that
    /// no data left in a store is taken for part of its new incarnation.
    pub retired: BTreeMap<ReplicaSetId, Incarnation>,
    /// The highest epoch ever given. All replica sets share this counter, so that no epoch is given twice.
    pub last_epoch: Epoch,
    /// The highest number ever given to a restore.
    pub last_restore: u64,
    /// The cluster's id; empty until the cluster is begun.
    pub cluster: String,
    /// Its nodes.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The highest number ever given to a node.
    pub last_node: u64,
    /// Which agent streams which deployment.
    pub leases: PersistentMap<DeploymentName, Lease>,
    /// The highest number ever given to a lease.
    pub last_lease: u64,
    /// Per incarnation whose oplog was trimmed: entries up to this position have expired, whether or not they are
    /// deleted yet.
    #[serde(rename = "oplog_floors")]
    pub oplog_starts: PersistentMap<(ReplicaSetId, Incarnation), Optime>,
    /// Per incarnation whose oplog was trimmed between what a hold keeps and what the point-in-time window needs:
    /// entries after the first position and up to the second have expired, whether or not they are deleted yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub oplog_gaps: BTreeMap<(ReplicaSetId, Incarnation), BTreeMap<Optime, Optime>>,
    /// The state of grooms; a replica set that was never groomed has no entry.
    pub grooms: PersistentMap<ReplicaSetId, Grooming>,
    /// Checks of stored data, and the damage that they found.
    pub integrity: PersistentMap<ReplicaSetId, Integrity>,
    /// Alerts by id, open or ended.
    pub alerts: PersistentMap<String, Alert>,
    /// The audit log: the newest [`headwater_model::limits::AUDIT_KEPT`] entries and the newest reads, by number.
    pub audit: PersistentMap<u64, AuditEntry>,
    /// The highest number ever given to an audit entry.
    pub last_audit: u64,
    /// How often the store of this cluster was recovered from a total loss.
    pub recoveries: u64,
    /// Checkpoints of sharded clusters.
    pub checkpoints: BTreeMap<DeploymentName, Checkpoints>,
    /// What retention keeps until a user releases it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub holds: BTreeMap<DeploymentName, Holds>,
    /// The deletions that wait, by id.
    #[serde(default, skip_serializing_if = "PersistentMap::is_empty")]
    pub trash: PersistentMap<u64, TrashEntry>,
    /// How long they wait.
    #[serde(default, skip_serializing_if = "Deletions::is_unused")]
    pub deletions: Deletions,
    /// The stores whose object locks are extended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<StoreLocks>,
    /// The second copies, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, StoreCopy>,
    /// What was written into each store, by which it is recognised. Since level 4.
    #[serde(default, skip_serializing_if = "History::is_unused")]
    pub history: History,
    /// The time by which backups expire, in milliseconds since 1970; see [`crate::expiry_time`]. Since level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_time_ms: Option<i64>,
    /// The key files of each node, by the name of their keys. Since level 5.
    #[serde(default, skip_serializing_if = "PersistentMap::is_empty")]
    pub key_files: PersistentMap<(NodeId, KeyName), KeyFile>,
    /// The keys that were replaced or revoked, by hash. Since level 5.
    #[serde(default, skip_serializing_if = "PersistentMap::is_empty")]
    pub revoked_keys: PersistentMap<String, RevokedKey>,
    /// The former master keys that the store may still need, by the directory of a deployment whose rotation has not reached the
    /// store yet. Since level 6.
    #[serde(default, skip_serializing_if = "PersistentMap::is_empty")]
    pub pending_rotations: PersistentMap<DeploymentName, BTreeSet<MasterKeyId>>,
    /// The audit entries that the store lacks. Since level 6.
    #[serde(default, skip_serializing_if = "AuditBuffer::is_unused")]
    pub audit_buffer: AuditBuffer,
    /// Whether a recovery is under way, which rebuilds this state from the catalog in the store.
    pub recovering: bool,
}

impl State {
    /// Whether every daemon of the cluster has a feature, so that it may be used.
    pub fn has(&self, feature: Feature) -> bool {
        self.level.has(feature)
    }
}

impl Stored for State {
    const WHAT: &'static str = "control state";
    const SHAPE: &'static Shape = &shapes::STATE;
}

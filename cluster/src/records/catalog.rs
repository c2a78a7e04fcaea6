//! The pieces of a catalog; see [`crate::catalog::Catalog`].

use std::collections::BTreeSet;

use headwater_model::{DeploymentName, Epoch, Incarnation, Optime, ReplicaSetId, SnapshotId};
use serde::{Deserialize, Serialize};

use super::deployments::Deployment;
use super::holds::Hold;
use super::integrity::{Damage, Repair};
use super::replica_sets::ReplicaSet;
use super::snapshots::Snapshot;

/// A piece of a catalog. The command [`crate::Command::Recover`] adds it to a new cluster. It is stored as JSON: the
/// name of a field never changes its meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CatalogEntry {
    /// The first piece: the numbers from which the new cluster continues. Refused if the cluster protects anything
    /// already.
    Begin {
        /// How often this store was recovered, including this time.
        recoveries: u64,
        /// No epoch up to this one is given again.
        last_epoch: Epoch,
        /// No restore gets a number up to this one.
        last_restore: u64,
    },
    /// A deployment.
    Deployment {
        /// Its name.
        name: DeploymentName,
        /// Its connection string without secrets, whether it is streamed, its schedule.
        deployment: Deployment,
    },
    /// A replica set. It gets a new owner and a new epoch.
    ReplicaSet {
        /// The replica set.
        set: ReplicaSetId,
        /// The record of its backup.
        record: ReplicaSet,
    },
    /// A snapshot.
    Snapshot {
        /// The replica set.
        set: ReplicaSetId,
        /// Its id.
        id: SnapshotId,
        /// The snapshot.
        snapshot: Snapshot,
    },
    /// A replica set that was removed.
    Retired {
        /// The replica set.
        set: ReplicaSetId,
        /// Its last incarnation.
        incarnation: Incarnation,
    },
    /// Oplog that has expired.
    #[serde(rename = "oplog_floor")]
    OplogStart {
        /// The replica set.
        set: ReplicaSetId,
        /// The incarnation.
        incarnation: Incarnation,
        /// The last position that has expired.
        at: Optime,
    },
    /// Condemned packs, on which no owner may rely.
    Condemned {
        /// The replica set.
        set: ReplicaSetId,
        /// Their keys.
        packs: Vec<String>,
    },
    /// Known damage.
    Damage {
        /// The replica set.
        set: ReplicaSetId,
        /// The key of the damaged object.
        object: String,
        /// The damage.
        damage: Damage,
    },
    /// The last piece: the recovery is complete.
    End,
    /// A hold.
    Hold {
        /// The deployment.
        name: DeploymentName,
        /// Its number.
        number: u64,
        /// The hold.
        hold: Hold,
    },
    /// The collections that a deployment empties on purpose.
    Purges {
        /// The deployment.
        name: DeploymentName,
        /// Patterns of the collections.
        patterns: BTreeSet<String>,
    },
    /// Oplog that was removed although earlier oplog is still there.
    OplogGap {
        /// The replica set.
        set: ReplicaSetId,
        /// The incarnation.
        incarnation: Incarnation,
        /// Entries after this one are gone…
        after: Optime,
        /// …up to and including this one.
        until: Optime,
    },
    /// A repair, across which no oplog may be replayed.
    Repair {
        /// The replica set.
        set: ReplicaSetId,
        /// The repair.
        repair: Repair,
    },
}

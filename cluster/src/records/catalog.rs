//! The pieces of a catalog; see [`crate::catalog::Catalog`].

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::retention::Floor;
use headwater_model::{DeploymentName, Epoch, Incarnation, Optime, ReplicaSetId, SnapshotId};
use serde::{Deserialize, Serialize};

use super::deployments::Deployment;
use super::holds::Hold;
use super::integrity::{Damage, Repair};
use super::keys::RevokedKey;
use super::replica_sets::ReplicaSet;
use super::snapshots::Snapshot;
use super::trash::{Remains, TrashEntry};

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
    /// The name of a deployment that is not that of its directory.
    Named {
        /// The directory, by which all other pieces name the deployment.
        directory: DeploymentName,
        /// The name that users know.
        name: DeploymentName,
    },
    /// An entry of the trash. So that each piece fits into a command, a deployment's own pieces stand beside its entry, and
    /// a snapshot has one piece for each member.
    Trash {
        /// Its id.
        id: u64,
        /// The entry.
        entry: TrashEntry,
    },
    /// How long deletions wait.
    Deletions {
        /// The delay in seconds.
        delay_s: Option<u64>,
        /// The highest id ever given to an entry of the trash.
        last_id: u64,
        /// The floor. Since level 6.
        #[serde(default, skip_serializing_if = "Floor::is_empty")]
        floor: Floor,
    },
    /// A purged deployment whose objects are still to be deleted.
    Erasing {
        /// Its directory.
        directory: DeploymentName,
        /// What to delete.
        remains: Remains,
    },
    /// API keys that no file may bring back. Since level 5.
    RevokedKeys {
        /// The keys, by hash.
        keys: BTreeMap<String, RevokedKey>,
    },
}

impl CatalogEntry {
    /// The deployment with whose data key the piece is sealed. `None` for pieces that are read without a key.
    pub fn deployment(&self) -> Option<&DeploymentName> {
        match self {
            Self::Begin { .. }
            | Self::End
            | Self::Named { .. }
            | Self::Deletions { .. }
            | Self::Erasing { .. }
            | Self::RevokedKeys { .. } => None,
            Self::Deployment { name, .. } | Self::Hold { name, .. } | Self::Purges { name, .. } => Some(name),
            Self::Trash { entry, .. } => Some(&entry.directory),
            Self::ReplicaSet { set, .. }
            | Self::Snapshot { set, .. }
            | Self::Retired { set, .. }
            | Self::OplogStart { set, .. }
            | Self::OplogGap { set, .. }
            | Self::Condemned { set, .. }
            | Self::Repair { set, .. }
            | Self::Damage { set, .. } => Some(set.deployment()),
        }
    }

    /// The same piece of a deployment that has another name, and the same directory.
    pub(crate) fn renamed(mut self, to: &DeploymentName) -> CatalogEntry {
        match &mut self {
            Self::Deployment { name, deployment } => {
                let former = std::mem::replace(name, to.clone());
                let directory = deployment.directory.take().unwrap_or(former);
                deployment.directory = (directory != *to).then_some(directory);
            }
            Self::Hold { name, .. } | Self::Purges { name, .. } => name.clone_from(to),
            Self::ReplicaSet { set, .. }
            | Self::Snapshot { set, .. }
            | Self::OplogStart { set, .. }
            | Self::OplogGap { set, .. }
            | Self::Condemned { set, .. }
            | Self::Repair { set, .. }
            | Self::Damage { set, .. } => *set = set.within(to),
            Self::Begin { .. }
            | Self::End
            | Self::Retired { .. }
            | Self::Named { .. }
            | Self::Trash { .. }
            | Self::Deletions { .. }
            | Self::Erasing { .. }
            | Self::RevokedKeys { .. } => {}
        }
        self
    }
}

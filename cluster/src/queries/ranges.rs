//! The entries of one deployment or replica set. Tasks of every replica set ask for them all the time, so they are found
//! without a look at those of the others.

use headwater_model::{DeploymentName, ReplicaSetId, SnapshotId};

use crate::records::snapshots::Snapshot;
use crate::state::State;

type SnapshotEntry<'a> = (&'a (ReplicaSetId, SnapshotId), &'a Snapshot);

impl State {
    /// The replica sets of a deployment.
    pub fn sets_of<'a>(&'a self, name: &DeploymentName) -> impl Iterator<Item = &'a ReplicaSetId> + use<'a> {
        self.replica_sets.range(ReplicaSetId::all_of(name)).map(|(set, _)| set)
    }

    /// The snapshots of a replica set, complete or requested.
    pub fn snapshots_of<'a>(&'a self, set: &ReplicaSetId) -> impl Iterator<Item = SnapshotEntry<'a>> + use<'a> {
        let (first, last) = SnapshotId::all().into_inner();
        self.snapshots.range((set.clone(), first)..=(set.clone(), last))
    }

    /// The snapshots of all replica sets of a deployment.
    pub fn snapshots_of_deployment<'a>(
        &'a self,
        name: &DeploymentName,
    ) -> impl Iterator<Item = SnapshotEntry<'a>> + use<'a> {
        let (first_set, last_set) = ReplicaSetId::all_of(name).into_inner();
        let (first, last) = SnapshotId::all().into_inner();
        self.snapshots.range((first_set, first)..=(last_set, last))
    }
}

//! The holds that are active.

use headwater_model::{DeploymentName, ReplicaSetId, SnapshotId};

use super::checkpoints::sharded_members;
use crate::records::holds::{Hold, HoldCause};
use crate::state::State;

/// The active holds of a deployment.
pub fn active<'a>(state: &'a State, name: &DeploymentName) -> impl Iterator<Item = (u64, &'a Hold)> + use<'a> {
    let holds = state.holds.get(name).into_iter().flat_map(|holds| &holds.all);
    holds
        .filter(|(_, hold)| hold.is_active())
        .map(|(number, hold)| (*number, hold))
}

/// The active holds that Headwater has placed by itself. Each stands for a loss at the source that nobody has accepted yet.
pub fn losses<'a>(state: &'a State, name: &DeploymentName) -> impl Iterator<Item = (u64, &'a Hold)> + use<'a> {
    active(state, name).filter(|(_, hold)| hold.cause != HoldCause::User)
}

/// Fails with a text for users if a hold keeps the snapshot, or that of another member of its checkpoint.
pub fn check_not_held(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> Result<(), String> {
    let name = set.deployment();
    let members = sharded_members(state, set, id);
    let snapshots = || members.iter().filter_map(|key| state.snapshots.get(key));
    let keeps_any = |hold: &Hold| snapshots().any(|snapshot| hold.keeps(snapshot));

    match active(state, name).find(|(_, hold)| keeps_any(hold)) {
        None => Ok(()),
        Some((number, _)) => Err(format!(
            "hold {number} keeps snapshot {id} of {name}: it can be deleted after `headwater hold release {name} {number}`"
        )),
    }
}

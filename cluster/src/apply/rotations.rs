//! Remembers each rotation of a master key until the store has the new wrapping of the data key.

use headwater_model::{DeploymentName, Feature, MasterKeyId};

use crate::queries::data_keys;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

/// Notes the master key that has wrapped the data key of a directory until now.
pub(super) fn begin(state: &mut State, directory: &DeploymentName, former: Option<MasterKeyId>) {
    if let Some(former) = former
        && state.has(Feature::PendingRotations)
    {
        state.pending_rotations.get_or_default(directory).insert(former);
    }
}

/// Ends a rotation, unless another one has followed the revision that was stored.
pub(super) fn finish(state: &mut State, directory: &DeploymentName, revision: u64) -> Answer {
    if data_keys::of_directory(state, directory).is_some_and(|key| key.revision != revision) {
        let message = format!("the data key of {directory} was rotated concurrently; try again");
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    state.pending_rotations.remove(directory);
    Ok(Response::Done)
}

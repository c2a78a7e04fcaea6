//! The data keys of the deployments, also of those in the trash.

use headwater_model::{DeploymentName, WrappedKey};

use crate::state::State;

/// Each data key with the directory of its deployment.
pub fn all(state: &State) -> impl Iterator<Item = (&DeploymentName, &WrappedKey)> {
    let deployments = state.deployments.iter();
    let live = deployments.filter_map(|(name, deployment)| state.directory_of(name).zip(deployment.key.as_ref()));
    let trashed = state
        .trash
        .values()
        .filter_map(|entry| Some((&entry.directory, entry.item.key()?)));
    live.chain(trashed)
}

/// The data key of a directory.
pub fn of_directory<'a>(state: &'a State, directory: &DeploymentName) -> Option<&'a WrappedKey> {
    all(state).find(|(found, _)| *found == directory).map(|(_, key)| key)
}

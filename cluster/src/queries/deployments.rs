//! Finds a deployment, and its directory in the store.
//!
//! A directory is usually named after its deployment, and so has the type `DeploymentName` too.

use headwater_model::{DeploymentName, NamespaceFilter, ReplicaSetId};

use crate::records::deployments::Deployment;
use crate::records::response::{RejectionKind, Response};
use crate::state::State;

/// The deployment that a command changes, or the rejection of that command.
pub(crate) fn find<'a>(state: &'a mut State, name: &DeploymentName) -> Result<&'a mut Deployment, Response> {
    let message = || format!("there is no deployment {name}; add it first");
    state
        .deployments
        .get_mut(name)
        .ok_or_else(|| Response::refused(RejectionKind::NotFound, message()))
}

impl State {
    /// The filter of a deployment; `None` if it never had one.
    pub fn filter_of(&self, name: &DeploymentName) -> Option<&NamespaceFilter> {
        self.deployments.get(name)?.filter.as_ref()
    }

    /// The name under which the store has a deployment; `None` if there is no such deployment.
    pub fn directory_of<'a>(&'a self, name: &'a DeploymentName) -> Option<&'a DeploymentName> {
        Some(self.deployments.get(name)?.directory.as_ref().unwrap_or(name))
    }

    /// The deployment that has this directory, unless it is in the trash.
    pub fn deployment_in(&self, directory: &DeploymentName) -> Option<&DeploymentName> {
        let mut all = self.deployments.iter();
        let found = all.find(|(name, known)| known.directory.as_ref().unwrap_or(name) == directory);
        found.map(|(name, _)| name)
    }

    /// The replica set that the store has as `stored`, by the name of its deployment; `None` if that was removed.
    pub fn set_stored_as(&self, stored: &ReplicaSetId) -> Option<ReplicaSetId> {
        Some(stored.within(self.deployment_in(stored.deployment())?))
    }

    /// Whether a deployment has or had this directory. None is used twice, since a daemon that was cut off may still be
    /// deleting there.
    pub fn is_directory_taken(&self, directory: &DeploymentName) -> bool {
        self.deployment_in(directory).is_some()
            || self.trash.values().any(|entry| entry.directory == *directory)
            || self.deletions.erasing.contains_key(directory)
            || self.retired.range(ReplicaSetId::all_of(directory)).next().is_some()
    }
}

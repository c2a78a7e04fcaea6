//! The keys of the wrapped data keys of a deployment.

use headwater_model::{DataKeyId, DeploymentName, WrappedKey};

/// The directory of those of all deployments.
pub(super) const ALL: &str = "keys/";

pub(crate) fn directory(deployment: &DeploymentName) -> String {
    format!("{ALL}{deployment}/")
}

/// The common prefix of all revisions of a data key.
pub(crate) fn revisions(deployment: &DeploymentName, key: DataKeyId) -> String {
    format!("{}{key}-", directory(deployment))
}

pub(crate) fn key(deployment: &DeploymentName, wrapped: &WrappedKey) -> String {
    format!("{}{:016x}", revisions(deployment, wrapped.key), wrapped.revision)
}

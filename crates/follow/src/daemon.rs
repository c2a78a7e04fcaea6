//! Runs followers in a daemon. The rest of this crate moves a target; this module decides whether, when and where to.
//!
//! - [`orders`] starts and resumes a follower, and [`promotions`] orders its end.
//! - `actor` takes the steps. `goal` chooses their points in time, and `setback` decides what follows an error.
//! - `guard` keeps a follower away from protected sources.
//! - [`target_probe`] shows whether a daemon reaches the target, also of a plain restore.
//! - `reporter` writes to the control state, and [`view`] shows that to users.

mod actor;
mod goal;
mod guard;
pub mod orders;
pub mod promotions;
mod reporter;
mod setback;
pub mod target_probe;
pub mod view;

use async_trait::async_trait;
use headwater_backup::replica_set::progress::BackupPosition;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::error::RequestError;
use headwater_restore::load::{Server, Target};
use headwater_restore_jobs::orders::Surroundings;

pub use actor::FollowActor;

/// What a follower needs to know of the sources. Only their agents and owners can tell.
#[async_trait]
pub trait Sources: Surroundings {
    /// Compares a server with the sources of all deployments, beginning with `first`.
    async fn compare(&self, target: &Target, server: &Server, first: &DeploymentName) -> Likeness;

    /// How far the backup of a replica set is, according to its owner.
    async fn position(&self, set: &ReplicaSetId) -> Result<BackupPosition, RequestError>;

    /// Records the losses that only the sum of all shards shows, as far as their owners have looked.
    async fn record_losses_of_cluster(&self, name: &DeploymentName) -> Result<(), RequestError>;
}

/// The sources that a server is, or may be.
#[derive(Clone, Debug, Default)]
pub struct Likeness {
    /// The deployment whose agent has recognized it.
    pub source_of: Option<DeploymentName>,
    /// The deployments whose sources have the same names, and whose agents cannot tell.
    pub undecided: Vec<DeploymentName>,
}

//! The actor that takes the snapshots of a replica set, when they are due or requested.

use std::sync::Arc;

use headwater_backup::tasks::snapshot::SnapshotActor;
use headwater_daemon_context::work::WorkError;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorSlot, Role, Supervised};

impl Supervised for SnapshotActor {
    const NAME: &'static str = "snapshot";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    type Shared = ();

    async fn build(owned: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(SnapshotActor::new(owned.set.clone(), owned.head()))
    }
}

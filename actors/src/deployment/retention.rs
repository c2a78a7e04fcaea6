//! The actor that removes the expired snapshots and oplog of a replica set.

use std::sync::Arc;

use headwater_backup::tasks::retention::RetentionActor;
use headwater_daemon_context::work::WorkError;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorSlot, Role, Supervised};

impl Supervised for RetentionActor {
    const NAME: &'static str = "retention";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    type Shared = ();

    async fn build(owned: Self::Args, slot: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(RetentionActor::new(owned.set.clone(), slot.is_failing()))
    }
}

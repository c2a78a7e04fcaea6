//! The actor that removes what nothing of a replica set refers to any more.

use std::sync::Arc;

use headwater_backup::tasks::groom::GroomActor;
use headwater_daemon_context::work::WorkError;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorSlot, Role, Supervised};

impl Supervised for GroomActor {
    const NAME: &'static str = "groom";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    type Shared = ();

    async fn build(owned: Self::Args, slot: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(GroomActor::new(owned.set.clone(), owned.head(), slot.is_failing()))
    }
}

//! The actor that carries out the restores of a replica set to servers.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_daemon_context::work::WorkError;
use headwater_restore_jobs::runner::RestoreActor;

use crate::tree::{ActorSlot, Role, Supervised};

impl Supervised for RestoreActor {
    const NAME: &'static str = "restore";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<ReplicaSetContext>;
    type Shared = ();

    async fn build(set: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(RestoreActor::new(set))
    }
}

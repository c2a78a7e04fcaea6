//! The actor that finishes the rotations of master keys which a full or absent store has interrupted.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::data_keys;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption::finish_rotation;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::DeploymentName;
use headwater_protocol::error::RequestError;
use headwater_store::sealed::record;

use crate::tree::{ActorSlot, Role, Supervised};

/// The check reads only the control state, and the request of a rotation usually finishes it sooner.
const CHECK_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct RotationKeeper {
    ctx: NodeContext,
}

impl RotationKeeper {
    async fn finish(&self, directory: &DeploymentName) -> Result<(), RequestError> {
        // The deployment may have been erased meanwhile.
        let key = data_keys::of_directory(&self.ctx.control.state(), directory).cloned();
        if let Some(key) = &key {
            record::replace(self.ctx.objects.as_ref(), directory, key).await?;
        }
        finish_rotation(&self.ctx, directory, key.map_or(0, |key| key.revision)).await
    }
}

impl Supervised for RotationKeeper {
    const NAME: &'static str = "rotation keeper";
    const ROLE: Role = Role::Auxiliary;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(RotationKeeper { ctx })
    }
}

impl Work for RotationKeeper {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let pending = Vec::from_iter(self.ctx.control.state().pending_rotations.keys().cloned());
        let mut next = NextStep::After(CHECK_EVERY);
        for directory in pending {
            if let Err(error) = self.finish(&directory).await {
                let reason = format!("the rotation of {directory} cannot be finished yet: {}", error.message);
                next = NextStep::Retry(CHECK_EVERY, reason);
            }
        }
        Ok(next)
    }
}

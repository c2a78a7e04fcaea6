//! The actor that writes a second copy of all backups.

use std::sync::Arc;

use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::work::WorkError;
use headwater_second_copy::Copier;

use crate::tree::{ActorSlot, Role, Supervised};

impl Supervised for Copier {
    const NAME: &'static str = "copier";
    const ROLE: Role = Role::Auxiliary;
    /// The target is `None` if the cluster has copies, but the settings of this leader have none.
    type Args = (NodeContext, Option<CopyTarget>);
    type Shared = ();

    async fn build((ctx, target): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(Copier::new(ctx, target))
    }
}

//! The actor that raises the feature level as far as every node allows. It writes to the store, which may be slow, so it is not
//! a part of the scheduler.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::levels;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::needs::needs;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_store::release;

use crate::leader::{Leadership, submit_plan};
use crate::node::failure_detector::Peers;
use crate::tree::{ActorSlot, Role, Supervised};

/// Upgrades are rare, and pings bring the versions of the others four times a second, so once a second is enough.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct FeatureLevel {
    ctx: NodeContext,
    peers: Arc<Peers>,
    leadership: Arc<Leadership>,
}

impl Supervised for FeatureLevel {
    const NAME: &'static str = "feature level";
    const ROLE: Role = Role::Auxiliary;
    type Args = (NodeContext, Arc<Peers>, Arc<Leadership>);
    type Shared = ();

    async fn build((ctx, peers, leadership): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(FeatureLevel { ctx, peers, leadership })
    }
}

impl FeatureLevel {
    async fn raise(&self) -> Result<(), String> {
        let control = &self.ctx.control;
        let plan_raise = || {
            self.leadership.leads_for()?;
            levels::plan(&control.state(), control.members().into_keys(), &self.peers.programs())
        };

        let Some((level, _)) = plan_raise() else { return Ok(()) };
        release::announce(&*self.ctx.objects, &needs(level))
            .await
            .map_err(|error| {
                format!("every node is upgraded, but this could not be recorded in the store; trying again: {error}")
            })?;

        // Planned again, since the write to the store may have taken a while.
        let Some((level, command)) = plan_raise() else {
            return Ok(());
        };
        tracing::info!(
            level = level.0,
            "every node is upgraded: the features of the new version can be used"
        );
        submit_plan(control, vec![command]).await
    }
}

impl Work for FeatureLevel {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.raise().await {
            Ok(()) => NextStep::After(CHECK_EVERY),
            Err(error) => NextStep::Retry(CHECK_EVERY, error),
        })
    }
}

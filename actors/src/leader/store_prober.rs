//! The actor that probes one store or second copy regularly, since a change of a bucket can break it under a running daemon.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::alerts::AlertKind;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::probed_store::ProbedStore;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_store::backend::probe::Depth;
use tokio::time::timeout;

use crate::tree::{ActorSlot, Role, Supervised};

/// A probe may take several times as long as a bucket's requests are retried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct StoreProber {
    ctx: NodeContext,
    store: Arc<ProbedStore>,
    /// An alert that an earlier leader has opened causes one probe outside the schedule. This says whether that has happened.
    has_retested: bool,
}

impl StoreProber {
    fn has_alert(&self) -> bool {
        let subject = self.store.subject();
        let state = self.ctx.control.state();
        let mut open = state.alerts.values().filter(|alert| alert.ended_ms.is_none());
        open.any(|alert| alert.kind == AlertKind::StoreUnsafe && alert.subject == subject)
    }
}

impl Supervised for StoreProber {
    const NAME: &'static str = "store prober";
    const ROLE: Role = Role::Auxiliary;
    type Args = (NodeContext, Arc<ProbedStore>);
    type Shared = ();

    async fn build((ctx, store): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        // Another leader may have probed the store since this node last did.
        store.forget_soundness();
        Ok(StoreProber {
            ctx,
            store,
            has_retested: false,
        })
    }
}

impl Work for StoreProber {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let interval = self.ctx.tuning.probe_interval;
        let has_inherited_alert = self.store.is_unknown() && self.has_alert();
        let is_due = self.store.take_turn(interval) || (has_inherited_alert && !self.has_retested);
        if !is_due {
            return Ok(NextStep::After(interval));
        }

        self.has_retested |= has_inherited_alert;
        let depth = if has_inherited_alert { Depth::Full } else { Depth::Light };

        // A store that does not answer has alerts of its own, and gets its next probe at the usual time.
        if let Ok(Err(error)) = timeout(PROBE_TIMEOUT, self.store.probe(depth, &self.ctx.host)).await {
            tracing::debug!(%error, "{} could not be probed", self.store.subject());
        }
        Ok(NextStep::After(interval))
    }
}

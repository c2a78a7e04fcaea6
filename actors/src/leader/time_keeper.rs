//! The actor that advances the time by which backups expire. That time is in no catalog, so it costs no write to the store.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::{State, expiry_time};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::work::{NextStep, Work, WorkError};

use crate::leader::submit_plan;
use crate::tree::{ActorSlot, Role, Supervised};

/// How often the actor checks whether the expiry time should advance. The check reads only the control state.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct TimeKeeper {
    ctx: NodeContext,
    /// The expiry time that was seen last.
    seen_ms: Option<i64>,
    /// The running time at which it was first seen.
    seen_since: Duration,
}

impl TimeKeeper {
    /// For how long this leader has seen the expiry time of this state.
    fn measure(&mut self, state: &State) -> Duration {
        let running = self.ctx.host.clock.running_time();
        if self.seen_ms != state.expiry_time_ms {
            self.seen_ms = state.expiry_time_ms;
            self.seen_since = running;
        }
        running.saturating_sub(self.seen_since)
    }
}

impl Supervised for TimeKeeper {
    const NAME: &'static str = "time keeper";
    const ROLE: Role = Role::Auxiliary;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(TimeKeeper {
            seen_ms: ctx.control.state().expiry_time_ms,
            seen_since: ctx.host.clock.running_time(),
            ctx,
        })
    }
}

impl Work for TimeKeeper {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let state = self.ctx.control.state();
        let elapsed = self.measure(&state);
        let plan = expiry_time::plan(&state, elapsed, self.ctx.now_ms());
        if let Err(error) = submit_plan(&self.ctx.control, Vec::from_iter(plan)).await {
            return Ok(NextStep::Retry(CHECK_EVERY, error));
        }

        // The next measurement starts now, and not a pause later.
        self.measure(&self.ctx.control.state());
        Ok(NextStep::After(CHECK_EVERY))
    }
}

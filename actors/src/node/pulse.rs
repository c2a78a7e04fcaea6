//! The actor that shows whether a thread that serves HTTP still runs, since such a thread has no other actors. Its step spawns
//! a task, and so tests the runtime's worker threads too.

use std::sync::Arc;

use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Host;

use crate::tree::{ActorSlot, Role, Supervised};

pub(crate) struct Pulse(Host);

impl Supervised for Pulse {
    const NAME: &'static str = "pulse";
    const ROLE: Role = Role::Vital;
    type Args = Host;
    type Shared = ();

    async fn build(host: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(Pulse(host))
    }
}

impl Work for Pulse {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        // This fails only while the process ends.
        let _ = self.0.spawn(async {}).await;
        Ok(NextStep::Idle)
    }
}

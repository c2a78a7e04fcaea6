//! The actor that shows whether a thread without other actors still runs: one that serves HTTP. Its step needs the runtime's
//! own threads too.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_host::Host;
use headwater_node::work::{Fault, NextStep, Work};

use crate::tree::{Place, Role, Steps, Supervised};

pub(crate) struct Pulse(Steps<Beat>);

impl Actor for Pulse {
    type Context = Context<Self>;
}

impl Supervised for Pulse {
    const NAME: &'static str = "pulse";
    const ROLE: Role = Role::Vital;
    type Given = Host;
    type Work = Beat;

    async fn build(host: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(Pulse(Steps::new(Beat(host), place)))
    }

    fn steps(&mut self) -> &mut Steps<Beat> {
        &mut self.0
    }
}

pub(crate) struct Beat(Host);

impl Work for Beat {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        // This fails only while the process ends.
        let _ = self.0.spawn(async {}).await;
        Ok(NextStep::Idle)
    }
}

//! The actor that delivers the notifications that the leader does not, as when that has lost its gateway or lacks the channel.
//!
//! It records only which recipients it has reached. Whether a notice has reached all stays the leader's judgement, since the
//! channels of two daemons may differ.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::NodeId;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::Feature;

use crate::node::failure_detector::Peers;
use crate::notifier::Notifier;
use crate::tree::{ActorSlot, Role, Supervised};

/// As often as the leader sends.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long the leader has for a notice, and each other daemon after it. That covers a failover, or a channel's slow answer, so
/// that people rarely get a notice twice.
const TURN: Duration = Duration::from_secs(20);

pub(crate) struct AlertRelay {
    peers: Arc<Peers>,
    /// `None` while this daemon leads, or may have an outdated control state.
    notifier: Option<Notifier>,
}

impl Supervised for AlertRelay {
    const NAME: &'static str = "alert relay";
    const ROLE: Role = Role::Auxiliary;
    type Args = Arc<Peers>;
    type Shared = ();

    async fn build(peers: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(AlertRelay { peers, notifier: None })
    }
}

impl Work for AlertRelay {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let ctx = &self.peers.member.ctx;
        let state = ctx.control.state();
        // A daemon that is cut off could open an incident that the leader has resolved.
        let leader = self.peers.reached_leader().filter(|leader| *leader != ctx.node);
        let may_relay = self.peers.member.is_registered() && state.has(Feature::AlertDelivery);
        let (Some(leader), true) = (leader, may_relay) else {
            self.notifier = None;
            return Ok(NextStep::After(CHECK_EVERY));
        };

        let comes_first = |id: &&NodeId| **id == leader || **id < ctx.node;
        let turns_before = state.nodes.keys().filter(comes_first).count() as u32;
        let notifier = self
            .notifier
            .get_or_insert_with(|| Notifier::new(ctx.host.clone(), &ctx.tuning.channels.all));

        for command in notifier.relay(&state, turns_before * TURN).await {
            if let Err(error) = submit(&ctx.control, command).await {
                let text = format!("a notification could not be recorded: {}", error.message);
                return Ok(NextStep::Retry(CHECK_EVERY, text));
            }
        }
        Ok(NextStep::After(CHECK_EVERY))
    }
}

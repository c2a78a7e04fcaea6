//! The actor that remembers the agents that ask this node for orders, and the connection strings that they try for it.
//!
//! In a *trial*, an agent connects with such a string and reports the result, since a daemon may be unable to reach the source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler, Message};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::DeploymentName;
use headwater_peers::agents::{AgentProblem, KnownAgents};
use headwater_protocol::agent::{OrdersRequest, SourceTrial, SourceTried};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::leader::Leadership;
use crate::tree::{ActorRef, ActorSlot, Role, Runner, Supervised};

/// How long the leader waits for the result of a trial: until the agent's next orders, up to 24 s for the trial, and
/// the orders after that.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(29);
/// How long to wait for an agent before concluding that none runs. A running agent asks for orders every second.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// How often open trials are checked for whether an agent runs that can carry them out.
const TRIALS_EVERY: Duration = Duration::from_millis(100);
/// How long a request for orders waits for the registry. A node that forwards the request waits 1.5 s for the leader.
const RECORDED_WITHIN: Duration = Duration::from_millis(500);

/// An agent has asked for orders. The reply comes once that is published.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AgentPolled(OrdersRequest, oneshot::Sender<()>);

/// Lets an agent try a connection string. There is no reply if no running agent may serve the deployment.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TrySource(SourceTrial, oneshot::Sender<SourceTried>);

/// The agents that this node has heard from.
pub struct Agents {
    leadership: Arc<Leadership>,
    known: watch::Sender<KnownAgents>,
    pub(super) registry: ActorRef<AgentRegistry>,
}

impl Agents {
    pub(super) fn new(leadership: Arc<Leadership>) -> Agents {
        let registry = ActorRef::new(&leadership.member.ctx.host);
        Agents {
            leadership,
            known: watch::Sender::default(),
            registry,
        }
    }

    /// What the registry last published.
    pub fn known(&self) -> watch::Ref<'_, KnownAgents> {
        self.known.borrow()
    }

    /// Records that an agent asked for orders.
    pub async fn record(&self, request: OrdersRequest) {
        // A timeout is ignored, since the agent asks again within a second.
        self.registry
            .ask(RECORDED_WITHIN, |reply| AgentPolled(request, reply))
            .await;
    }

    /// Lets an agent try a connection string; `None` if no running agent may serve the deployment, or none answers in time.
    pub async fn try_source(&self, trial: SourceTrial) -> Option<SourceTried> {
        self.registry.ask(TRIAL_TIMEOUT, |reply| TrySource(trial, reply)).await
    }

    /// See [`KnownAgents::unopened`].
    pub fn unopened(&self) -> BTreeMap<DeploymentName, Vec<AgentProblem>> {
        let ctx = &self.leadership.member.ctx;
        self.known()
            .unopened(&ctx.control.state(), self.leadership.leads_for(), ctx.now_ms())
    }
}

pub(crate) struct AgentRegistry {
    agents: Arc<Agents>,
    /// The open trials, each with the time of its request.
    trials: Vec<(Instant, TrySource)>,
}

impl Supervised for AgentRegistry {
    const NAME: &'static str = "agent registry";
    const ROLE: Role = Role::Vital;
    type Args = Arc<Agents>;
    type Shared = ();

    async fn build(agents: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let trials = Vec::new();
        Ok(AgentRegistry { agents, trials })
    }
}

impl Handler<AgentPolled> for Runner<AgentRegistry> {
    type Result = ();

    fn handle(&mut self, AgentPolled(request, recorded): AgentPolled, ctx: &mut Context<Self>) {
        self.tell(ctx, |registry| {
            registry.record(request);
            let _ = recorded.send(());
        });
    }
}

impl Handler<TrySource> for Runner<AgentRegistry> {
    type Result = ();

    fn handle(&mut self, trial: TrySource, ctx: &mut Context<Self>) {
        self.tell(ctx, |registry| registry.trials.push((Instant::now(), trial)));
    }
}

impl AgentRegistry {
    fn record(&mut self, request: OrdersRequest) {
        for tried in &request.tried {
            let is_answered = |open: &SourceTrial| open.trial == tried.trial && open.deployment == tried.deployment;
            for (_, TrySource(_, reply)) in self.trials.extract_if(.., |(_, open)| is_answered(&open.0)) {
                let _ = reply.send(tried.clone());
            }
        }

        let now_ms = self.agents.leadership.member.ctx.now_ms();
        self.agents.known.send_modify(|known| known.record(request, now_ms));
        self.publish_trials();
    }

    /// Publishes the open trials, after dropping those that nobody waits for, or that no agent can carry out.
    fn publish_trials(&mut self) {
        self.agents.known.send_modify(|known| {
            self.trials.retain(|(since, TrySource(trial, reply))| {
                !reply.is_closed() && (since.elapsed() < HEARD_WITHIN || known.has_agent_for(&trial.deployment))
            });
            known.trials = self
                .trials
                .iter()
                .map(|(_, TrySource(trial, _))| (trial.trial, trial.clone()))
                .collect();
        });
    }
}

impl Work for AgentRegistry {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.publish_trials();
        Ok(if self.trials.is_empty() {
            NextStep::Idle
        } else {
            NextStep::After(TRIALS_EVERY)
        })
    }
}

//! The actor that assigns replica sets to daemons and deployments to agents, hands the leadership to a daemon that can do more
//! with it, and repairs the membership of the Raft group.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message, fut};
use headwater_cluster::{Command, NodeId, leases, placement, succession};
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::limits;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::leader::submit_plan;
use crate::node::Node;
use crate::tree::{ActorSlot, Role, Runner, Supervised};

/// How often it plans without a message: leases expire, and a node becomes steady, by time alone.
const PLAN_EVERY: Duration = Duration::from_secs(1);
/// How soon it plans again after it has moved something, and how long it waits for a change of the membership.
const SHORT_PAUSE: Duration = Duration::from_millis(200);
/// The leader that starts a membership change finishes it. If one is still open after this time, that leader is gone,
/// and the present one finishes it.
const REPAIR_MEMBERSHIP_AFTER: Duration = Duration::from_secs(20);
/// A new leader first moves the replica sets that need it, and hears from every daemon.
const LEADS_AT_LEAST: Duration = Duration::from_secs(5);
/// A daemon that is elected again after it has handed over stays for so long. Its successor may be unable to win, and each election
/// holds up commands for some seconds.
const HAND_OVER_EVERY: Duration = Duration::from_secs(30);
/// Another daemon must be better connected for so long. After a restart or a crash, the daemons disagree for some seconds on whom
/// they reach.
const BETTER_CONNECTED_FOR: Duration = Duration::from_secs(20);

/// An agent has asked for orders. The reply comes once the leases that are due are granted.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AgentsChanged(pub oneshot::Sender<()>);

impl Runner<Scheduler> {
    /// Grants leases beside the steps, since agents ask far more often than replica sets need to be placed.
    fn grant_for(&mut self, agents: Vec<oneshot::Sender<()>>, ctx: &mut Context<Self>) {
        let node = self.args.clone();
        self.shared = Some(Vec::new());
        let round = async move {
            // The next step reports a failure.
            let _ = grant_leases(&node).await;
            for granted in agents {
                let _ = granted.send(());
            }
        };

        // The agents that have asked during this round share the next one.
        ctx.spawn(fut::wrap_future(round).map(|(), actor: &mut Self, ctx| {
            if let Some(next) = actor.shared.take().filter(|agents| !agents.is_empty()) {
                actor.grant_for(next, ctx);
            }
        }));
    }
}

pub(crate) struct Scheduler {
    node: Arc<Node>,
    /// The daemon that reaches more than this leader, and since when.
    better_connected: Option<(NodeId, Instant)>,
}

impl Supervised for Scheduler {
    const NAME: &'static str = "scheduler";
    const ROLE: Role = Role::Vital;
    type Args = Arc<Node>;
    /// The agents that wait for the next round of grants; `None` while no round runs.
    type Shared = Option<Vec<oneshot::Sender<()>>>;

    async fn build(node: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(Scheduler {
            node,
            better_connected: None,
        })
    }
}

impl Handler<AgentsChanged> for Runner<Scheduler> {
    type Result = ();

    fn handle(&mut self, AgentsChanged(granted): AgentsChanged, ctx: &mut Context<Self>) {
        match &mut self.shared {
            None => self.grant_for(vec![granted], ctx),
            Some(waiting) if waiting.len() < limits::MAILBOX_CAPACITY => waiting.push(granted),
            // That agent learns of its leases when it asks again.
            Some(_) => {}
        }
    }
}

async fn grant_leases(node: &Node) -> Result<(), String> {
    let Some(time_as_leader) = node.leadership.leads_for() else {
        return Ok(());
    };

    let agents = node.agents.known().contacts();
    let plan = leases::plan(&node.ctx.control.state(), &agents, time_as_leader.as_millis() as u64);
    for command in &plan {
        if let Command::GrantLease { deployment, agent, .. } = command {
            tracing::info!(%deployment, agent, "an agent gets the lease of a deployment");
        }
    }
    submit_plan(&node.ctx.control, plan).await
}

impl Scheduler {
    /// Returns whether it has moved anything.
    async fn place_replica_sets(&self) -> Result<bool, String> {
        let Node { ctx, peers, .. } = &*self.node;
        let state = ctx.control.state();
        let plan = placement::plan(&state, &peers.reports(), ctx.tuning.node_timeouts);
        for command in &plan {
            if let Command::Assign { set, node, .. } = command {
                let from = state.replica_sets.get(set).map(|record| record.node.0);
                tracing::info!(%set, from, to = %node, "a replica set moves to another node");
            }
        }

        let has_moved = !plan.is_empty();
        submit_plan(&ctx.control, plan).await.map(|()| has_moved)
    }

    /// Finishes what a former leader began. While a change is open, a majority of both the old and the new members is needed.
    /// And a member that the control state no longer knows was removed by a leader that crashed before it took its vote away.
    async fn repair_membership(&self) {
        let Node { ctx, leadership, .. } = &*self.node;
        // Changes of the membership are awaited only briefly, since they continue without this actor.
        let _ = tokio::time::timeout(SHORT_PAUSE, ctx.control.finish_membership_change()).await;

        let Ok(_one_at_a_time) = leadership.voters_lock.try_lock() else {
            return;
        };
        let state = ctx.control.state();
        let is_removed = |id: &NodeId| !state.nodes.is_empty() && !state.nodes.contains_key(id) && *id != ctx.node;
        for id in ctx.control.members().into_keys().filter(is_removed) {
            tracing::warn!(node = %id, "a removed node is still a member of the Raft group: it is taken out");
            let _ = tokio::time::timeout(SHORT_PAUSE, ctx.control.remove_voter(id)).await;
        }
    }

    /// The daemon that should lead instead, if it is time for that.
    fn due_successor(&mut self, time_as_leader: Duration) -> Option<NodeId> {
        let Node {
            ctx, peers, leadership, ..
        } = &*self.node;
        let state = ctx.control.state();
        let candidates = peers.candidates();

        let better = succession::better_connected(&state, ctx.node, &candidates);
        let unchanged = self.better_connected.filter(|(id, _)| Some(*id) == better);
        self.better_connected = unchanged.or(better.map(|id| (id, Instant::now())));
        let lasting = unchanged.filter(|(_, since)| since.elapsed() >= BETTER_CONNECTED_FOR);

        let mut handed_over = leadership.handed_over.lock();
        if time_as_leader < LEADS_AT_LEAST || handed_over.is_some_and(|at| at.elapsed() < HAND_OVER_EVERY) {
            return None;
        }

        let own = peers.abilities_of_this_node();
        let abler = succession::successor(&state, ctx.node, &own, &candidates);
        let successor = abler.or(lasting.map(|(id, _)| id))?;
        *handed_over = Some(Instant::now());
        Some(successor)
    }

    async fn step_down(&self, successor: Option<NodeId>) -> Result<NextStep, WorkError> {
        // The task is detached, since this actor is stopped as soon as the node no longer counts as the leader.
        let ctx = &self.node.ctx;
        let control = ctx.control.clone();
        ctx.host
            .spawn(async move { control.step_down(successor).await })
            .detach()
            .await?;
        Ok(NextStep::After(SHORT_PAUSE))
    }

    /// True if this node has been the leader for twice `lost_ms`, and the nodes whose requests reached it in that time
    /// are no majority. Its heartbeats get out, so it would stay the leader, but the others could not send it anything.
    fn is_unreachable(&self, time_as_leader: Duration) -> bool {
        let ctx = &self.node.ctx;
        let heartbeats = self.node.peers.heartbeats();
        let limit_ms = 2 * ctx.tuning.node_timeouts.lost_ms;
        let voters = ctx.control.voters();

        let heard = voters
            .iter()
            .filter(|id| **id == ctx.node || heartbeats.ms_since_last_request(**id) < limit_ms);
        time_as_leader.as_millis() >= u128::from(limit_ms) && heard.count() <= voters.len() / 2
    }
}

impl Work for Scheduler {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let Some(time_as_leader) = self.node.leadership.leads_for() else {
            return Ok(NextStep::After(SHORT_PAUSE));
        };

        if self.is_unreachable(time_as_leader) {
            tracing::warn!("the other nodes do not reach this leader: it steps down");
            return self.step_down(None).await;
        }

        let placed = self.place_replica_sets().await;
        let granted = grant_leases(&self.node).await;
        if let Some(successor) = self.due_successor(time_as_leader) {
            tracing::warn!(%successor, "another daemon reaches what this leader lacks: it hands over");
            tracing::trace!(target: "mark", "ability: the leader handed over");
            return self.step_down(Some(successor)).await;
        }
        if time_as_leader > REPAIR_MEMBERSHIP_AFTER {
            self.repair_membership().await;
        }

        Ok(match granted.and(placed) {
            Ok(has_moved) => NextStep::After(if has_moved { SHORT_PAUSE } else { PLAN_EVERY }),
            Err(error) => NextStep::Retry(SHORT_PAUSE, error),
        })
    }
}

//! The work of the leader: watches nodes and agents, lets pure functions decide, and submits their commands.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::placement::{self, NodeHealth};
use headwater_cluster::{Command, NodeId, Program, leases, levels};
use headwater_store::release;
use tokio::time::Instant;

use crate::base::needs::needs;
use crate::node::Node;

const EVERY: Duration = Duration::from_millis(200);
/// How often the feature level is checked. Upgrades are rare, and pings bring the versions of the others four times a
/// second, so once a second is enough.
const RAISE_EVERY: Duration = Duration::from_secs(1);
/// The leader that starts a membership change finishes it. If one is still open after this time, that leader is gone,
/// and the present one finishes it.
const SETTLES_AFTER: Duration = Duration::from_secs(20);

/// Starts the tasks. They end when the node is dropped.
pub fn spawn(node: &Arc<Node>) {
    drop(node.ctx.host.spawn(lead(Arc::downgrade(node))));
    drop(node.ctx.host.spawn(raise(Arc::downgrade(node))));
}

/// A task of its own, because a slow store must not keep the leader from replacing a lost node.
async fn raise(node: Weak<Node>) {
    while let Some(node) = node.upgrade() {
        if node.ctx.control.is_leader() && !node.leaving.load(Ordering::SeqCst) {
            node.raise_level().await;
        }
        drop(node);
        tokio::time::sleep(RAISE_EVERY).await;
    }
}

async fn lead(node: Weak<Node>) {
    while let Some(node) = node.upgrade() {
        if node.is_unreachable_leader() {
            tracing::warn!("the other nodes do not reach this leader: it steps down");
            node.ctx.control.step_down().await;
        } else if node.leads_for().is_some() {
            node.place().await;
            node.grant().await;
            node.drive_checkpoints().await;
            node.finish_membership_change().await;
            node.remove_unknown_members().await;
        } else {
            node.replace_refusing_leader().await;
        }
        drop(node);
        tokio::time::sleep(EVERY).await;
    }
}

impl Node {
    /// For how long this node has been the leader; `None` if it is not.
    pub(crate) fn leads_for(&self) -> Option<Duration> {
        let leads = self.ctx.control.is_leader() && !self.leaving.load(Ordering::SeqCst);
        let mut leading = self.leading.lock();
        *leading = leads.then(|| leading.unwrap_or_else(Instant::now));
        leading.map(|since| since.elapsed())
    }

    /// Stands for election if the leader's port refuses a majority. Only the last node of that majority does so.
    async fn replace_refusing_leader(&self) {
        let control = &self.ctx.control;
        let voters = control.voters();
        if let Some(leader) = control.leader()
            && let Some(refused) = self.failure_detector.refused_majority(leader, self.id(), &voters)
            && refused.last() == Some(&self.id())
            && !self.leaving.load(Ordering::SeqCst)
        {
            tracing::warn!(%leader, "the leader's port refuses connections: this node stands for election");
            control.replace_leader(leader, &refused[..voters.len() / 2]).await;
        }
    }

    /// Finishes a membership change that another leader began. While it is open, a majority of both the old and the new
    /// members is needed.
    async fn finish_membership_change(&self) {
        if self.leads_for().is_some_and(|span| span > SETTLES_AFTER) {
            // Waited for only briefly, since it goes on by itself.
            let _ = tokio::time::timeout(EVERY, self.ctx.control.finish_membership_change()).await;
        }
    }

    /// Removes members that the control state no longer knows. The leader that removed such a node crashed before it
    /// took its vote away.
    async fn remove_unknown_members(&self) {
        let control = &self.ctx.control;
        let nodes = &control.state().nodes;
        let strangers: Vec<NodeId> = match nodes.is_empty() {
            true => Vec::new(),
            false => control
                .members()
                .into_keys()
                .filter(|id| !nodes.contains_key(id))
                .collect(),
        };
        if strangers.is_empty() || self.leads_for().is_none_or(|span| span < SETTLES_AFTER) {
            return;
        }
        let _one_at_a_time = self.membership.lock().await;
        for id in strangers.into_iter().filter(|id| *id != self.id()) {
            tracing::warn!(node = %id, "a removed node is still a member of the Raft group: it is taken out");
            let _ = tokio::time::timeout(EVERY, control.remove_voter(id)).await;
        }
    }

    /// True if this node has been the leader for twice `lost_ms`, and the nodes whose requests reached it in that time
    /// are no majority. Its heartbeats get out, so it would stay the leader, but the others could not send it anything.
    fn is_unreachable_leader(&self) -> bool {
        let deaf_ms = 2 * self.ctx.tuning.node_timeouts.lost_ms;
        if self
            .leads_for()
            .is_none_or(|span| span.as_millis() < u128::from(deaf_ms))
        {
            return false;
        }
        let voters = self.ctx.control.voters();
        let heard = voters
            .iter()
            .filter(|id| **id == self.id() || self.failure_detector.ms_since_last_request(**id) < deaf_ms);
        heard.count() <= voters.len() / 2
    }

    /// All nodes as this one sees them.
    pub(crate) fn node_health(&self) -> BTreeMap<NodeId, NodeHealth> {
        let state = self.ctx.control.state();
        let mut sights = self.failure_detector.of(state.nodes.keys().copied());
        let voters = self.ctx.control.voters();
        for (id, sight) in &mut sights {
            sight.refusing = self
                .failure_detector
                .refused_majority(*id, self.id(), &voters)
                .is_some();
        }
        if let Some(own) = sights.get_mut(&self.id()) {
            own.silent_ms = 0;
            own.leaving = self.leaving.load(Ordering::SeqCst);
        }
        sights
    }

    /// The programs of the nodes that answer, including this one's.
    pub(crate) fn programs(&self) -> BTreeMap<NodeId, Program> {
        let (looks, timeouts) = (self.node_health(), self.ctx.tuning.node_timeouts);
        let mut programs = self.failure_detector.programs();
        programs.insert(self.id(), self.ctx.tuning.program);
        programs.retain(|id, _| looks.get(id).is_some_and(|sight| !sight.is_lost(timeouts)));
        programs
    }

    /// Raises the feature level as far as every node of the cluster allows.
    async fn raise_level(&self) {
        let control = &self.ctx.control;
        let planned = || levels::plan(&control.state(), control.members().into_keys(), &self.programs());
        let Some((level, _)) = planned() else { return };
        if let Err(error) = release::announce(&*self.ctx.objects, &needs(level)).await {
            tracing::warn!(
                "every node is upgraded, but this could not be recorded in the store; trying again: {error}"
            );
            return;
        }
        // Planned again, since the write to the store may have taken a while.
        if let Some((level, command)) = planned() {
            tracing::info!(
                level = level.0,
                "every node is upgraded: the features of the new version can be used"
            );
            self.submit_plan(command).await;
        }
    }

    async fn place(&self) {
        let state = self.ctx.control.state();
        let plan = placement::plan(&state, &self.node_health(), self.ctx.tuning.node_timeouts);
        for command in &plan {
            if let Command::Assign { set, node, .. } = command {
                let from = state.replica_sets.get(set).map(|record| record.node.0);
                tracing::info!(%set, from, to = %node, "a replica set moves to another node");
            }
        }
        self.submit_together(plan).await;
    }

    /// Grants the leases that are due.
    pub(crate) async fn grant(&self) {
        let Some(leading) = self.leads_for() else { return };
        let leading_ms = leading.as_millis() as u64;
        let state = self.ctx.control.state();
        let plan = leases::plan(&state, &self.known_agents(), leading_ms);
        for command in &plan {
            if let Command::GrantLease { deployment, agent, .. } = command {
                tracing::info!(%deployment, agent, "an agent gets the lease of a deployment");
            }
        }
        self.submit_together(plan).await;
    }

    /// Submits independent commands at once, so that they share log entries and flushes.
    async fn submit_together(&self, plan: Vec<Command>) {
        join_all(plan.into_iter().map(|command| self.submit_plan(command))).await;
    }

    pub(crate) async fn submit_plan(&self, command: Command) {
        match self.ctx.control.submit(command).await {
            Ok(answer) if answer.is_refused() => tracing::debug!(?answer, "a plan was outdated"),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "a plan could not be carried out; planning again"),
        }
    }
}

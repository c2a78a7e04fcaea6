//! The agents that this node has heard from, and the connection strings that they try for it.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_cluster::State;
use headwater_cluster::alerts::Condition;
use headwater_cluster::leases::{AGENT_LOST_MS, AgentContact};
use headwater_model::DeploymentName;
use headwater_protocol::agent::{DeploymentFault, OrdersRequest, SourceTrial, SourceTried};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::source_trials::Open;
use crate::node::{KnownAgent, Node};
use crate::replica_set::health;

/// How soon a running agent takes up a new deployment. It asks for orders once a second, and the leader grants leases as often.
const TAKEN_UP_WITHIN_MS: i64 = 3_000;
/// How long the leader waits for the result of a trial: until the agent's next orders, up to 24 s for the trial, and
/// the orders after that.
const AGENT_WITHIN: Duration = Duration::from_secs(29);
/// How long to wait for an agent before concluding that none runs, in steps of [`POLL_INTERVAL`].
const HEARD_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Records that an agent asked for orders.
    pub fn record_agent(&self, request: OrdersRequest) {
        let heard_ms = self.ctx.host.clock.now_ms();
        let mut agents = self.agents.lock();
        let known = agents.get(&request.agent).map(|presence| &presence.faults_since);
        let since = |name: &DeploymentName| known.and_then(|known| known.get(name)).copied().unwrap_or(heard_ms);
        let faults_since = request
            .faults
            .iter()
            .map(|fault| (fault.deployment.clone(), since(&fault.deployment)));
        let presence = KnownAgent {
            heard: Instant::now(),
            faults_since: faults_since.collect(),
            request,
        };
        agents.insert(presence.request.agent.clone(), presence);
        const REMEMBERED: usize = 256;
        while agents.len() > REMEMBERED {
            let oldest = agents.values().min_by_key(|p| p.heard).map(|p| p.request.agent.clone());
            if let Some(oldest) = oldest {
                agents.remove(&oldest);
            }
        }
    }

    /// The agent with this id.
    pub fn agent(&self, id: &str) -> Option<KnownAgent> {
        self.agents.lock().get(id).cloned()
    }

    /// The agents that this node has heard from.
    pub fn known_agents(&self) -> BTreeMap<String, AgentContact> {
        let agents = self.agents.lock();
        let heard = |presence: &KnownAgent| AgentContact {
            silent_ms: presence.heard.elapsed().as_millis() as u64,
            scope: presence.request.scope.clone(),
        };
        agents
            .iter()
            .map(|(id, presence)| (id.clone(), heard(presence)))
            .collect()
    }

    /// Why agents cannot open a stream, by deployment, as the leader knows it. Deployments that it cannot judge yet are left out.
    pub fn unopened(&self) -> BTreeMap<DeploymentName, Vec<Condition>> {
        let (state, now_ms) = (self.ctx.control.state(), self.ctx.host.clock.now_ms());
        let (faults, heard) = (self.deployment_faults(), self.known_agents());
        let is_heard = |agent: &str| heard.get(agent).is_some_and(|heard| heard.silent_ms < AGENT_LOST_MS);
        let has_led = self
            .leads_for()
            .is_some_and(|span| span.as_millis() >= u128::from(AGENT_LOST_MS));
        let active = state.deployments.iter().filter(|(_, deployment)| deployment.active);
        let judged = active.filter_map(|(name, deployment)| {
            if let Some(known) = faults.iter().find(|fault| fault.deployment == *name) {
                let since_ms = self.fault_since(name).map(|since| since.max(deployment.created_ms));
                return Some((name, health::of_fault(&known.fault, since_ms).into_iter().collect()));
            }
            if state.sets_of(name).next().is_some() {
                // The owners of its replica sets know whether an agent streams it.
                return None;
            }
            let is_taken_up = state.leases.get(name).is_some_and(|lease| is_heard(&lease.agent));
            let is_new = now_ms - deployment.created_ms < TAKEN_UP_WITHIN_MS && !heard.is_empty();
            match (is_taken_up || is_new, has_led) {
                (true, _) => Some((name, Vec::new())),
                (false, true) => Some((name, vec![health::no_agent("", deployment.created_ms)])),
                (false, false) => None,
            }
        });
        judged.map(|(name, conditions)| (name.clone(), conditions)).collect()
    }

    fn fault_since(&self, name: &DeploymentName) -> Option<i64> {
        let agents = self.agents.lock();
        let since = agents.values().filter_map(|presence| presence.faults_since.get(name));
        since.min().copied()
    }

    /// The faults that keep agents from finding the replica set of a deployment. If another agent has the lease of the
    /// deployment, a fault is ignored.
    pub fn deployment_faults(&self) -> Vec<DeploymentFault> {
        let state = self.ctx.control.state();
        let streams =
            |agent: &str, name: &DeploymentName| state.leases.get(name).is_none_or(|lease| lease.agent == agent);
        let agents = self.agents.lock();
        let faults = agents
            .values()
            .flat_map(|p| p.request.faults.iter().map(move |fault| (&p.request.agent, fault)));
        faults
            .filter(|(agent, fault)| streams(agent, &fault.deployment))
            .map(|(_, fault)| fault.clone())
            .collect()
    }

    /// Lets an agent try a connection string; `None` if no agent runs that may.
    pub(crate) async fn try_source(&self, order: SourceTrial) -> Option<SourceTried> {
        let (trial, deployment) = (order.trial, order.deployment.clone());
        let mut answer = self.trials.change(|open| {
            let (sender, _) = watch::channel(None);
            let entry = open.entry(trial).or_insert(Open { order, answer: sender });
            entry.answer.subscribe()
        });
        let no_agent = async {
            let since = tokio::time::Instant::now();
            while since.elapsed() < HEARD_WITHIN || self.has_agent_for(&deployment) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let found = tokio::select! {
            found = tokio::time::timeout(AGENT_WITHIN, answer.wait_for(Option::is_some)) => match found {
                Ok(Ok(found)) => found.clone(),
                _ => None,
            },
            () = no_agent => None,
        };
        self.trials.change(|open| open.remove(&trial));
        found
    }

    fn has_agent_for(&self, deployment: &DeploymentName) -> bool {
        let may = |scope: &std::collections::BTreeSet<DeploymentName>| scope.is_empty() || scope.contains(deployment);
        let heard = self.known_agents();
        heard
            .values()
            .any(|agent| agent.silent_ms < AGENT_LOST_MS && may(&agent.scope))
    }

    /// The agent that streams a deployment, if it was heard lately.
    pub(crate) fn streams(&self, state: &State, deployment: &DeploymentName) -> Option<String> {
        let agent = &state.leases.get(deployment)?.agent;
        let heard = self.known_agents();
        let is_there = heard.get(agent).is_some_and(|heard| heard.silent_ms < AGENT_LOST_MS);
        is_there.then(|| agent.clone())
    }
}

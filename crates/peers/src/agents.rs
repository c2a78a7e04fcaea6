//! The agents that this node has heard from, and the connection strings that they try for it.
//!
//! An agent's *scope* is the set of deployments that its key covers; an empty one covers all. The agent with the *lease* of a
//! deployment streams it. In a *trial*, an agent tests a connection string. All of this but the leases is in memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_backup::replica_set::health;
use headwater_cluster::State;
use headwater_cluster::alerts::Problem;
use headwater_cluster::leases::{AGENT_LOST_MS, AgentContact};
use headwater_model::{BackupState, DeploymentName, eviction};
use headwater_protocol::admin::InabilityView;
use headwater_protocol::agent::{DeploymentProblem, EVERY_MEMBER_NEEDED, OrdersRequest, SourceTrial, StreamProblem};
use tokio::time::Instant;

use crate::sharding;

/// How soon a running agent takes up a new deployment. It asks for orders once a second, and the leader grants leases as often.
const TAKEN_UP_WITHIN_MS: i64 = 3_000;
/// The request of an idle agent waits a second for orders, and is recorded again meanwhile.
const ONE_REQUEST_WITHIN: Duration = Duration::from_millis(1_500);
/// How many agents a node remembers.
const AGENTS_REMEMBERED: usize = 256;

/// A deployment, and the member of a sharded cluster.
type StreamKey = (DeploymentName, Option<String>);

fn stream_of(problem: &DeploymentProblem) -> StreamKey {
    (problem.deployment.clone(), problem.member.clone())
}

/// Why a stream is not open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentProblem {
    /// The member of a sharded cluster that it concerns; `None` for what the deployment's connection string leads to.
    pub member: Option<String>,
    /// The problem.
    pub problem: Problem,
}

impl From<Problem> for AgentProblem {
    fn from(problem: Problem) -> AgentProblem {
        AgentProblem { member: None, problem }
    }
}

/// An agent that asked this node for orders.
#[derive(Clone, Debug)]
pub struct KnownAgent {
    /// Its request, which says what it is and where it runs.
    pub request: OrdersRequest,
    /// When its last request arrived.
    pub heard: Instant,
    /// When it last ended a silence in which it counted as lost.
    returned: Option<Instant>,
    /// Since when it cannot open a stream, by this node's clock in milliseconds.
    faults_since: BTreeMap<StreamKey, i64>,
}

/// The agents that asked this node for orders.
#[derive(Debug, Default)]
pub struct KnownAgents {
    /// By their ids and the scopes of their keys: an agent chooses its id, and must not replace one of other deployments.
    agents: BTreeMap<(String, BTreeSet<DeploymentName>), KnownAgent>,
    /// The connection strings that they shall try, by the numbers of the trials.
    pub trials: BTreeMap<u64, SourceTrial>,
}

impl KnownAgents {
    /// Records that an agent asked for orders.
    pub fn record(&mut self, request: OrdersRequest, heard_ms: i64) {
        let agents = &mut self.agents;
        let key = (request.agent.clone(), request.scope.clone());
        let known = agents.get(&key).map(|agent| &agent.faults_since);
        let since = |stream: &StreamKey| known.and_then(|known| known.get(stream)).copied().unwrap_or(heard_ms);
        let streams = request.faults.iter().map(stream_of);
        let faults_since = streams.map(|stream| (stream.clone(), since(&stream)));
        let agent = KnownAgent {
            heard: Instant::now(),
            returned: match agents.get(&key) {
                Some(former) if is_running(former) => former.returned,
                former => former.map(|_| Instant::now()),
            },
            faults_since: faults_since.collect(),
            request,
        };

        // An agent whose key was replaced leaves an entry with its former scope.
        agents.retain(|(id, _), other| *id != key.0 || is_running(other));
        agents.insert(key, agent);

        if agents.len() > AGENTS_REMEMBERED {
            // Agents that have gone leave first.
            let is_any_gone = !agents.values().all(is_running);
            let candidates = agents.iter().filter(|(_, agent)| !is_any_gone || !is_running(agent));
            if let Some((_, key)) = eviction::victim(candidates.map(|(key, agent)| (&key.1, (agent.heard, key)))) {
                agents.remove(&key.clone());
            }
        }
    }

    /// The agent with this id whose key is for the deployment.
    pub fn find(&self, id: &str, deployment: &DeploymentName) -> Option<&KnownAgent> {
        let named = self
            .agents
            .values()
            .filter(|agent| agent.request.agent == id && may_work_for(agent, deployment));
        named.max_by_key(|agent| agent.heard)
    }

    /// The agents that this node has heard from. An id that several keys use has the scopes of all of them.
    pub fn contacts(&self) -> BTreeMap<String, AgentContact> {
        let mut contacts = BTreeMap::<String, AgentContact>::new();
        for ((id, scope), agent) in &self.agents {
            let silent_ms = agent.heard.elapsed().as_millis() as u64;
            let contact = contacts.entry(id.clone()).or_insert_with(|| AgentContact {
                silent_ms,
                has_just_returned: agent.returned.is_some_and(|at| agent.heard - at < ONE_REQUEST_WITHIN),
                scope: scope.clone(),
                abilities: BTreeMap::new(),
            });
            contact.silent_ms = contact.silent_ms.min(silent_ms);
            // The empty scope means all deployments, and must stay empty. It sorts first, so it is never the one added.
            if !contact.scope.is_empty() {
                contact.scope.extend(scope.iter().cloned());
            }

            for source in &agent.request.abilities {
                let of_deployment = contact.abilities.entry(source.deployment.clone()).or_default();
                of_deployment.insert(source.member.clone(), source.ability.clone());
            }
        }
        contacts
    }

    /// The deployments whose sources an agent should probe: those with which it has trouble, or the holder of their lease.
    pub fn to_probe(&self, state: &State, agent: &str) -> BTreeSet<DeploymentName> {
        let mut troubled = BTreeSet::new();
        for known in self.agents.values().filter(|known| is_running(known)) {
            let id = &known.request.agent;
            let holds = |name: &DeploymentName| state.leases.get(name).is_some_and(|lease| lease.agent == *id);

            let sources = known.request.abilities.iter();
            let names = sources
                .filter(|source| source.ability.is_troubled())
                .map(|source| &source.deployment);
            troubled.extend(names.filter(|name| id == agent || holds(name)).cloned());
        }
        troubled
    }

    /// The running agents that cannot stream a source.
    pub fn unable(&self, state: &State) -> Vec<InabilityView> {
        let mut views = Vec::new();
        for KnownAgent { request, .. } in self.agents.values().filter(|agent| is_running(agent)) {
            for source in &request.abilities {
                let name = &source.deployment;
                let is_active = state.deployments.get(name).is_some_and(|deployment| deployment.active);
                let (true, Some(inability)) = (is_active, source.ability.inability()) else {
                    continue;
                };

                views.push(InabilityView {
                    node: None,
                    process: format!("agent {} on {}", request.agent, request.host),
                    deployment: Some(name.clone()),
                    need: match &source.member {
                        Some(member) => format!("the source of {name}/{member}"),
                        None => format!("the source of {name}"),
                    },
                    lasts_seconds: inability.lasts_ms / 1000,
                    reason: inability.reason.clone(),
                });
            }
        }
        views
    }

    /// Why agents cannot open a stream, by deployment, as the leader knows it. Deployments that it cannot judge yet are left out.
    /// An empty list means that nothing is wrong. `leads_for` is how long this node has been the leader.
    pub fn unopened(
        &self,
        state: &State,
        leads_for: Option<Duration>,
        now_ms: i64,
    ) -> BTreeMap<DeploymentName, Vec<AgentProblem>> {
        let faults = self.deployment_problems(state);
        let heard = self.contacts();
        let is_heard = |agent: &str| heard.get(agent).is_some_and(|heard| heard.silent_ms < AGENT_LOST_MS);
        // A new leader cannot call an agent missing before every running one has had time to reach it.
        let has_led_long_enough = leads_for.is_some_and(|span| span.as_millis() >= u128::from(AGENT_LOST_MS));

        let active = state.deployments.iter().filter(|(_, deployment)| deployment.active);
        let decided = active.filter_map(|(name, deployment)| {
            if let Some(reason) = self.rejected_report(state, name) {
                return Some((name, vec![Problem::general(BackupState::Behind, None, reason).into()]));
            }
            let mut own = faults.iter().filter(|fault| fault.deployment == *name).peekable();
            if own.peek().is_some() {
                let problems = own.filter_map(|fault| self.problem_of(state, fault));
                return Some((name, problems.collect()));
            }
            if state.sets_of(name).next().is_some() {
                // The owners of its replica sets know whether an agent streams it.
                return None;
            }

            let is_taken_up = state.leases.get(name).is_some_and(|lease| is_heard(&lease.agent));
            let is_new = now_ms - deployment.created_ms < TAKEN_UP_WITHIN_MS && !heard.is_empty();
            if is_taken_up || is_new {
                Some((name, Vec::new()))
            } else if has_led_long_enough {
                Some((name, vec![self.no_agent(name, deployment.created_ms).into()]))
            } else {
                None
            }
        });
        decided.map(|(name, problems)| (name.clone(), problems)).collect()
    }

    fn no_agent(&self, name: &DeploymentName, since_ms: i64) -> Problem {
        if self.has_agent_for(name) || !self.agents.values().any(is_running) {
            return health::no_agent("", since_ms);
        }
        let reason = format!(
            "the keys of the running agents do not cover {name}: give one the key from `headwater access create \
             agent-{name} --agent --deployment {name}`, or a key with --all-deployments"
        );
        Problem::new(BackupState::NoAgent, Some(since_ms), reason)
    }

    /// Why the last report of a sharded cluster, by the agent that streams it, cannot be recorded.
    fn rejected_report(&self, state: &State, name: &DeploymentName) -> Option<String> {
        let agent = self.find(&state.leases.get(name)?.agent, name)?;
        let report = agent
            .request
            .clusters
            .iter()
            .find(|report| report.deployment == *name)?;
        sharding::rejection(state, report)
    }

    fn problem_of(&self, state: &State, fault: &DeploymentProblem) -> Option<AgentProblem> {
        let stream = stream_of(fault);
        let reported = self.agents.values().filter_map(|agent| agent.faults_since.get(&stream));
        // Only this node's clock counts: a start in the future, by the clock of another, would keep the alert from opening.
        let since_ms = reported.min().copied();
        let mut problem = health::stream_problem(&fault.fault, since_ms)?;

        let was_reached = |member: &String| state.sets_of(&fault.deployment).any(|set| set.set() == member);
        if matches!(fault.fault, StreamProblem::Unreachable { .. }) && !fault.member.iter().all(was_reached) {
            problem.reason = format!("{}. {EVERY_MEMBER_NEEDED}", problem.reason);
        }

        let member = fault.member.clone();
        Some(AgentProblem { member, problem })
    }

    /// The faults that keep agents from finding the replica set of a deployment. If another agent has the lease of the
    /// deployment, a fault is ignored.
    pub fn deployment_problems(&self, state: &State) -> Vec<DeploymentProblem> {
        let streams =
            |agent: &str, name: &DeploymentName| state.leases.get(name).is_none_or(|lease| lease.agent == agent);
        let agents = &self.agents;
        let faults = agents.values().flat_map(|agent| {
            agent
                .request
                .faults
                .iter()
                .map(move |fault| (&agent.request.agent, fault))
        });
        faults
            .filter(|(agent, fault)| streams(agent, &fault.deployment))
            .map(|(_, fault)| fault.clone())
            .collect()
    }

    /// Whether an agent runs that may work for a deployment.
    pub fn has_agent_for(&self, deployment: &DeploymentName) -> bool {
        self.agents
            .values()
            .any(|agent| is_running(agent) && may_work_for(agent, deployment))
    }

    /// The trials for an agent: those of deployments that it streams, and of those that no agent streams.
    pub fn trials_of(&self, state: &State, agent: &str) -> Vec<SourceTrial> {
        let is_for_agent = |trial: &&SourceTrial| {
            let lease = state.leases.get(&trial.deployment);
            lease.is_none_or(|lease| {
                lease.agent == agent || !self.find(&lease.agent, &trial.deployment).is_some_and(is_running)
            })
        };
        self.trials.values().filter(is_for_agent).cloned().collect()
    }
}

fn may_work_for(agent: &KnownAgent, deployment: &DeploymentName) -> bool {
    agent.request.scope.is_empty() || agent.request.scope.contains(deployment)
}

fn is_running(agent: &KnownAgent) -> bool {
    agent.heard.elapsed().as_millis() < u128::from(AGENT_LOST_MS)
}

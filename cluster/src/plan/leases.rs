//! Which agent should stream which deployment.
//!
//! An agent keeps its lease until it is lost, or cannot stream a source that another one has proved to reach.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::DeploymentName;
use headwater_model::ability::{Ability, Needs};

use crate::command::Command;
use crate::state::State;

/// An agent that is silent for so long loses its leases, in milliseconds.
pub const AGENT_LOST_MS: u64 = 4_000;

/// What an agent reports of one deployment: of each member of a sharded cluster, and under `None` of what the connection string
/// leads to.
pub type SourceAbilities = BTreeMap<Option<String>, Ability>;

/// An agent that has reported to this leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentContact {
    /// Milliseconds since its last report.
    pub silent_ms: u64,
    /// Whether it has made only one request since it counted as lost. That always holds for an agent that gets no answers.
    pub has_just_returned: bool,
    /// The deployments that its key may access; empty for all.
    pub scope: BTreeSet<DeploymentName>,
    /// What it reports of the deployments with which any agent has trouble.
    pub abilities: BTreeMap<DeploymentName, SourceAbilities>,
}

impl AgentContact {
    fn can_stream(&self, deployment: &DeploymentName) -> bool {
        self.silent_ms < AGENT_LOST_MS && (self.scope.is_empty() || self.scope.contains(deployment))
    }

    fn abilities_for(&self, deployment: &DeploymentName) -> &SourceAbilities {
        const UNREPORTED: &SourceAbilities = &SourceAbilities::new();
        self.abilities.get(deployment).unwrap_or(UNREPORTED)
    }
}

/// What the agent of a deployment needs. No member is essential, since the others are backed up without it.
fn needs(state: &State, name: &DeploymentName) -> Needs<Option<String>> {
    let deployment = state.deployments.get(name);
    let sharding = deployment.and_then(|deployment| deployment.sharding.as_ref());
    let members = sharding.into_iter().flat_map(|sharding| sharding.present());
    Needs {
        essential: BTreeSet::new(),
        further: members.map(|(set, _)| Some(set.clone())).chain([None]).collect(),
    }
}

/// The leases that the leader should grant. `agents` are those that have reported to it, and `leading_ms` is for how
/// long it leads: an agent that reported to the former leader gets time to report to this one.
pub fn plan(state: &State, agents: &BTreeMap<String, AgentContact>, leading_ms: u64) -> Vec<Command> {
    let mut load: BTreeMap<&str, usize> = BTreeMap::new();
    for agent in agents.keys() {
        let held = state.leases.values().filter(|lease| lease.agent == *agent).count();
        load.insert(agent, held);
    }

    let mut grants = Vec::new();
    for (name, _) in state.deployments.iter().filter(|(_, record)| record.active) {
        let lease = state.leases.get(name);
        let holder = lease.and_then(|lease| agents.get(&lease.agent));
        let of_holder = holder
            .filter(|holder| holder.can_stream(name))
            .map(|holder| holder.abilities_for(name));
        let is_able = |abilities: &SourceAbilities| abilities.values().all(|ability| ability.inability().is_none());
        if of_holder.is_some_and(is_able) || (lease.is_some() && leading_ms < AGENT_LOST_MS) {
            continue;
        }

        let needs = needs(state, name);
        let may_take_over = |contact: &AgentContact| lease.is_none() || !contact.has_just_returned;
        let candidates = agents
            .iter()
            .filter(|(_, contact)| contact.can_stream(name) && may_take_over(contact));
        let candidates = candidates.map(|(agent, contact)| (agent.as_str(), contact.abilities_for(name)));
        let held_by = |agent: &str| load.get(agent).copied();
        let next = match of_holder {
            Some(of_holder) => candidates
                .filter_map(|(agent, abilities)| Some((needs.after_move(of_holder, abilities)?, held_by(agent), agent)))
                .min()
                .map(|(.., agent)| agent),
            // A deployment without an agent waits for no proof.
            None => candidates
                .map(|(agent, abilities)| (needs.troubles(abilities), held_by(agent), agent))
                .min()
                .map(|(.., agent)| agent),
        };
        let Some(agent) = next else { continue };

        load.entry(agent).and_modify(|held| *held += 1);
        grants.push(Command::GrantLease {
            deployment: name.clone(),
            agent: agent.to_owned(),
            expected: lease.map_or(0, |lease| lease.number),
        });
    }
    grants
}

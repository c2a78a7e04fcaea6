//! Which agent should stream which deployment.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::DeploymentName;

use crate::command::Command;
use crate::state::State;

/// An agent that is silent for so long loses its leases, in milliseconds.
pub const AGENT_LOST_MS: u64 = 4_000;

/// An agent that has reported to this leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentContact {
    /// Milliseconds since its last report.
    pub silent_ms: u64,
    /// The deployments that its key may access; empty for all.
    pub scope: BTreeSet<DeploymentName>,
}

impl AgentContact {
    fn can_stream(&self, deployment: &DeploymentName) -> bool {
        self.silent_ms < AGENT_LOST_MS && (self.scope.is_empty() || self.scope.contains(deployment))
    }
}

/// The leases that the leader should grant. `agents` are those that have reported to it, and `leading_ms` is for how
/// long it leads: an agent that reported to the former leader gets time to report to this one.
pub fn plan(state: &State, agents: &BTreeMap<String, AgentContact>, leading_ms: u64) -> Vec<Command> {
    let can_stream = |agent: &str, deployment| agents.get(agent).is_some_and(|contact| contact.can_stream(deployment));

    let mut load: BTreeMap<&str, usize> = BTreeMap::new();
    for agent in agents.keys() {
        let held = state.leases.values().filter(|lease| lease.agent == *agent).count();
        load.insert(agent, held);
    }

    let mut grants = Vec::new();
    for deployment in state
        .deployments
        .iter()
        .filter(|(_, record)| record.active)
        .map(|(name, _)| name)
    {
        let lease = state.leases.get(deployment);
        if lease.is_some_and(|lease| can_stream(&lease.agent, deployment) || leading_ms < AGENT_LOST_MS) {
            continue;
        }

        let candidates = load.iter_mut().filter(|(agent, _)| can_stream(agent, deployment));
        let Some((agent, held)) = candidates.min_by_key(|(agent, held)| (**held, **agent)) else {
            continue;
        };
        *held += 1;
        grants.push(Command::GrantLease {
            deployment: deployment.clone(),
            agent: (*agent).to_owned(),
            expected: lease.map_or(0, |lease| lease.number),
        });
    }
    grants
}

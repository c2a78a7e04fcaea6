//! Leases are granted.

use headwater_model::{DeploymentName, limits};

use crate::queries::deployments;
use crate::records::leases::Lease;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(crate) fn grant(state: &mut State, deployment: &DeploymentName, agent: &str, expected: u64) -> Answer {
    deployments::find(state, deployment)?;
    if agent.is_empty() || agent.len() > limits::NAME_MAX_BYTES {
        return Err(Response::refused(
            RejectionKind::Limit,
            "the agent id is empty or too long",
        ));
    }

    let present = state.leases.get(deployment);
    if present.is_some_and(|lease| lease.agent == agent) {
        return Ok(Response::Done);
    }
    let number = present.map_or(0, |lease| lease.number);
    if number != expected {
        let message = format!("the lease of {deployment} is number {number}, not {expected}");
        return Err(Response::refused(RejectionKind::Stale, message));
    }

    state.last_lease = state.last_lease.saturating_add(1);
    let lease = Lease {
        agent: agent.to_owned(),
        number: state.last_lease,
    };
    state.leases.insert(deployment.clone(), lease);
    Ok(Response::Done)
}

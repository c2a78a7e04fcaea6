//! An agent stops the balancer of a sharded cluster for a checkpoint, and later restores its mode. It reports each step.

use headwater_model::{DeploymentName, limits};

use super::checkpoints;
use crate::queries::deployments;
use crate::records::balancer::{BalancerStep, OFF};
use crate::records::checkpoints::BalancerState;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

/// Changes whether the balancer is stopped for checkpoints. A mode that is still to be restored is restored all the
/// same.
pub(crate) fn set(state: &mut State, name: &DeploymentName, stop: bool) -> Answer {
    deployments::find(state, name)?.balancer.stop = stop;
    Ok(Response::Done)
}

pub(crate) fn record_outcome(state: &mut State, name: &DeploymentName, step: u64, outcome: &BalancerStep) -> Answer {
    let balancer = &mut deployments::find(state, name)?.balancer;
    if balancer.step != step {
        let message = format!("step {step} of the balancer of {name} has ended");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let for_checkpoint = match outcome {
        BalancerStep::Found(mode) if mode == OFF => Some(BalancerState::Stopped),
        BalancerStep::Found(mode) => {
            balancer.owed = Some(shorten(mode, limits::NAME_MAX_BYTES));
            None
        }
        BalancerStep::Stopped => Some(BalancerState::Stopped),
        BalancerStep::Failed(reason) => Some(BalancerState::Failed(shorten(reason, limits::PROBLEM_MAX_BYTES / 2))),
        BalancerStep::PutBack => {
            balancer.owed = None;
            None
        }
    };

    balancer.step += 1;
    if let Some(for_checkpoint) = for_checkpoint {
        checkpoints::balancer_stopped(state, name, for_checkpoint);
    }
    Ok(Response::Done)
}

//! The balancer of a sharded cluster: stopped during checkpoints if a user wants that, and always put back. Pure.
//!
//! | step | by | what becomes durable |
//! |---|---|---|
//! | read its mode | the agent of the config servers | [`BalancerStep::Found`]: the mode, *before* any change |
//! | stop it | the same | [`BalancerStep::Stopped`]: the checkpoint goes on |
//! | it cannot be stopped | the same, or the leader after [`PATIENCE_MS`] | [`BalancerStep::Failed`]: it goes on in doubt |
//! | put it back | the same, once no checkpoint needs it stopped | [`BalancerStep::PutBack`]: no mode is left |
//!
//! The mode to restore is part of the deployment. So it is restored after every checkpoint, complete or failed, also if
//! the agent or a daemon has crashed and others have taken over. Every step has a number, and a report about an earlier
//! step is refused.

use headwater_model::{ReplicaSetId, SnapshotId};

use crate::queries::checkpoints;
use crate::records::balancer::{Balancer, BalancerStep};
use crate::records::checkpoints::BalancerState;
use crate::state::State;

/// If the balancer is not stopped this long after the checkpoint was opened, the checkpoint goes on without that, in
/// milliseconds.
pub const PATIENCE_MS: i64 = 30_000;

/// An order for the agent of the config servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Report the mode of the balancer.
    Look,
    /// Stop it, and wait for the end of its round.
    Stop,
    /// Put it back to this mode.
    PutBack(String),
}

/// The order for the agent of a replica set, with the number of the step.
pub fn wanted(state: &State, set: &ReplicaSetId) -> Option<(u64, Wanted)> {
    if checkpoints::config_server_set(state, set.deployment()).as_ref() != Some(set) {
        return None;
    }

    let balancer = &state.deployments.get(set.deployment())?.balancer;
    let open = checkpoints::open_of(state, set.deployment()).map(|(_, checkpoint)| &checkpoint.quiet);
    let wanted = match (open, &balancer.owed) {
        (Some(BalancerState::Wanted), None) => Wanted::Look,
        (Some(BalancerState::Wanted), Some(_)) => Wanted::Stop,
        (Some(BalancerState::Stopped), _) | (_, None) => return None,
        (_, Some(mode)) => Wanted::PutBack(mode.clone()),
    };
    Some((balancer.step, wanted))
}

/// The report that the leader submits if a balancer is not stopped in time: the checkpoint goes on without that.
pub(crate) fn timeout_report(balancer: &Balancer, id: &SnapshotId) -> (u64, BalancerStep) {
    let reason = format!("it was not stopped within {} s for checkpoint {id}", PATIENCE_MS / 1000);
    (balancer.step, BalancerStep::Failed(reason))
}

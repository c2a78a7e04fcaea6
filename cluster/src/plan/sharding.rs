//! Turns what an agent found at a sharded cluster into a command, if it is new.

use headwater_model::DeploymentName;

use crate::command::Command;
use crate::records::sharding::{Sharding, merged};
use crate::state::State;

/// Time between the checkpoints of a cluster that was added without an interval, in seconds.
pub const CHECKPOINT_INTERVAL_S: u64 = 15 * 60;

/// The command that records what an agent found, if it is new. `default_interval_s` is the interval of deployments that
/// are added without one; a sharded cluster gets [`CHECKPOINT_INTERVAL_S`] instead.
pub fn plan(state: &State, name: &DeploymentName, found: &Sharding, default_interval_s: u64) -> Option<Command> {
    let deployment = state.deployments.get(name)?;
    let known = deployment.sharding.as_ref();
    if known.is_some_and(|known| merged(known, found) == *known) {
        return None;
    }

    let has_default_interval = known.is_none() && deployment.schedule.timetable.interval_s == default_interval_s;
    Some(Command::SetSharding {
        name: name.clone(),
        found: found.clone(),
        interval_s: has_default_interval.then_some(CHECKPOINT_INTERVAL_S),
    })
}

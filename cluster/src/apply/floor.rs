//! The floor is set and lowered, and schedules rise to it.

use headwater_model::retention::Floor;

use crate::command::{Command, TrashCommand};
use crate::plan::floor::longest_interval_s;
use crate::state::State;

/// Raises the floor at once, and begins the wait for what `wanted` lowers.
pub(super) fn set(state: &mut State, wanted: Floor) {
    let deletions = &mut state.deletions;
    deletions.floor = deletions.floor.joined(&wanted);

    if deletions.floor == wanted || deletions.delay_ms() == 0 {
        deletions.floor = wanted;
        deletions.floor_lowering = None;
    } else if deletions.floor_lowering.is_none_or(|(pending, _)| pending != wanted) {
        deletions.floor_lowering = Some((wanted, deletions.delay_ms()));
        // Time that was measured before must not count towards this wait.
        deletions.round = deletions.round.wrapping_add(1);
    }
}

/// Counts time towards the wait for a lower floor.
pub(super) fn count_down(state: &mut State, elapsed_ms: u64) {
    let deletions = &mut state.deletions;
    match deletions.floor_lowering.take() {
        Some((lower, left_ms)) if left_ms > elapsed_ms => {
            deletions.floor_lowering = Some((lower, left_ms - elapsed_ms))
        }
        Some((lower, _)) => deletions.floor = lower,
        None => {}
    }
}

/// Raises the schedules that a command may have left below the floor.
pub(super) fn after_command(state: &mut State, command: &Command) {
    let floor = state.deletions.floor;
    let brings_schedules = matches!(
        command,
        Command::AddDeployment { .. }
            | Command::SetSharding { .. }
            | Command::Recover { .. }
            | Command::Trash(TrashCommand::SetFloor(_) | TrashCommand::Restore { .. })
    );
    if floor.is_empty() || !brings_schedules {
        return;
    }

    let longest_s = longest_interval_s(&floor).unwrap_or(u64::MAX);
    for name in Vec::from_iter(state.deployments.keys().cloned()) {
        if let Some(deployment) = state.deployments.get_mut(&name) {
            let schedule = &mut deployment.schedule;
            schedule.retention = floor.raise(schedule.retention);
            schedule.timetable.interval_s = schedule.timetable.interval_s.min(longest_s);
        }
    }
}

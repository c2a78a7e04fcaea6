//! What the leader does about checkpoints: it opens those that are due, begins new attempts, and ends those that can
//! never be completed.

use headwater_model::{DeploymentName, SnapshotId, limits};

use super::balancer;
use crate::command::Command;
use crate::queries::checkpoints::{open_of, ready_members};
use crate::records::checkpoints::{Checkpoint, Part, Stage};
use crate::state::State;
use crate::times::is_misdated;

/// A checkpoint fails if a leader sees one attempt at it for this long, in milliseconds. So heads stand still for this
/// long at most, or a little longer when leaders change.
pub const PATIENCE_MS: i64 = 120_000;

/// Plans the next step of every open checkpoint, and opens those that are due. `stage_ms` returns for how long this
/// leader has seen a checkpoint at its stage; the checkpoint's own time may be by the clock of another node. `new_id`
/// names a new one.
pub fn plan(
    state: &State,
    now_ms: i64,
    stage_ms: impl Fn(&DeploymentName, &SnapshotId) -> i64,
    mut new_id: impl FnMut() -> Option<SnapshotId>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    for (name, deployment) in &state.deployments {
        if deployment.sharding.is_none() {
            continue;
        }
        if let Some((id, checkpoint)) = open_of(state, name) {
            commands.extend(next_step(state, name, id, checkpoint, stage_ms(name, id)));
            continue;
        }

        let last_ms = state.checkpoints.get(name).and_then(|all| all.last_ms);
        let is_due = last_ms
            .is_none_or(|last| is_misdated(last, now_ms) || deployment.schedule.timetable.next_after(last) <= now_ms);
        if is_due
            && ready_members(state, name).is_ok()
            && let Some(id) = new_id()
        {
            commands.push(Command::OpenCheckpoint {
                name: name.clone(),
                id,
                reason: "schedule".to_owned(),
                asked_ms: now_ms,
            });
        }
    }
    commands
}

fn next_step(
    state: &State,
    name: &DeploymentName,
    id: &SnapshotId,
    checkpoint: &Checkpoint,
    stage_ms: i64,
) -> Option<Command> {
    if let Some(why) = failure_reason(state, name, checkpoint, stage_ms) {
        return Some(Command::FailCheckpoint {
            name: name.clone(),
            id: id.clone(),
            why,
        });
    }

    match checkpoint.stage() {
        Stage::Rest(attempt) if stage_ms >= retry_delay_ms(attempt) => Some(Command::ResumeCheckpoint {
            name: name.clone(),
            id: id.clone(),
            attempt,
        }),
        Stage::Balancer if stage_ms >= balancer::PATIENCE_MS => {
            let (step, outcome) = balancer::timeout_report(&state.deployments.get(name)?.balancer, id);
            Some(Command::ReportBalancer {
                name: name.clone(),
                step,
                outcome,
            })
        }
        Stage::Rest(_) | Stage::Balancer | Stage::Attempt(_) => None,
    }
}

/// The pause before an attempt. It doubles: most operations end soon, but a rename may wait a minute for a lock, and
/// every attempt writes images.
fn retry_delay_ms(attempt: u32) -> i64 {
    let doubled = limits::CHECKPOINT_REST_MS << attempt.saturating_sub(1).min(16);
    doubled.min(limits::CHECKPOINT_REST_MAX_MS)
}

/// Why an open checkpoint can never be completed; `None` as long as it can.
fn failure_reason(state: &State, name: &DeploymentName, checkpoint: &Checkpoint, stage_ms: i64) -> Option<String> {
    let members = match ready_members(state, name) {
        Err(reason) => return Some(reason),
        Ok(members) => members,
    };
    for (set, incarnation) in &members {
        match checkpoint.members.get(set) {
            None => return Some(format!("{set} joined the cluster meanwhile")),
            Some(part) if part.incarnation != *incarnation => {
                return Some(format!("{set} began a new initial sync meanwhile"));
            }
            Some(_) => {}
        }
    }
    if let Some(gone) = checkpoint.members.keys().find(|set| !members.contains_key(*set)) {
        return Some(format!("{gone} left the cluster meanwhile"));
    }

    if !checkpoint.concerns_members() || stage_ms < PATIENCE_MS {
        return None;
    }

    let without = |is_without: fn(&Part) -> bool| -> Vec<&str> {
        let parts = checkpoint.members.iter().filter(|(_, part)| is_without(part));
        parts.map(|(set, _)| set.as_str()).collect()
    };
    let without_noop = without(|part| part.noop.is_none());
    let without_image = without(|part| part.image.is_none());

    let late = if !without_noop.is_empty() {
        format!(
            "the oplog of {} has no entry for the checkpoint",
            without_noop.join(", ")
        )
    } else {
        format!(
            "the head of {} has not reached the time of the checkpoint",
            without_image.join(", ")
        )
    };
    Some(format!(
        "{late} after {} s: see `headwater status` for its agent and its lag",
        PATIENCE_MS / 1000
    ))
}

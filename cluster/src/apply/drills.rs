//! Records the drills of a deployment.

use headwater_model::{DeploymentName, limits};

use crate::command::Command;
use crate::queries::deployments::find;
use crate::records::drills::{Drill, DrillEvent};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::restores::{Restore, RestoreState};
use crate::state::State;
use crate::text::shorten;

pub(crate) fn record(state: &mut State, name: &DeploymentName, event: &DrillEvent) -> Answer {
    if let DrillEvent::Begun(id) = event
        && (state.restores.get(id)).is_none_or(|restore| restore.replica_set.deployment() != name)
    {
        let message = format!("{name} has no restore {id}");
        return Err(Response::refused(RejectionKind::NotFound, message));
    }

    let drills = &mut find(state, name)?.drills;
    match event {
        DrillEvent::Begun(id) => {
            drills.running = Some(*id);
            // A small restore may have ended already.
            end_with_restore(state, *id, None);
        }
        DrillEvent::Ended(drill) => {
            drills.running.take_if(|running| Some(*running) == drill.restore);
            let failure = drill.failure.as_deref();
            drills.last = Some(Drill {
                failure: failure.map(|text| shorten(text, limits::RESTORE_REMARK_MAX_BYTES)),
                ..drill.clone()
            });
        }
    }
    Ok(Response::Done)
}

/// Ends a drill with its restore. The command's own report follows, unless that process has died.
pub(crate) fn after_command(state: &mut State, command: &Command) {
    match command {
        Command::UpdateRestore { id, .. } | Command::CancelRestore { id, .. } => end_with_restore(state, *id, None),
        // The verdict on a data directory comes long after the end of its stream.
        Command::RecordReadBack { summary, .. } => end_with_restore(state, summary.id, Some(summary.ended_ms)),
        _ => {}
    }
}

fn end_with_restore(state: &mut State, id: u64, verdict_ms: Option<i64>) {
    let Some(restore) = state.restores.get(&id) else { return };
    let name = restore.replica_set.deployment().clone();
    let is_drill = (state.deployments.get(&name)).is_some_and(|deployment| deployment.drills.running == Some(id));

    if is_drill
        && let Some(drill) = result_of(id, restore, verdict_ms)
        && let Some(deployment) = state.deployments.get_mut(&name)
    {
        deployment.drills.running = None;
        deployment.drills.last = Some(drill);
    }
}

/// `None` while the restore runs, or waits for its verdict.
fn result_of(id: u64, restore: &Restore, verdict_ms: Option<i64>) -> Option<Drill> {
    // The restore's own error may quote a document, and alerts reach people who may not read those.
    let failure = match restore.state {
        RestoreState::Running => return None,
        RestoreState::Finished => restore.read_back_json.as_ref().map(|_| None)?,
        RestoreState::Failed => Some("its restore has failed".to_owned()),
        RestoreState::Cancelled => Some("its restore was cancelled".to_owned()),
    };
    Some(Drill {
        restore: Some(id),
        ended_ms: verdict_ms.or(restore.ended_ms).unwrap_or(restore.created_ms),
        failure,
    })
}

//! Drills, as their commands report them and as users see them.

use headwater_cluster::drills::{Drill, DrillEvent};
use headwater_cluster::times::rfc3339;
use headwater_cluster::{Command, State};
use headwater_daemon_context::submit::submit;
use headwater_model::DeploymentName;
use headwater_protocol::drills::{DrillReport, DrillStatus, DrillVerdict, DrillView};
use headwater_protocol::error::RequestError;

use crate::restores::Restores;

impl Restores {
    /// Records that a drill has begun its restore, or has ended.
    pub async fn record_drill(&self, name: &DeploymentName, report: DrillReport) -> Result<DrillStatus, RequestError> {
        self.ctx.known(name)?;
        let command = Command::RecordDrill {
            name: name.clone(),
            event: event_of(report, self.ctx.now_ms())?,
        };
        submit(&self.ctx.control, command).await?;

        let last = last_drill(&self.ctx.control.state(), name);
        Ok(DrillStatus { last })
    }
}

fn event_of(report: DrillReport, now_ms: i64) -> Result<DrillEvent, RequestError> {
    let failure = match (report.verdict, report.restore) {
        (None, Some(id)) => return Ok(DrillEvent::Begun(id)),
        (None, None) => {
            return Err(RequestError::invalid(
                "a drill's report needs `restore`, `verdict`, or both",
            ));
        }
        (Some(DrillVerdict::Passed), _) => None,
        (Some(DrillVerdict::Failed), _) => Some(report.reason.unwrap_or_else(|| "it gave no reason".to_owned())),
    };
    Ok(DrillEvent::Ended(Drill {
        restore: report.restore,
        ended_ms: now_ms,
        failure,
    }))
}

/// The last drill of a deployment that has ended.
pub(crate) fn last_drill(state: &State, name: &DeploymentName) -> Option<DrillView> {
    let drill = state.deployments.get(name)?.drills.last.as_ref()?;
    Some(DrillView {
        ended: rfc3339(drill.ended_ms),
        verdict: match drill.failure {
            None => DrillVerdict::Passed,
            Some(_) => DrillVerdict::Failed,
        },
        reason: drill.failure.clone(),
        restore: drill.restore,
    })
}

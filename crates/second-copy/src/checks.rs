//! The checks of copies that users have asked for. Each is a maintenance job that reports its result.

use headwater_cluster::integrity::{CheckKind, CheckProgress, CheckState};
use headwater_cluster::{Command, State};
use headwater_daemon_context::context::NodeContext;
use headwater_model::{ReplicaSetId, limits, redact};
use headwater_store::objects::StoreError;

use super::blocks::Maintained;

/// A check that waits or runs.
#[derive(Clone, Debug)]
pub struct AskedCheck {
    /// The replica set, by the name of its deployment.
    pub set: ReplicaSetId,
    number: u64,
    pub copy: String,
    pub full: bool,
    pub asked_ms: i64,
}

/// The checks that wait or run, for all copies.
pub fn running(state: &State) -> impl Iterator<Item = AskedCheck> {
    state.integrity.iter().flat_map(|(set, known)| {
        let running = known.checks.iter().filter(|(_, check)| check.is_running());
        running.filter_map(|(number, check)| match &check.kind {
            CheckKind::Copy { name, full } => Some(AskedCheck {
                set: set.clone(),
                number: *number,
                copy: name.clone(),
                full: *full,
                asked_ms: check.asked_ms,
            }),
            _ => None,
        })
    })
}

impl AskedCheck {
    /// Records its result.
    pub async fn end(&self, ctx: &NodeContext, outcome: Result<&Maintained, &str>) -> Result<(), StoreError> {
        let Some(epoch) = ctx
            .control
            .state()
            .replica_sets
            .get(&self.set)
            .map(|record| record.epoch)
        else {
            return Ok(());
        };

        let mut standing = Box::new(CheckProgress {
            ended_ms: Some(ctx.now_ms()),
            took_ms: ctx.now_ms().abs_diff(self.asked_ms),
            ..CheckProgress::default()
        });
        match outcome {
            Ok(done) => {
                standing.state = CheckState::Finished;
                standing.counts = done.counts;
                standing.faults = done.damage.len() as u64;
                standing.repaired = done.healed.len() as u64;
                let healed = done
                    .healed
                    .iter()
                    .map(|what| format!("the copy had lost {what}; repaired"));
                standing.findings = done
                    .damage
                    .iter()
                    .cloned()
                    .chain(healed)
                    .take(limits::CHECK_FINDINGS_KEPT)
                    .collect();
            }
            Err(reason) => {
                standing.state = CheckState::Failed;
                standing.error = Some(redact::text(reason));
            }
        }

        let command = Command::UpdateCheck {
            set: self.set.clone(),
            epoch,
            number: self.number,
            standing,
        };
        let answer = ctx.control.submit(command).await;
        answer
            .map(drop)
            .map_err(|error| StoreError::unavailable("the control state", error))
    }
}

/// Fails each running check if `reason` returns one for the name of its copy. The other checks go on.
pub async fn fail_if(ctx: &NodeContext, reason: impl Fn(&str) -> Option<String>) -> Result<(), StoreError> {
    for check in Vec::from_iter(running(&ctx.control.state())) {
        if let Some(reason) = reason(&check.copy) {
            check.end(ctx, Err(&reason)).await?;
        }
    }
    Ok(())
}

//! `restore --drill` and `--max-age`: judges whether a backup is of use, and tells the daemons the result.

use std::sync::{Arc, OnceLock};

use clap::Args;
use clap::builder::BoolishValueParser;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, readable};
use headwater_protocol::admin::{RestorePlanView, RestoreView};
use headwater_protocol::drills::{DrillReport, DrillStatus, DrillVerdict};

use crate::cli::support::deployment_name::Named;
use crate::cli::support::follower::whole_seconds;
use crate::cli::support::typed_time;
use crate::{output, restore_point};

/// The options of a restore that runs unattended. Clones share what it has found out.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Drills")]
pub struct Drill {
    /// Treat this verified restore as a drill: fail with code 8 if it brings no document or lies after a loss, and
    /// report the result to the daemons, which alert on a failure
    #[arg(long, env = "HEADWATER_DRILL", value_parser = BoolishValueParser::new())]
    drill: bool,
    /// Fail with code 8 if the point in time is older than this, such as 1d
    #[arg(long, value_name = "DURATION", env = "HEADWATER_MAX_AGE", value_parser = whole_seconds)]
    max_age: Option<u64>,
    #[arg(skip)]
    found: Arc<Found>,
}

/// What the report of a drill needs, beside the exit code.
#[derive(Debug, Default)]
struct Found {
    /// Its restore, if the daemons have one.
    restore: OnceLock<u64>,
    /// Why the backup is of no use.
    defect: OnceLock<String>,
}

impl Drill {
    /// Whether the restore is a drill.
    pub fn is_on(&self) -> bool {
        self.drill
    }

    /// Rejects a drill that would prove nothing.
    pub(super) fn require_verified(&self, verify: bool, follows: bool) -> Outcome {
        if self.drill && (!verify || follows) {
            let error = CommandError::new(Exit::Usage, "a drill is a restore that reads its target back, and ends");
            return Err(error.help("use --drill or HEADWATER_DRILL with --verify, and without --follow"));
        }
        Ok(())
    }

    /// Rejects a plan whose point in time is too old, or, in a drill, lies after a loss.
    pub(super) async fn judge_plan(&self, client: &Client, name: &DeploymentName, plan: &RestorePlanView) -> Outcome {
        if let Some(max_age_s) = self.max_age {
            let now_ms = typed_time::source_now_ms(client, name).await;
            let age_s = u64::try_from(now_ms / 1000 - i64::from(plan.at.t)).unwrap_or(0);
            if age_s > max_age_s {
                let defect = format!(
                    "the point in time {} is {} old, and --max-age allows {}",
                    restore_point::position(plan.at),
                    readable::seconds(age_s),
                    readable::seconds(max_age_s)
                );
                return Err(self
                    .reject(defect)
                    .help("check that the backup advances, with `headwater status`"));
            }
        }

        match plan.after_losses.first() {
            Some(loss) if self.drill => {
                let help = format!("if the loss was intended, release its hold: see `headwater hold list {name}`");
                Err(self.reject(loss.to_string()).help(help))
            }
            _ => Ok(()),
        }
    }

    /// Rejects a drill that has compared no document.
    pub(super) fn judge_result(&self, done: &RestoreView) -> Outcome {
        let is_empty = done.verification.as_ref().is_some_and(|report| report.documents == 0);
        if self.drill && is_empty {
            let error = self.reject("the restore has brought no document, so it proves nothing".to_owned());
            return Err(error.help("check the drill's options, and that the backup's source is the right one"));
        }
        Ok(())
    }

    fn reject(&self, defect: String) -> CommandError {
        self.found.defect.get_or_init(|| defect.clone());
        CommandError::new(Exit::NotRestorable, defect)
    }

    /// Marks a restore as that of a drill, so that the daemons learn of its failure even if this process dies.
    pub(super) async fn announce(&self, client: &Client, started: &RestoreView) {
        if !self.drill || client.is_of_own_process {
            return;
        }

        self.found.restore.get_or_init(|| started.id);
        let report = DrillReport {
            restore: Some(started.id),
            verdict: None,
            reason: None,
        };
        // The report at the end says so if the daemons cannot be told.
        _ = send(client, started.plan.replica_set.deployment(), &report).await;
    }

    /// Tells the daemons how the drill has ended. The result holds even if they cannot be told.
    pub async fn report(&self, daemons: Outcome<Client>, source: Option<Named>, outcome: &Outcome) {
        let reason = self.failure(outcome);
        let report = DrillReport {
            restore: self.found.restore.get().copied(),
            verdict: Some(match reason {
                None => DrillVerdict::Passed,
                Some(_) => DrillVerdict::Failed,
            }),
            reason,
        };

        let sending = async {
            let client = daemons?;
            let source = Named::or_only(&client, source).await?;
            send(&client, &source.deployment, &report).await
        };
        if let Err(error) = sending.await {
            output::remark(&format!(
                "warning: no daemon knows the result of this drill: {}",
                error.message
            ));
        }
    }

    /// Why the drill has failed, for an alert. The message of an error stays in the log, since it may quote a document.
    fn failure(&self, outcome: &Outcome) -> Option<String> {
        let exit = outcome.as_ref().err().map(|error| error.exit)?;
        // A private server cannot create search indexes, for example. All else was restored and verified.
        if exit == Exit::Incomplete {
            return None;
        }

        let by_code = || format!("its command exited with code {} ({})", exit.code(), exit.name());
        Some(self.found.defect.get().cloned().unwrap_or_else(by_code))
    }
}

async fn send(client: &Client, name: &DeploymentName, report: &DrillReport) -> Outcome<DrillStatus> {
    client
        .post_idempotent(&format!("/api/v1/deployments/{name}/drills"), report)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exit_code_but_0_and_12_fails_a_drill_without_quoting_its_error() {
        let drill = Drill {
            drill: true,
            max_age: None,
            found: Arc::default(),
        };
        assert_eq!(drill.failure(&Ok(())), None);
        for exit in Exit::ALL.into_iter().filter(|exit| *exit != Exit::Ok) {
            let failure = drill.failure(&Err(CommandError::new(exit, "a secret")));
            assert_eq!(failure.is_none(), exit == Exit::Incomplete);
            assert!(!failure.unwrap_or_default().contains("secret"));
        }
    }
}

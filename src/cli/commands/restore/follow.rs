//! Follows a restore until it ends.

use std::time::Duration;

use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_point_in_time::rules::FAILED_BY_DOUBT;
use headwater_protocol::admin::{RestoreState, RestoreView};
use headwater_protocol::follow::FollowerState;

use crate::cli::commands::restore::verdict;
use crate::cli::commands::restores;
use crate::cli::support::follower;
use crate::cli::support::progress::Progress;
use crate::signals;

/// Pause between two looks at a running restore.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The same during a promotion, for which applications wait.
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many requests in a row may fail before the command stops following the restore: with the usual pause, a minute.
const MAX_FAILED_POLLS: u32 = 120;

/// The advice for a restore without a daemon, which nothing can resume.
const BEGIN_AGAIN: &str = "what it wrote stays at the target; the same command with --drop starts over";

/// Shows the progress of a restore until it ends. Ctrl-C ends this command, not the restore.
pub async fn follow(client: &Client, id: u64) -> Outcome<RestoreView> {
    let mut progress = Progress::start();
    let outcome = tokio::select! {
        outcome = watch(client, id, &mut progress) => outcome,
        () = signals::stop_requested() => if client.is_of_own_process {
            Err(CommandError::new(Exit::Interrupted, "the restore ends with this command").help(BEGIN_AGAIN))
        } else {
            let error = CommandError::new(Exit::Interrupted, format!("restore {id} continues without this command"));
            let help = format!("follow it again with `headwater restores wait {id}`; end it with `headwater restores cancel {id}`");
            Err(error.help(help))
        }
    };
    progress.end();
    outcome
}

async fn watch(client: &Client, id: u64, progress: &mut Progress) -> Outcome<RestoreView> {
    let mut failed = 0;
    let mut held_up_by = None;
    let mut is_wait_shown = false;
    loop {
        let mut pause = POLL_INTERVAL;
        match restores::of(client, id).await {
            Ok(view) => {
                failed = 0;
                if view
                    .follower
                    .as_ref()
                    .is_some_and(|follower| follower.state == FollowerState::Promoting)
                {
                    pause = PROMOTION_POLL_INTERVAL;
                }

                if view.state == RestoreState::Running && view.error != held_up_by {
                    let cancel = if client.is_of_own_process {
                        "retrying until this command is interrupted".to_owned()
                    } else {
                        format!("retrying until `headwater restores cancel {id}`")
                    };
                    if let Some(reason) = &view.error {
                        progress.say(&format!("held up: {reason} ({cancel})"));
                    }
                    held_up_by.clone_from(&view.error);
                }

                if let Some(other) = view.waits_for
                    && !is_wait_shown
                {
                    progress.say(&format!(
                        "restore {other} of the same replica set comes first; this one begins when it ends"
                    ));
                    is_wait_shown = true;
                }

                let step = view.step.clone();
                let done = view.bytes_done;
                let total = view.bytes_total;
                match ended(view) {
                    Some(Err(error)) if client.is_of_own_process => return Err(error.help(BEGIN_AGAIN)),
                    Some(end) => return end,
                    None => progress.show(&step, done, total),
                }
            }
            Err(error) if is_transient(&error) && failed < MAX_FAILED_POLLS => failed += 1,
            Err(error) => {
                return Err(error.help(format!(
                    "restore {id} may still be running; `headwater restores wait {id}` follows it"
                )));
            }
        }
        tokio::time::sleep(pause).await;
    }
}

fn is_transient(error: &CommandError) -> bool {
    matches!(error.exit, Exit::Unreachable | Exit::Retry)
}

/// The result of a restore; `None` while it runs. One whose target differs is a result too, since its report is printed.
pub fn ended(view: RestoreView) -> Option<Outcome<RestoreView>> {
    match view.state {
        RestoreState::Running if follower::is_standing_by(&view) => Some(Ok(view)),
        RestoreState::Running => None,
        RestoreState::Finished => Some(Ok(view)),
        RestoreState::Cancelled => Some(Err(CommandError::new(
            Exit::Failed,
            format!("restore {} was cancelled; what it wrote stays at the target", view.id),
        ))),
        RestoreState::Failed if verdict::differs(&view) => Some(Ok(view)),
        RestoreState::Failed => {
            let reason = view.error.unwrap_or_else(|| "the daemon reported no cause".to_owned());
            let message = format!("restore {} failed: {reason}", view.id);
            if reason.starts_with(FAILED_BY_DOUBT) {
                return Some(Err(
                    CommandError::new(Exit::Failed, message).help("fix the rules, and restore again")
                ));
            }

            let exit = if view.step == "verifying" {
                Exit::Verification
            } else {
                Exit::Failed
            };
            let error = CommandError::new(exit, message);
            let help = format!(
                "fix the cause, then continue where it stopped with `headwater restores resume {}`",
                view.id
            );
            // An interrupted archive cannot be resumed, so the advice would be wrong.
            Some(Err(if ["archive", "dbpath"].contains(&view.plan.to.as_str()) {
                error
            } else {
                error.help(help)
            }))
        }
    }
}

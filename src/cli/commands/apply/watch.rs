//! `apply --watch`: sends a changed password or setting without anybody running the command again.

use std::time::Duration;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::errln;
use tokio::time::Instant;

use super::Apply;
use crate::cli::support::global::Global;
use crate::output::advice;
use crate::signals;

/// Kubernetes takes up to a minute to update a mounted Secret, so reading more often would gain nothing.
const READ_EVERY: Duration = Duration::from_secs(2);
/// The longest pause after a failure. A new password may reach its file before it reaches the database, but each attempt adds
/// to the audit log.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Runs until it is asked to stop. Only a mistake that is there at the start ends it.
pub async fn run(command: &Apply, global: &Global) -> Outcome {
    if command.file.as_os_str() == "-" {
        return Err(CommandError::new(Exit::Usage, "--watch cannot read standard input again").help("name a file"));
    }

    // Fail at once if the connection options are wrong.
    global.client()?;
    let mut wanted = command.read()?;

    let follow = async {
        // When to apply the file next. `None` while its current content is applied.
        let mut due = Some(Instant::now());
        let mut pause = READ_EVERY;
        let mut reported_error: Option<String> = None;
        loop {
            if due.is_some_and(|due| due <= Instant::now()) {
                // The key and the authorities may have been renewed too.
                let outcome = match global.client() {
                    Ok(client) => command.apply(&client, &wanted, global.output).await,
                    Err(error) => Err(error),
                };
                due = None;
                if let Err(error) = outcome {
                    pause = LONGEST_PAUSE.min(pause * 2);
                    let message = advice::completed(&error.one_line());
                    errln!("error: {message}; trying again in {} s", pause.as_secs());
                    due = Some(Instant::now() + pause);
                }
            }

            tokio::time::sleep(READ_EVERY).await;
            match command.read() {
                Ok(found) => {
                    reported_error = None;
                    if found != wanted {
                        wanted = found;
                        due = Some(Instant::now());
                        pause = READ_EVERY;
                    }
                }
                Err(error) => {
                    let message = error.one_line();
                    if reported_error.as_ref() != Some(&message) {
                        errln!("error: {message}; waiting for a change");
                    }
                    reported_error = Some(message);
                }
            }
        }
    };

    tokio::select! {
        () = signals::stop_requested() => Ok(()),
        never = follow => never,
    }
}

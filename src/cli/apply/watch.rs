//! `apply --watch`: sends a changed password or setting without anybody running the command again.

use std::time::Duration;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_host::errln;
use tokio::time::Instant;

use super::Apply;
use crate::cli::global::Global;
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
    global.client()?;
    let mut wanted = command.read()?;
    let follow = async {
        let (mut due, mut pause, mut reported) = (Some(Instant::now()), READ_EVERY, None);
        loop {
            if due.is_some_and(|due| due <= Instant::now()) {
                // The key and the authorities may have been renewed too.
                let applied = async { command.apply(&global.client()?, &wanted, global.output).await }.await;
                due = applied.err().map(|failure| {
                    pause = LONGEST_PAUSE.min(pause * 2);
                    errln!("error: {}; trying again in {} s", failure.one_line(), pause.as_secs());
                    Instant::now() + pause
                });
            }
            tokio::time::sleep(READ_EVERY).await;
            let (found, fault) = match command.read() {
                Ok(found) => (Some(found), None),
                Err(failure) => (None, Some(failure.one_line())),
            };
            if let Some(fault) = fault.as_ref().filter(|_| fault != reported) {
                errln!("error: {fault}; waiting for a change");
            }
            reported = fault;
            if let Some(found) = found.filter(|found| *found != wanted) {
                (wanted, due, pause) = (found, Some(Instant::now()), READ_EVERY);
            }
        }
    };
    tokio::select! {
        () = signals::stop_requested() => Ok(()),
        never = follow => never,
    }
}

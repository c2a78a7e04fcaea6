//! Starts the async runtime of a command, and ends it.

use std::path::Path;

use futures::future::LocalBoxFuture;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};

/// Runs a command to its end. The remaining tasks are then dropped, which removes their temporary files.
pub fn on_runtime(work: impl Future<Output = Outcome>) -> Outcome {
    run(Box::pin(work))
}

/// It is not generic, so that the runtime is not compiled for each command.
fn run(work: LocalBoxFuture<'_, Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CommandError::new(Exit::Failed, format!("cannot start threads: {error}")))?;
    // The engine's actors run only inside an actix system.
    let system = actix_rt::System::with_tokio_rt(|| runtime);
    let outcome = system.block_on(work);
    demote_panics_of_shutdown();
    drop(system);
    outcome
}

/// Tokio drops tasks in no particular order, while other threads still poll theirs, and it cannot stop those first. A task of
/// the MongoDB driver panics if a sibling is gone, and a timer does if its runtime is. That only ends a task that was about to
/// be dropped, so it must not look like a crash. All other panics are still printed.
fn demote_panics_of_shutdown() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.location() {
        Some(location) if is_in_driver_or_tokio(location.file()) => {
            tracing::debug!(%location, "a task outlived its runtime");
            // The panic may unwind through a task or an actor of ours, whose owner would log it as a defect.
            crate::logging::end();
        }
        _ => print(panic),
    }));
}

/// Cargo unpacks each dependency into the directory `NAME-VERSION`.
fn is_in_driver_or_tokio(file: &str) -> bool {
    let mut directories = Path::new(file)
        .iter()
        .filter_map(|part| part.to_str()?.rsplit_once('-'));
    directories.any(|(name, version)| matches!(name, "mongodb" | "tokio") && version.starts_with(char::is_numeric))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_of_other_code_are_not_blamed_on_the_shutdown() {
        assert!(is_in_driver_or_tokio("cargo/mongodb-3.9.1/src/runtime/join_handle.rs"));
        assert!(is_in_driver_or_tokio("cargo/tokio-1.48.0/src/runtime/time/entry.rs"));
        assert!(!is_in_driver_or_tokio("crates/store/src/backend/mongodb/connect.rs"));
        assert!(!is_in_driver_or_tokio("mongodb-backup/sled-0.34.7/src/db.rs"));
    }
}

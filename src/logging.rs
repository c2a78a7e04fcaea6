//! The program's log, on standard error. `HEADWATER_LOG` chooses what is logged, by the rules of `tracing`'s filters.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_host::errln;
use headwater_model::written;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

use crate::diagnosis::recent_log;

static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging; with `quiet`, only warnings and errors.
pub fn start(format: LogFormat, quiet: bool) {
    // At this level the libraries would log every step of theirs. Openraft would log every unreachable node as an error,
    // which status and alerts report already, and every change of the members that it rejects, which the caller handles.
    // It would warn of every answer that comes too late, as many do while a disk is slow, or from a member that has just left.
    let level = if quiet { "warn" } else { "info" };
    let default = &format!(
        "{level},openraft=warn,openraft::replication=off,openraft::core::raft_core=off,openraft::core::heartbeat=off,\
         openraft::engine=off,openraft::proposer=off,openraft::raft::api::management=off,openraft::raft::responder=off,\
         actix_server=warn"
    );
    let requested = std::env::var("HEADWATER_LOG").unwrap_or_default();
    let filter = match written::value(&requested) {
        "" => EnvFilter::new(default),
        requested => {
            // Some audit entries exist only in this log, so no filter may hide them.
            let directives = format!("{},audit=info", expand_former_crates(requested).trim_end_matches(','));
            EnvFilter::try_new(directives).unwrap_or_else(|_| EnvFilter::new(default))
        }
    };

    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(recent_log::Tee::default().with_filter(|_| !HAS_ENDED.load(Ordering::Relaxed)))
        .with_ansi(colours());
    let started = match format {
        LogFormat::Text => log.try_init(),
        LogFormat::Json => log.json().try_init(),
    };
    if let Err(error) = started {
        errln!("the log could not be started: {error}");
    }
}

/// Discards all further messages.
pub fn end() {
    HAS_ENDED.store(true, Ordering::Relaxed);
}

fn colours() -> bool {
    std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Crates of earlier releases, with those that have parts of them now.
const FORMER_CRATES: [(&str, &[&str]); 4] = [
    (
        "actors",
        &[
            "api", "backup", "node", "peers", "restorer", "check", "copy", "recovery", "reader",
        ],
    ),
    ("api", &["reader"]),
    ("backup", &["node", "peers", "restorer", "check", "copy", "recovery"]),
    ("restore", &["past", "point"]),
];

/// Repeats each directive for the crates that were split off from its crate, so that a filter from an earlier release still works.
fn expand_former_crates(filter: &str) -> String {
    let mut added = String::new();
    for (former, parts) in FORMER_CRATES {
        let name = format!("headwater_{former}");
        let levels = filter
            .split(',')
            .filter_map(|directive| directive.trim().strip_prefix(&name));
        for level in levels.filter(|rest| !rest.starts_with(char::is_alphabetic)) {
            added.extend(parts.iter().map(|part| format!("headwater_{part}{level},")));
        }
    }
    added + filter
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_former_name_of_the_engine_still_selects_its_log() {
        let all = super::expand_former_crates("info,headwater_actors=debug");
        assert!(all.starts_with("headwater_api=debug,headwater_backup=debug,headwater_node=debug,"));
        assert!(all.ends_with(",info,headwater_actors=debug"));
        assert_eq!(
            super::expand_former_crates("headwater_restore"),
            "headwater_past,headwater_point,headwater_restore"
        );
        assert_eq!(
            super::expand_former_crates("headwater_restorer=info"),
            "headwater_restorer=info"
        );
    }
}

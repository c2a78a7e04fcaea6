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
            let directives = format!("{},audit=info", expand_former_targets(requested).trim_end_matches(','));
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

/// Targets of earlier releases, with those that have their code now. A filter matches the beginning of a target, so
/// `headwater_restore` also selected `headwater_restorer`.
const FORMER_TARGETS: [(&str, &[&str]); 12] = [
    ("headwater::cli::daemon", &["headwater::cli::commands::daemon"]),
    ("headwater_actors", &["headwater_api", "headwater_backup"]),
    ("headwater_api", &["headwater_reader"]),
    (
        "headwater_backup",
        &[
            "headwater_node",
            "headwater_peers",
            "headwater_restorer",
            "headwater_check",
            "headwater_copy",
            "headwater_recovery",
        ],
    ),
    (
        "headwater_restore",
        &["headwater_past", "headwater_point", "headwater_restorer"],
    ),
    ("headwater_check", &["headwater_verify"]),
    ("headwater_copy", &["headwater_second_copy"]),
    ("headwater_node", &["headwater_daemon_context"]),
    ("headwater_point", &["headwater_point_in_time"]),
    ("headwater_reader", &["headwater_past_reads"]),
    ("headwater_recovery", &["headwater_cluster_recovery"]),
    (
        "headwater_restorer",
        &["headwater_restorable", "headwater_restore_jobs"],
    ),
];

/// Repeats each directive for the targets that took over from its target, so that a filter from an earlier release still works.
/// The last directive for a target counts, so the repeated ones come first, and those from the oldest name before the others.
fn expand_former_targets(filter: &str) -> String {
    let successors = successors_of(filter);
    if successors.is_empty() {
        return filter.to_owned();
    }
    format!("{},{filter}", expand_former_targets(&successors.join(",")))
}

/// The directives of a filter that name a former target, written for each target that directly took over from it.
fn successors_of(filter: &str) -> Vec<String> {
    let mut successors = Vec::new();
    for directive in filter.split(',').map(str::trim) {
        for (former, later) in FORMER_TARGETS {
            let rest = directive.strip_prefix(former);
            if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with([':', '=', '['])) {
                successors.extend(later.iter().map(|target| format!("{target}{rest}")));
            }
        }
    }
    successors
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn selects(filter: &str, target: &str) -> bool {
        let targets: Targets = super::expand_former_targets(filter).parse().unwrap();
        targets.would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn a_filter_of_an_earlier_release_still_selects_its_log() {
        for (filter, target) in [
            ("info,headwater_actors=debug", "headwater_actors::tree"),
            ("info,headwater_actors=debug", "headwater_past_reads::answer"),
            ("info,headwater_actors=debug", "headwater_restorable::plan"),
            ("headwater::cli::daemon=debug", "headwater::cli::commands::daemon"),
            ("headwater_backup", "headwater_second_copy"),
            ("headwater_restore", "headwater_point_in_time::plan"),
            ("headwater_restore", "headwater_restorable::plan"),
            ("headwater_restorer::runner=debug", "headwater_restore_jobs::runner"),
            ("headwater_point::plan=debug", "headwater_point_in_time::plan"),
            ("headwater_check=debug", "headwater_verify"),
            ("headwater_node=debug", "headwater_daemon_context"),
            ("headwater_recovery=debug", "headwater_cluster_recovery"),
        ] {
            assert!(selects(filter, target), "{filter} {target}");
        }
    }

    #[test]
    fn a_former_target_selects_no_other_code_and_yields_to_a_present_one() {
        assert!(!selects("headwater_restorer=debug", "headwater_past"));
        assert!(!selects("headwater_restore_jobs=debug", "headwater_restorable"));
        assert!(!selects(
            "headwater_verify=warn,headwater_check=debug",
            "headwater_verify"
        ));
    }

    #[test]
    fn the_narrower_of_two_former_targets_counts() {
        for filter in [
            "headwater_check=warn,headwater_actors=debug",
            "headwater_actors=debug,headwater_check=warn",
        ] {
            assert!(!selects(filter, "headwater_verify"), "{filter}");
            assert!(selects(filter, "headwater_second_copy"), "{filter}");
        }
    }
}

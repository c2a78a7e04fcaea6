//! The verdict of `restore --verify`: its text, its exit code, and its way to the daemons.

use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_protocol::admin::{RestoreState, RestoreView};
use headwater_protocol::read_back::{ReadBackReport, ReadBackVerdict, UNCHECKED};
use headwater_restore::read_back::shortened;

use super::text::abbreviate_list;
use crate::cli::commands::past::printable;
use crate::output::counted;

/// Whether a restore has read its target back, and found a difference.
pub fn differs(restore: &RestoreView) -> bool {
    restore
        .verification
        .as_ref()
        .is_some_and(|report| report.verdict == ReadBackVerdict::Differs)
}

/// Gives a restore the report on its data directories, and tells the daemons. The verdict holds even if they cannot be told.
pub(super) async fn record(client: &Client, restore: &mut RestoreView, mut report: ReadBackReport) {
    let of_daemon = restore
        .remarks
        .iter()
        .filter_map(|remark| remark.strip_prefix(UNCHECKED));
    report.unchecked.extend(of_daemon.map(str::to_owned));

    let path = format!("/api/v1/restores/{}/verification", restore.id);
    let recorded: Outcome<RestoreView> = client.post_idempotent(&path, &shortened(report.clone())).await;
    match recorded {
        Ok(recorded) => *restore = recorded,
        Err(error) => restore
            .remarks
            .push(format!("`verify status` will not show this restore: {}", error.message)),
    }

    restore.remarks.retain(|remark| !remark.starts_with(UNCHECKED));
    if report.verdict == ReadBackVerdict::Differs {
        restore.state = RestoreState::Failed;
    }
    restore.verification = Some(report);
}

/// Fails unless a restore that was to be verified has found its target equal.
pub(super) fn require_equal(restore: &RestoreView) -> Outcome {
    let id = restore.id;
    let report = match &restore.verification {
        Some(report) if report.verdict == ReadBackVerdict::Differs => report,
        None if restore.plan.verify.is_some() => {
            let error = CommandError::new(
                Exit::Failed,
                format!("restore {id} has sent its data, but has no verdict"),
            );
            return Err(error.help("the command that writes the data directory verifies it; see its result"));
        }
        _ => return Ok(()),
    };

    let differing = report
        .collections
        .iter()
        .filter(|collection| collection.difference.is_some());
    let names: Vec<String> = differing.map(|collection| printable(&collection.name())).collect();
    let help = if restore.plan.to == "dbpath" {
        "start no server on this directory; check the disk, and restore into a new directory or with --to-uri"
    } else if restore.follower.is_some() {
        "make sure that nothing else writes to the target, and promote again, which reloads those collections"
    } else {
        "make sure that nothing else writes to the target, and restore again with --drop"
    };
    let message = format!(
        "the target of restore {id} differs from what was sent, in {}",
        abbreviate_list(&names)
    );
    Err(CommandError::new(Exit::Verification, message).help(help))
}

fn summary(report: &ReadBackReport) -> String {
    let collections = counted(report.collections_read as usize, "collection");
    let documents = counted(report.documents as usize, "document");
    match report.verdict {
        ReadBackVerdict::Equal => format!("{documents} in {collections} read back, with no difference"),
        ReadBackVerdict::Differs => format!("a difference in {} of {collections}", report.collections_differing),
    }
}

/// The lines that follow the result of a restore whose target is equal.
pub(super) fn closing_lines(restore: &RestoreView) -> String {
    let Some(report) = &restore.verification else {
        return String::new();
    };
    let mut lines = format!("\nVerified: {}.", summary(report));
    lines.extend(
        report
            .unchecked
            .iter()
            .map(|what| format!("\nunchecked: {}", printable(what))),
    );
    lines
}

/// The verdict among the facts about a restore.
pub fn facts(restore: &RestoreView) -> Vec<(&'static str, String)> {
    let Some(report) = &restore.verification else {
        return Vec::from_iter(restore.plan.verify.as_ref().map(|_| ("verdict", "none yet".to_owned())));
    };
    let mut facts = vec![("verdict", summary(report))];
    facts.extend(report.differences().iter().map(|line| ("differs", printable(line))));
    facts.extend(report.unchecked.iter().map(|what| ("unchecked", printable(what))));
    facts
}

//! `headwater verify data` and `verify status`: whether the stored data are complete and unchanged.

use clap::{Args, Subcommand};
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::{DeploymentName, SnapshotId};
use headwater_protocol::drills::DrillView;
use headwater_protocol::integrity::{CheckKind, CheckRequest, CheckState, CheckStatus, CheckView, DamageView};
use headwater_protocol::read_back::{ReadBackVerdict, VerifiedRestoreView};
use serde::Serialize;

use crate::cli::support::deployment_name::Named;
use crate::cli::support::progress::Progress;
use crate::cli::support::waiting::{self, Waiting};
use crate::cli::support::{complete, snapshot_id};
use crate::output::{Format, bytes, counted, pairs, table};
use crate::restore_point;

/// Which stored data are verified.
#[derive(Debug, Args)]
pub struct VerifyData {
    /// Deployment, or NAME/MEMBER for one replica set of a sharded cluster [default: the only one]
    #[arg(add = complete::deployments())]
    name: Option<Named>,
    /// Read and verify every byte, instead of only checking that all objects exist
    #[arg(long, alias = "data")]
    full: bool,
    /// Only this snapshot: its id, or a unique suffix of it
    #[arg(long, value_name = "ID", add = complete::snapshots())]
    snapshot: Option<SnapshotId>,
    /// Check this second copy instead of the primary store, and heal it
    #[arg(long, value_name = "NAME", conflicts_with = "snapshot")]
    copy: Option<String>,
    /// Do not wait for completion; `verify status` shows its progress
    #[arg(long)]
    no_wait: bool,
}

/// Which verifications are shown.
#[derive(Debug, Args)]
pub struct VerifyStatus {
    /// Deployment, or NAME/MEMBER for one replica set of a sharded cluster [default: the only one]
    #[arg(add = complete::deployments())]
    name: Option<Named>,
}

/// Former spelling of `verify data` and `verify status`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(before_help = "Examples with the current command names:
  headwater verify data shop
  headwater verify status shop\n")]
pub struct Check {
    #[command(subcommand)]
    verb: Option<CheckCommand>,
    #[command(flatten)]
    stored: VerifyData,
}

#[derive(Debug, Subcommand)]
enum CheckCommand {
    /// Show recent verifications, their schedule, and known damage
    Status(VerifyStatus),
}

impl Check {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self.verb {
            Some(CheckCommand::Status(status)) => status.run(client, format).await,
            None => self.stored.run(client, format).await,
        }
    }
}

/// How much of the source is compared.
#[derive(Debug, Args)]
pub struct VerifySource {
    /// Deployment, or NAME/MEMBER for one replica set of a sharded cluster [default: the only one]
    #[arg(add = complete::deployments())]
    name: Option<Named>,
    /// Compare every document instead of a subset
    #[arg(long)]
    full: bool,
    /// Report differences without repairing them
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for completion; `verify status` shows its progress
    #[arg(long)]
    no_wait: bool,
}

impl VerifySource {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let name = Named::or_only(client, self.name).await?;
        let request = CheckRequest {
            source: true,
            dry_run: self.dry_run,
            data: self.full,
            ..CheckRequest::default()
        };
        start(client, format, &name, &request, !self.no_wait).await
    }
}

impl VerifyStatus {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let name = Named::or_only(client, self.name).await?;
        let mut all = Vec::new();
        for member in name.members(client).await? {
            let status: CheckStatus = client.get(&path(&name.deployment, member.as_deref())).await?;
            all.push(status);
        }
        print_all(format, &all, status_text)
    }
}

impl VerifyData {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let name = Named::or_only(client, self.name).await?;
        let snapshot = match self.snapshot {
            Some(id) => Some(snapshot_id::full_id(client, &name.deployment, id).await?),
            None => None,
        };
        let request = CheckRequest {
            data: self.full,
            snapshot,
            copy: self.copy,
            ..CheckRequest::default()
        };
        start(client, format, &name, &request, !self.no_wait).await
    }
}

/// Starts the same check for every member of the deployment, and waits for them if `wait` is set.
async fn start(client: &Client, format: Format, name: &Named, request: &CheckRequest, wait: bool) -> Outcome {
    let mut started = Vec::new();
    let members = if request.source {
        name.present_members(client).await?
    } else {
        name.members(client).await?
    };

    for member in members {
        let request = CheckRequest {
            replica_set: member,
            ..request.clone()
        };
        let view: CheckView = client.post(&path(&name.deployment, None), &request).await?;
        started.push(view);
    }
    finish(client, format, started, wait).await
}

fn path(name: &DeploymentName, member: Option<&str>) -> String {
    let member = member.map_or_else(String::new, |member| format!("?replica_set={member}"));
    format!("/api/v1/deployments/{name}/check{member}")
}

/// Prints the result for one replica set, or those for several members of a cluster.
fn print_all<T: Serialize>(format: Format, all: &[T], text: impl Fn(&T) -> String) -> Outcome {
    match all {
        [only] => format.print(only, text),
        several => format.print(&several, |several| {
            let texts: Vec<String> = several.iter().map(text).collect();
            texts.join("\n\n")
        }),
    }
}

/// The kind of a check, by the names of `headwater verify`.
fn kind(view: &CheckView) -> &'static str {
    match view.kind {
        CheckKind::Structure => "structure",
        CheckKind::Data => "data",
        CheckKind::Scrub => "daily",
        CheckKind::RestoreVerification => "replay",
        CheckKind::Source => "source",
    }
}

/// Waits for the checks if `wait` is set, and prints them. The exit code is that of the worst: damage counts more than a
/// check that could not run.
pub async fn finish(client: &Client, format: Format, started: Vec<CheckView>, wait: bool) -> Outcome {
    let mut views = Vec::new();
    for view in started {
        views.push(if wait {
            wait_for_check(client, view).await?
        } else {
            view
        });
    }
    print_all(format, &views, text)?;

    let damaged = views.iter().find(|view| view.state == CheckState::Damaged);
    let failed = views.iter().find(|view| view.state == CheckState::Failed);
    match damaged.or(failed) {
        None => Ok(()),
        Some(view) => Err(check_error(view)),
    }
}

fn check_error(view: &CheckView) -> CommandError {
    let set = &view.replica_set;
    if view.state == CheckState::Damaged {
        let error = CommandError::new(
            Exit::Damaged,
            format!("{} found in {set}", counted(view.faults.max(1) as usize, "fault")),
        );
        return error.help(match view.copy {
            Some(_) => format!(
                "the primary store could not heal the copy, and may have the same damage. Run these in order:\n  \
                 `headwater verify data {set} --full` finds what the primary store has lost\n  \
                 `headwater verify source {name}` reads that from the source again\n  \
                 `headwater snapshot take {name} --wait` gives both stores an intact snapshot\n\
                 Older snapshots may stay damaged until they expire",
                name = set.deployment()
            ),
            None => format!("`headwater verify status {set}` shows what is affected"),
        });
    }

    let message = view.error.as_deref().unwrap_or("it could not be completed");
    CommandError::new(Exit::Failed, format!("the {} check of {set}: {message}", kind(view)))
}

async fn wait_for_check(client: &Client, mut view: CheckView) -> Outcome<CheckView> {
    let mut progress = Progress::start();
    let set = view.replica_set.clone();
    let path = format!(
        "/api/v1/deployments/{}/check/{}?replica_set={}",
        set.deployment(),
        view.number,
        set.set()
    );

    let mut waiting = Waiting::start(format!("the {} check of {set}", kind(&view)));
    while view.state == CheckState::Running {
        // Once the check reads data, its progress is enough.
        if view.bytes == 0
            && let Some(line) = waiting.line(waiting_reason(client, &view)).await
        {
            progress.say(&line);
        }
        progress.show(kind(&view), view.bytes, view.bytes_total);
        waiting.pause().await;
        view = client.get(&path).await?;
    }
    progress.end();
    Ok(view)
}

/// What keeps a check from starting: an earlier one of the same replica set, or a problem of the deployment.
async fn waiting_reason(client: &Client, view: &CheckView) -> Option<String> {
    let deployment = view.replica_set.deployment();
    let set = view.replica_set.set();
    let status: CheckStatus = client.get(&path(deployment, Some(set))).await.ok()?;
    let is_earlier = |other: &&CheckView| {
        other.state == CheckState::Running && other.number < view.number && other.copy == view.copy
    };
    match status.checks.iter().find(is_earlier) {
        Some(earlier) => Some(format!("check {} runs first", earlier.number)),
        None => waiting::problem(client, deployment).await,
    }
}

fn state(view: &CheckView) -> String {
    match view.state {
        CheckState::Running => "running".to_owned(),
        CheckState::Sound if view.repaired > 0 => format!("ok, {} repaired", counted(view.repaired as usize, "fault")),
        CheckState::Sound => "ok".to_owned(),
        CheckState::Damaged => counted(view.faults.max(1) as usize, "fault"),
        CheckState::Failed => "failed".to_owned(),
    }
}

fn coverage_text(view: &CheckView) -> String {
    if let Some(documents) = view.documents {
        return format!("{} compared with the source", counted(documents as usize, "document"));
    }
    if view.kind == CheckKind::RestoreVerification {
        return "one point in time, built in two ways".to_owned();
    }

    // The images between two snapshots are verified as well.
    let snapshots = format!("{}, internal ones included", counted(view.images as usize, "snapshot"));
    match view.entries {
        0 => snapshots,
        1 => format!("{snapshots}, 1 oplog entry"),
        entries => format!("{snapshots}, {entries} oplog entries"),
    }
}

fn rate(view: &CheckView) -> String {
    if view.seconds > 0.0 {
        format!(
            "{} at {}/s",
            bytes(view.bytes),
            bytes((view.bytes as f64 / view.seconds) as u64)
        )
    } else {
        bytes(view.bytes)
    }
}

/// All facts about a check.
pub fn text(view: &CheckView) -> String {
    let mut facts = vec![
        ("check", format!("{} of {}", view.number, view.replica_set)),
        ("kind", kind(view).to_owned()),
        ("state", state(view)),
        ("asked", view.asked.clone()),
        ("took", format!("{:.1} s", view.seconds)),
        ("verified", coverage_text(view)),
        ("read", rate(view)),
    ];

    facts.extend(view.copy.clone().map(|name| ("copy", name)));
    facts.extend(view.snapshot.as_ref().map(|id| ("snapshot", id.to_string())));
    facts.extend(view.verification.as_ref().map(|verification| {
        let agree = if verification.agree { "agree" } else { "DO NOT agree" };
        // Blocks that both ways read are not compared.
        let read = match (verification.agree, verification.documents) {
            (true, 0) => "with the same blocks throughout".to_owned(),
            (_, documents) => format!(
                "{documents} documents compared that are stored in different blocks, {}",
                bytes(verification.bytes)
            ),
        };
        let shown = format!(
            "{}: {} {agree}, {read}",
            restore_point::position(verification.at),
            verification.ways
        );
        ("restored", shown)
    }));
    facts.extend(view.error.clone().map(|error| ("error", error)));

    let findings = view.findings.iter().map(|finding| format!("fault: {finding}\n"));
    pairs(&facts) + &findings.collect::<String>()
}

fn status_text(status: &CheckStatus) -> String {
    let rows = status.checks.iter().map(|view| {
        vec![
            view.number.to_string(),
            match &view.copy {
                Some(copy) => format!("{} of {copy}", kind(view)),
                None => kind(view).to_owned(),
            },
            state(view),
            view.ended
                .clone()
                .unwrap_or_else(|| format!("requested {}", view.asked)),
            rate(view),
        ]
    });

    let mut out = format!("{}\n", status.replica_set);
    out += &table(
        &["check", "kind", "state", "ended", "read"],
        rows.collect(),
        "Nothing was checked yet.",
    );

    out.push_str(&format!("\n\nautomatic checks: {}", status.scrub_progress));
    if !status.next_verification.is_empty() {
        out.push_str(&format!("\nautomatic replay checks: {}", status.next_verification));
    }
    out.push_str(&format!(
        "\nlast verified restore: {}",
        verified_restore_text(status.last_verified_restore.as_ref())
    ));
    if let Some(drill) = &status.last_drill {
        out.push_str(&format!("\nlast drill: {}", drill_text(drill)));
    }
    if !status.damage.is_empty() {
        out.push_str("\n\n");
        out.push_str(&damage_text(&status.damage));
    }
    out
}

fn drill_text(drill: &DrillView) -> String {
    match &drill.reason {
        None => format!("passed at {}", drill.ended),
        Some(reason) => format!(
            "FAILED at {}: {}",
            drill.ended,
            crate::cli::commands::past::printable(reason)
        ),
    }
}

fn verified_restore_text(last: Option<&VerifiedRestoreView>) -> String {
    let Some(last) = last else {
        return "none; a restore with --verify reads its target back".to_owned();
    };
    let verdict = match last.verdict {
        ReadBackVerdict::Equal => "was equal",
        ReadBackVerdict::Differs => "DIFFERED",
    };
    let extent = if last.is_partial {
        "a part of the backup"
    } else {
        "the backup"
    };
    format!(
        "restore {} {verdict} at {}, with {} of {extent} as of {}",
        last.restore,
        last.ended,
        counted(last.documents as usize, "document"),
        restore_point::position(last.at)
    )
}

fn damage_text(damage: &[DamageView]) -> String {
    let lines = damage.iter().map(|damage| {
        let mut concerned: Vec<String> = damage.snapshots.iter().map(|id| format!("snapshot {id}")).collect();
        if damage.head {
            concerned.push("the head".to_owned());
        }
        let concerned = if concerned.is_empty() {
            "no snapshot".to_owned()
        } else {
            concerned.join(", ")
        };

        let ranges: String = damage.ranges.iter().map(|range| format!("  lost: {range}\n")).collect();
        format!(
            "damage: {} ({}), found {}: {}; affects {concerned}\n{ranges}",
            damage.object, damage.kind, damage.found, damage.detail
        )
    });
    lines.collect()
}

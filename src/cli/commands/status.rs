//! `headwater status`: the state of every backup.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_cluster::alerts::deployment_of_subject;
use headwater_model::alert_kind::Scope;
use headwater_model::readable::some_of;
use headwater_model::server_version::Support;
use headwater_model::{DeploymentName, NamespaceFilter, ReplicaSetId};
use headwater_protocol::admin::{
    BackupState, DeploymentView, Phase, ProblemView, ReplicaSetStatus, Status as StatusView,
};
use headwater_protocol::copies::CopyView;
use headwater_protocol::integrity::AlertView;

use crate::cli::support::{complete, follower};
use crate::output::advice::{self, Invocation};
use crate::output::{Format, bytes, counted, seconds, table_with_minor};
use crate::restore_point::short_position;

/// Show the state of every backup.
#[derive(Debug, Args)]
#[command(
    before_help = "Examples:\n  headwater status\n  headwater status --output json | jq '.deployments[].state'\n  headwater status --check --unacknowledged\n"
)]
pub struct Status {
    /// Deployment; alerts about the daemons and the store are always included [default: all]
    #[arg(add = complete::deployments())]
    name: Option<DeploymentName>,
    /// Exit with code 11 while an alert is open, for cron jobs and monitoring
    #[arg(long)]
    check: bool,
    /// With --check: ignore acknowledged alerts
    #[arg(long, requires = "check")]
    unacknowledged: bool,
}

impl Status {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        let mut status: StatusView = client.get("/api/v1/status").await?;
        if let Some(name) = &self.name {
            // A misspelled name must not pass --check.
            let _: DeploymentView = client.get(&format!("/api/v1/deployments/{name}")).await?;
            keep_only(&mut status, name);
        }

        format.print_with_user_text(&status, text)?;
        if self.check {
            expect_no_alerts(&status, self.unacknowledged)
        } else {
            Ok(())
        }
    }
}

/// Removes what concerns only other deployments.
fn keep_only(status: &mut StatusView, name: &DeploymentName) {
    status.deployments.retain(|deployment| deployment.name == *name);
    status.replica_sets.retain(|set| set.name.deployment() == name);
    for copy in &mut status.copies {
        copy.replica_sets.retain(|set| set.name.deployment() == name);
    }

    let concerns_another = |alert: &AlertView| {
        alert.kind.scope() == Scope::Deployment && deployment_of_subject(&alert.subject) != name.as_str()
    };
    for alert in status.open_alerts.iter().filter(|alert| concerns_another(alert)) {
        status.alerts.retain(|text| *text != alert.text);
    }
    status.open_alerts.retain(|alert| !concerns_another(alert));
}

fn expect_no_alerts(status: &StatusView, ignores_acknowledged: bool) -> Outcome {
    let counts = |alert: &&AlertView| !(ignores_acknowledged && alert.acknowledged.is_some());
    match status.open_alerts.iter().filter(counts).count() + unalerted_problems(status).count() {
        0 => Ok(()),
        1 => Err(CommandError::new(Exit::Alert, "1 open alert")),
        count => Err(CommandError::new(Exit::Alert, format!("{count} open alerts"))),
    }
}

/// Problems that no open alert reports.
fn unalerted_problems(status: &StatusView) -> impl Iterator<Item = &String> {
    let is_alert = |problem: &String| status.open_alerts.iter().any(|alert| alert.text == *problem);
    status.alerts.iter().filter(move |problem| !is_alert(problem))
}

/// The reasons for the states of replica sets that no alert gives, as when an owner has just stopped answering.
fn unalerted_troubles(status: &StatusView) -> Vec<(&ReplicaSetId, String)> {
    let has_alert = |set: &ReplicaSetId, trouble: &ProblemView| {
        let is_its_alert = |alert: &AlertView| alert.subject == set.to_string() || alert.reason == trouble.reason;
        let mut of_its_kind = status.open_alerts.iter().filter(|alert| alert.kind == trouble.kind);
        of_its_kind.any(is_its_alert)
    };

    let mut reasons = Vec::new();
    for ReplicaSetStatus { name, troubles, .. } in &status.replica_sets {
        let unalerted = troubles.iter().filter(|trouble| !has_alert(name, trouble));
        let invocation = Invocation::about(name.deployment());
        reasons.extend(unalerted.map(|trouble| (name, invocation.complete(&trouble.reason))));
    }
    reasons
}

fn text(status: &StatusView) -> String {
    let is_unreached = |name: &DeploymentName| status.replica_sets.iter().all(|set| set.name.deployment() != name);
    let unreached = status
        .deployments
        .iter()
        .filter(|deployment| is_unreached(&deployment.name));
    let unreached = unreached.map(|deployment| vec![deployment.name.to_string(), deployment.state.to_string()]);
    let rows = status.replica_sets.iter().map(row).chain(unreached).collect();
    let none = "Nothing is backed up yet. Start an agent.\nnext: headwater deployment add NAME --uri URI";
    let mut out = table_with_minor(&HEADER, &MINOR, rows, none) + &details(&status.replica_sets);

    out.extend(
        status
            .deployments
            .iter()
            .map(|deployment| filter_line(&deployment.name, &deployment.filter)),
    );
    out.extend(
        status
            .deployments
            .iter()
            .map(|deployment| warnings(&deployment.name, &deployment.warnings)),
    );
    let of_store = status.replica_sets.iter().find_map(|set| set.store_warning.as_ref());
    out.extend(of_store.map(|text| format!("\nwarning: the store: {text}")));
    let about_kit = status
        .store
        .as_ref()
        .and_then(|store| store.kit.as_ref()?.remark.as_ref());
    out.extend(about_kit.map(|text| format!("\nnote: {text}")));
    out.extend(status.copies.iter().map(copy_text));
    out.extend(
        status
            .deployments
            .iter()
            .map(|deployment| follower::status_lines(&deployment.name, &deployment.followers)),
    );

    for locks in &status.locks {
        out.push_str(&match &locks.until {
            Some(until) => format!(
                "\n{}: all backups are locked until {until} at least ({})",
                locks.store, locks.mode
            ),
            None => format!("\n{}: not all backups are known to be locked", locks.store),
        });
    }

    for (subject, reason) in unalerted_troubles(status) {
        out.push_str(&format!("\nproblem: {subject}: {reason}"));
    }
    for problem in unalerted_problems(status) {
        out.push_str(&format!("\nalert: {problem}"));
    }

    // The comments on alerts are the user's text, so they are added afterwards.
    let mut out = advice::completed(&out);
    for alert in &status.open_alerts {
        let seen = alert
            .acknowledged
            .as_ref()
            .map_or_else(String::new, |comment| format!(" ({comment})"));
        let what = super::alerts::alert_text(alert);
        out.push_str(&format!("\nalert {} since {}: {what}{seen}", alert.id, alert.begun));
    }
    out
}

/// A line that names the filter of a deployment, if it has one.
pub fn filter_line(name: &DeploymentName, filter: &NamespaceFilter) -> String {
    if filter.is_empty() {
        String::new()
    } else {
        format!("\n{name}: its filter keeps {filter}")
    }
}

/// A line for each warning of a deployment.
pub fn warnings(name: &DeploymentName, warnings: &[String]) -> String {
    warnings
        .iter()
        .map(|text| format!("\nwarning: {name}: {}", Invocation::about(name).complete(text)))
        .collect()
}

const HEADER: [&str; 6] = [
    "replica set",
    "state",
    "lag",
    "restorable from",
    "restorable to",
    "last snapshot",
];
/// The columns that a narrow terminal hides, in this order.
const MINOR: [&str; 2] = ["last snapshot", "restorable from"];

/// Replica sets as a table, with their problems below; without any, `none`.
pub fn sets_text(sets: &[ReplicaSetStatus], none: &str) -> String {
    let mut out = table_with_minor(&HEADER, &MINOR, sets.iter().map(row).collect(), none) + &details(sets);
    for set in sets {
        if let Some(agent) = &set.agent {
            let ago = seconds(agent.seen_seconds_ago);
            out.push_str(&format!(
                "\n{}: the agent on {} last reported {ago} ago",
                set.name, agent.host
            ));
        }

        let mut reasons: Vec<&String> = set.troubles.iter().map(|trouble| &trouble.reason).collect();
        if let Some(problem) = &set.problem
            && !reasons.contains(&problem)
        {
            reasons.push(problem);
        }
        for reason in reasons {
            let reason = Invocation::about(set.name.deployment()).complete(reason);
            out.push_str(&format!("\nproblem: {}: {reason}", set.name));
        }
    }
    out
}

/// The lines that follow every table of replica sets.
fn details(sets: &[ReplicaSetStatus]) -> String {
    [roles(sets), versions(sets), storage(sets), comparisons(sets)].concat()
}

/// The most lines about storage, about each copy, and about comparisons.
const DETAIL_LINES_MAX: usize = 20;

/// How much space each deployment takes in the store, and how fast that grows.
fn storage(sets: &[ReplicaSetStatus]) -> String {
    let mut sums: BTreeMap<&DeploymentName, (u64, Option<u64>)> = BTreeMap::new();
    for (set, storage) in sets.iter().filter_map(|set| Some((set, set.storage?))) {
        let (stored, new) = sums.entry(set.name.deployment()).or_insert((0, Some(0)));
        *stored += storage.blocks_bytes + storage.oplog_bytes;
        *new = new.zip(storage.new_bytes_per_day).map(|(sum, new)| sum + new);
    }

    let shown = sums.iter().take(DETAIL_LINES_MAX).map(|(name, (stored, new))| {
        let new = new.map_or_else(String::new, |new| format!(", {} of new data a day", bytes(new)));
        format!("\nstorage: {name}: {}{new}", bytes(*stored))
    });
    shown.collect()
}

/// Up to which point in time a copy can be restored, for the replica sets that are furthest behind.
fn copy_text(copy: &CopyView) -> String {
    let mut sets: Vec<_> = copy.replica_sets.iter().collect();
    sets.sort_by_key(|set| set.restorable_to.map(|to| to.t));
    let lines = sets.into_iter().take(DETAIL_LINES_MAX).map(|set| {
        let reach = set.restorable_to.map_or_else(
            || "nothing can be restored yet".to_owned(),
            |to| {
                let since = set
                    .restorable_from
                    .map(|from| format!(" since {}", short_position(from)));
                let snapshots = counted(set.snapshots as usize, "snapshot");
                format!(
                    "restorable to {}, {snapshots}{}",
                    short_position(to),
                    since.unwrap_or_default()
                )
            },
        );

        let lacking = if set.lacking.is_empty() {
            String::new()
        } else {
            format!(
                "; it lacks the kept or held {}",
                some_of(&set.lacking, set.lacking.len())
            )
        };
        format!("\ncopy {}: {}: {reach}{lacking}", copy.name, set.name)
    });

    let warning = copy
        .warning
        .as_ref()
        .map(|text| format!("\nwarning: copy {}: {text}", copy.name));
    lines.chain(warning).collect()
}

/// How long ago the last complete comparison with the source began, for the replica sets where that is longest.
fn comparisons(sets: &[ReplicaSetStatus]) -> String {
    let ages = sets
        .iter()
        .filter_map(|set| Some((set.integrity.compared_age_seconds?, &set.name)));
    let shown = ages.collect::<BTreeSet<_>>().into_iter().rev().take(DETAIL_LINES_MAX);
    shown
        .map(|(age, name)| {
            format!(
                "\ncompared with the source: {name}: everything within the last {}",
                seconds(age)
            )
        })
        .collect()
}

/// The role of each member of a sharded cluster.
fn roles(sets: &[ReplicaSetStatus]) -> String {
    let known = sets.iter().filter_map(|set| Some((&set.name, set.role.as_ref()?)));
    known.map(|(name, role)| format!("\n{name}: {role}")).collect()
}

/// A line for each deployment with its version of MongoDB, and how far this release supports it. The members of a
/// sharded cluster have the same version, except during an upgrade.
pub fn versions(sets: &[ReplicaSetStatus]) -> String {
    let lines = sets.iter().filter_map(|set| {
        let name = set.name.deployment();
        let version = set.server_version.as_ref()?;
        let mark = set.version_support.as_ref()?;
        let advice = if mark == Support::Tested.text() {
            String::new()
        } else {
            format!("; `headwater verify source {name} --full` compares the backup with it")
        };
        Some(format!("\nversion: {name}: MongoDB {version}, {mark}{advice}"))
    });
    lines.collect::<BTreeSet<_>>().into_iter().collect()
}

fn row(set: &ReplicaSetStatus) -> Vec<String> {
    let none = || "-".to_owned();
    vec![
        set.name.to_string(),
        state(set),
        set.lag_seconds.map_or_else(none, seconds),
        set.restorable.map_or_else(none, |range| short_position(range.from)),
        set.restorable.map_or_else(none, |range| short_position(range.to)),
        set.last_snapshot
            .as_ref()
            .map_or_else(none, |snapshot| snapshot.id.to_string()),
    ]
}

/// The state of the backup; during an initial sync, its progress.
fn state(set: &ReplicaSetStatus) -> String {
    match set.state {
        Some(state) if state != BackupState::Copying => state.to_string(),
        Some(_) => format!("copying: {}", phase(set)),
        // A daemon of release 0.1.0 does not send the state.
        None => phase(set),
    }
}

/// The phase, with the progress of the scan.
fn phase(set: &ReplicaSetStatus) -> String {
    match (set.phase, set.scan) {
        (Phase::Transferring, Some(scan)) if scan.bytes_estimated > 0 => {
            let percent = scan.bytes.min(scan.bytes_estimated) as f64 * 100.0 / scan.bytes_estimated as f64;
            format!("{} {percent:.0} %", set.phase.text())
        }
        _ => set.phase.text().to_owned(),
    }
}

#[cfg(test)]
pub mod samples {
    //! A status for tests of this output.

    use headwater_protocol::admin::{Position, Range};

    use super::*;

    /// A replica set whose initial sync is complete.
    pub fn set() -> ReplicaSetStatus {
        ReplicaSetStatus {
            name: "shop/rs0".parse().unwrap(),
            role: None,
            server_version: None,
            version_support: None,
            node: Some(1),
            incarnation: headwater_model::Incarnation(1),
            phase: Phase::Complete,
            tip: Some(Position { t: 1_795_343_600, i: 1 }),
            applied: Some(Position { t: 1_795_343_600, i: 1 }),
            lag_seconds: Some(1),
            restorable: Some(Range {
                from: Position { t: 1_795_343_500, i: 1 },
                to: Position { t: 1_795_343_600, i: 1 },
            }),
            last_snapshot: None,
            scan: None,
            sync_activity: None,
            problem: None,
            state: None,
            troubles: Vec::new(),
            agent: None,
            clocks: None,
            source_time_ms: None,
            last_write: None,
            unknown_options: Vec::new(),
            unmatched_patterns: None,
            unreadable: None,
            store_warning: None,
            removed: false,
            storage: None,
            integrity: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::agent::ScanProgress;

    use super::*;

    #[test]
    fn a_problem_stands_below_the_table_in_full() {
        let set = ReplicaSetStatus {
            problem: Some("the source refuses; grant it".into()),
            ..samples::set()
        };
        let text = sets_text(&[set], "");
        assert!(
            text.ends_with("problem: shop/rs0: the source refuses; grant it"),
            "{text}"
        );
        assert!(text.contains("2026-11-22T10:31:40Z"), "{text}");
    }

    #[test]
    fn a_version_is_shown_once_for_a_deployment() {
        let shard = |name: &str| ReplicaSetStatus {
            name: name.parse().unwrap(),
            server_version: Some("8.0.23".to_owned()),
            version_support: Some("tested".to_owned()),
            ..samples::set()
        };
        let sets = [shard("shop/sh0"), shard("shop/sh1"), samples::set()];
        assert_eq!(versions(&sets), "\nversion: shop: MongoDB 8.0.23, tested");
    }

    fn alert(text: &str, acknowledged: Option<&str>) -> AlertView {
        serde_json::from_value(serde_json::json!({
            "id": "agent_down:shop/rs0", "event": "begin", "cluster": "c", "kind": "agent_down", "subject": "shop/rs0",
            "text": text, "begun": "2026-12-18T15:20:54Z", "ended": null, "acknowledged": acknowledged,
        }))
        .unwrap()
    }

    fn status(alerts: &[&str], open_alerts: Vec<AlertView>) -> StatusView {
        StatusView {
            version: String::new(),
            deployments: Vec::new(),
            replica_sets: vec![samples::set()],
            alerts: alerts.iter().map(ToString::to_string).collect(),
            open_alerts,
            locks: Vec::new(),
            copies: Vec::new(),
            store: None,
        }
    }

    #[test]
    fn a_check_fails_while_an_open_alert_is_not_acknowledged() {
        assert_eq!(expect_no_alerts(&status(&[], vec![]), false), Ok(()));
        let failed = |status: &StatusView, passes| expect_no_alerts(status, passes).unwrap_err();
        let problem = status(&["no leader"], vec![]);
        assert_eq!(failed(&problem, true).exit, Exit::Alert);
        let open = status(&["no agent"], vec![alert("no agent", Some("tonight"))]);
        assert_eq!(failed(&open, false).message, "1 open alert");
        assert_eq!(expect_no_alerts(&open, true), Ok(()));
    }

    #[test]
    fn an_alert_is_shown_once() {
        let shown = text(&status(&["no agent"], vec![alert("no agent", None)]));
        assert_eq!(shown.matches("no agent").count(), 1, "{shown}");
        assert!(
            shown.ends_with("alert agent_down:shop/rs0 since 2026-12-18T15:20:54Z: no agent"),
            "{shown}"
        );
    }

    #[test]
    fn a_scan_never_shows_more_than_all_of_it() {
        let scan = ScanProgress {
            bytes: 30,
            bytes_estimated: 20,
            ..ScanProgress::default()
        };
        let set = ReplicaSetStatus {
            phase: Phase::Transferring,
            scan: Some(scan),
            ..samples::set()
        };
        assert_eq!(phase(&set), "transferring 100 %");
    }

    #[test]
    fn the_status_of_one_deployment_has_its_own_alerts_and_those_of_the_cluster() {
        for (name, sets, alerts) in [("shop", 1, "2 open alerts"), ("blog", 0, "1 open alert")] {
            let mut status = status(&["no agent", "no leader"], vec![alert("no agent", None)]);
            keep_only(&mut status, &name.parse().unwrap());

            assert_eq!(status.replica_sets.len(), sets);
            assert_eq!(expect_no_alerts(&status, false).unwrap_err().message, alerts);
        }
    }
}

//! Finds everything that is wrong now.
//!
//! [`evaluate`] is pure: it reads the control state and what the nodes have reported ([`AlertInputs`]), and returns [`Problem`]s.
//! `plan.rs` compares those with the open alerts. Most functions below it check one condition, and return `None` if all is well.
//! A problem has a `key` where its subject does not identify it, such as one of several directories of a node.

use std::collections::BTreeMap;

use headwater_model::limits::{MISSED_ALERT_NEWS_MS, SPACE_LOW_PERCENT};
use headwater_model::{BackupState, DeploymentName, Phase, ReplicaSetId, redact};
use serde::{Deserialize, Serialize};

use super::given_source::{self, GivenSource};
use super::kit::KitStanding;
use super::problem::Problem;
use super::stalls::{self, Progress, Standstills};
use super::stores::{self, StoreSafety};
use super::{clock_jump, drills, followers, inabilities, key_files};
use crate::plan::history;
use crate::plan::needs::AbilitiesByNode;
use crate::plan::placement::NodeHealth;
use crate::queries::{holds, sharding};
use crate::records::alerts::AlertKind;
use crate::records::copies::{Reach, StoreCopy};
use crate::records::holds::Hold;
use crate::records::integrity::CheckKind;
use crate::records::locks::StoreLocks;
use crate::records::nodes::NodeId;
use crate::records::trash::TrashEntry;
use crate::state::State;
use crate::times::{is_misdated, rfc3339};

/// How long a problem lasts before it causes an alert, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// By how much the newest stored oplog entry is older than the source's newest one, or the newest applied entry
    /// older than the newest stored one.
    pub oplog_behind_s: u64,
    /// By how much a follower is later than its delay and its interval explain.
    pub follower_behind_s: u64,
    /// Silence of all agents of a deployment.
    pub agent_down_s: u64,
    /// Silence of a node.
    pub node_down_s: u64,
    /// Problems with the source or the store.
    pub problem_s: u64,
    /// Seconds between replay checks; 0 for none.
    pub verification_interval_s: u64,
    /// Seconds within which a drill is expected; 0 for never.
    pub drill_interval_s: u64,
    /// The percentage of free space below which a directory is nearly full; 0 for never.
    pub free_space_percent: u64,
}

impl Default for Thresholds {
    /// A restart of the agent's or a daemon's machine takes two minutes, an election at the source some seconds; a
    /// burst of writes may need minutes to be stored. A restore is verified once a day.
    fn default() -> Self {
        Thresholds {
            oplog_behind_s: 300,
            follower_behind_s: 300,
            agent_down_s: 120,
            node_down_s: 300,
            problem_s: 30,
            verification_interval_s: 86_400,
            drill_interval_s: 0,
            free_space_percent: SPACE_LOW_PERCENT,
        }
    }
}

/// A node that has been silent for less than this is only slow, in seconds.
const NODE_SILENT_S: u64 = 5;
/// A head that is behind by less than this is working through a burst of writes, in seconds.
const HEAD_BEHIND_S: u64 = 300;

impl Thresholds {
    /// Thresholds without delay: everything that is wrong at this moment counts.
    pub fn at_once(self) -> Self {
        Thresholds {
            oplog_behind_s: 0,
            agent_down_s: 0,
            node_down_s: 0,
            problem_s: 0,
            ..self
        }
    }

    /// Whether a problem has lasted long enough to cause an alert. One whose start is unknown has.
    fn is_due(&self, problem: &Problem, now_ms: i64) -> bool {
        let lasts_ms = problem.since_ms.map_or(i64::MAX, |since| now_ms - since);
        lasts_ms >= i64::try_from(self.delay_s(problem).saturating_mul(1000)).unwrap_or(i64::MAX)
    }

    fn delay_s(&self, problem: &Problem) -> u64 {
        match problem.state {
            BackupState::NoAgent => self.agent_down_s,
            BackupState::Behind if problem.kind == AlertKind::OplogBehind => self.oplog_behind_s,
            BackupState::SourceRefuses
            | BackupState::SourceUnreachable
            | BackupState::NoMajority
            | BackupState::Behind => self.problem_s,
            _ => 0,
        }
    }
}

/// What the owner of a replica set sees of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSetHealth {
    /// Second of the newest entry received.
    pub tip_s: Option<u32>,
    /// Second of the newest entry applied.
    pub applied_s: Option<u32>,
    /// What shows whether it advances.
    pub progress: Progress,
    /// The conditions that keep it from being protected.
    pub problems: Vec<Problem>,
    /// How many seconds the clocks of its agent and of its source are ahead of the owner's.
    pub clocks: Option<(i64, Option<i64>)>,
    /// The fields of `collMod` that its head ignored lately.
    pub unknown_options: Vec<String>,
    /// Whether its agent may read users and roles; `None` until that has reported.
    pub reads_accounts: Option<bool>,
}

/// A directory that a node writes to, with the space of its file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Its path.
    pub path: String,
    /// Free bytes.
    pub free_bytes: u64,
    /// All bytes.
    pub total_bytes: u64,
}

/// What can be seen now.
#[derive(Clone, Debug, Default)]
pub struct AlertInputs {
    /// Replica sets whose owner answered.
    pub sets: BTreeMap<ReplicaSetId, ReplicaSetHealth>,
    /// The other replica sets, each with the reason.
    pub unanswered: BTreeMap<ReplicaSetId, String>,
    /// How long each backup has not advanced. Only the leader's alert monitor knows that.
    pub standstills: Option<Standstills>,
    /// The conditions that keep agents from a deployment, unless they belong to one of its known replica sets.
    pub unreached: BTreeMap<DeploymentName, Vec<Problem>>,
    /// All nodes.
    pub nodes: BTreeMap<NodeId, NodeHealth>,
    /// Whether the nodes that answer can work.
    pub abilities: AbilitiesByNode,
    /// The directories of the nodes that reported them.
    pub directories: BTreeMap<NodeId, Vec<Directory>>,
    /// The auxiliary actors of each node that keep failing, with the last error of each.
    pub failing: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// The stores and second copies, each with the subject of its alert.
    pub stores: Vec<(String, StoreSafety)>,
    /// The time on the leader's clock, by which the progress of copies is recorded.
    pub leader_now_ms: Option<i64>,
    /// What this process was started with, if it is a quickstart.
    pub given_source: Option<GivenSource>,
    /// The last exported recovery kit.
    pub kit: KitStanding,
}

/// Finds everything that is wrong now. What cannot be seen is left out: [`super::plan()`] leaves the alerts about it as
/// they are.
pub fn evaluate(state: &State, inputs: &AlertInputs, thresholds: &Thresholds, now_ms: i64) -> Vec<Problem> {
    let leader_now_ms = inputs.leader_now_ms.unwrap_or(now_ms);
    let mut found = Vec::new();

    for (name, deployment) in &state.deployments {
        let problems = if deployment.active {
            inputs.unreached.get(name).cloned().unwrap_or_default()
        } else {
            vec![stopped(state, name)]
        };
        let due = problems.iter().filter(|problem| thresholds.is_due(problem, now_ms));
        found.extend(due.map(|problem| problem.about(name)));
        let losses = holds::losses(state, name);
        found.extend(losses.map(|(number, hold)| loss(name, number, hold)));
        found.extend(drills::problems(name, deployment, thresholds.drill_interval_s, now_ms));
    }

    found.extend(state.trash.iter().map(|(id, entry)| trash_problem(*id, entry)));
    found.extend(floor_lowering(state));
    found.extend(state.locks.iter().filter_map(|locks| lock_expiring(locks, now_ms)));
    for (name, copy) in &state.copies {
        found.extend(copy_behind(state, name, copy, thresholds, leader_now_ms));
    }
    found.extend(inputs.stores.iter().filter_map(stores::problem));
    found.extend(channel_failing(state, now_ms));
    found.extend(history::problems(state));
    found.extend(clock_jump::problem(state, leader_now_ms));
    found.extend(key_files::problems(state));
    found.extend(inputs.kit.problem());
    found.extend(
        inputs
            .given_source
            .iter()
            .filter_map(|given| given_source::problem(state, given)),
    );
    found.extend(followers::problems(state, thresholds.follower_behind_s, now_ms));

    for set in state.replica_sets.keys() {
        found.extend(replica_set_problems(state, set, inputs, thresholds, now_ms));
    }
    found.extend(node_problems(state, inputs, thresholds, now_ms));

    let stalls = stalls::problems(state, inputs, &found, now_ms);
    found.extend(stalls);
    found
}

fn replica_set_problems(
    state: &State,
    set: &ReplicaSetId,
    inputs: &AlertInputs,
    thresholds: &Thresholds,
    now_ms: i64,
) -> Vec<Problem> {
    let Some(deployment) = state.deployments.get(set.deployment()) else {
        return Vec::new();
    };
    let mut found = Vec::new();

    // A shard that was removed from its cluster is no longer backed up, so only its damage matters.
    let is_removed = sharding::member_of(state, set).is_some_and(|member| member.removed);
    if deployment.active && !is_removed {
        if let Some(health) = inputs.sets.get(set) {
            found.extend(reported_problems(state, set, health, thresholds, now_ms));
        }
        let interval_s = deployment.schedule.timetable.interval_s;
        found.extend(snapshot_late(state, set, interval_s, now_ms));
        found.extend(verification_late(state, set, thresholds, now_ms));
    }

    found.extend(damage(state, set).map(|problem| problem.about(set)));
    found
}

/// The problems that follow from what the owner of a replica set reports.
fn reported_problems(
    state: &State,
    set: &ReplicaSetId,
    health: &ReplicaSetHealth,
    thresholds: &Thresholds,
    now_ms: i64,
) -> Vec<Problem> {
    let mut found = Vec::new();
    for problem in &health.problems {
        // Stopped deployments, stalls, disagreements, damage and lost keys are in the control state, and are reported from there.
        let is_in_control_state = problem.state == BackupState::Stopped
            || matches!(
                problem.kind,
                AlertKind::Damage | AlertKind::HistoryDiffers | AlertKind::Stalled | AlertKind::KeyMissing
            );
        if thresholds.is_due(problem, now_ms) && !is_in_control_state {
            found.push(problem.about(set));
        }
    }
    found.extend(head_behind(set, health, thresholds));

    let wrong_clock = clocks_differ(set, health)
        .or_else(|| positions_ahead(set, health, now_ms))
        .or_else(|| clock_set_back(state, set, now_ms));
    found.extend(wrong_clock);

    found.extend(health.unknown_options.iter().map(|name| unknown_option(set, name)));
    found.extend(accounts_unreadable(state, set, health));
    found
}

fn node_problems(state: &State, inputs: &AlertInputs, thresholds: &Thresholds, now_ms: i64) -> Vec<Problem> {
    let mut found = Vec::new();
    for (node, directories) in &inputs.directories {
        let low = directories
            .iter()
            .filter_map(|directory| space_low(state, *node, directory, thresholds.free_space_percent));
        found.extend(low);
    }

    for (node, actors) in inputs.failing.iter().filter(|(node, _)| state.nodes.contains_key(node)) {
        found.extend(actors.iter().map(|(actor, error)| actor_failing(*node, actor, error)));
    }

    found.extend(inabilities::problems(
        state,
        &inputs.abilities,
        thresholds.node_down_s,
        now_ms,
    ));

    let down_ms = thresholds.node_down_s.max(NODE_SILENT_S) * 1000;
    let is_down = |health: &NodeHealth| !health.leaving && health.silent_ms > down_ms;
    for (node, health) in inputs.nodes.iter().filter(|(_, health)| is_down(health)) {
        let address = state.nodes.get(node).map_or("", |known| known.address.as_str());
        let since_ms = now_ms.saturating_sub(i64::try_from(health.silent_ms).unwrap_or(i64::MAX));
        let reason = format!(
            "at {address} does not answer: start it, or remove it. If it is lost, see \
             `headwater explain runbook lost-backup-machine`"
        );
        found.push(Problem {
            since_ms: Some(since_ms),
            ..Problem::of(AlertKind::NodeDown, format!("node {node}"), &reason)
        });
    }

    found
}

/// An actor without which backups go on, but whose job is not done.
pub fn actor_failing(node: NodeId, actor: &str, error: &str) -> Problem {
    let text = format!(
        "its {actor} keeps failing ({error}). Backups continue, and it is retried: report this as a bug, with the file \
         that `headwater support bundle` writes"
    );
    let problem = Problem::of(AlertKind::ActorFailing, format!("node {node}"), &text);
    Problem {
        key: Some(format!("node {node}:{actor}")),
        ..problem
    }
}

/// The condition of a deployment that a user stopped.
pub fn stopped(state: &State, name: &DeploymentName) -> Problem {
    // A recovered deployment cannot restart without its password, which the store does not keep.
    let command = match state.deployments.get(name) {
        Some(known) if redact::is_withheld(&known.uri) => format!("`headwater deployment add {name} --uri URI`"),
        _ => format!("`headwater deployment restart {name}`"),
    };
    let reason = format!("the backup is stopped, so new writes are not backed up: run {command}");

    let alert = state.alerts.get(&format!("stopped:{name}"));
    let since_ms = alert
        .filter(|alert| alert.ended_ms.is_none())
        .map(|alert| alert.begun_ms);
    Problem::new(BackupState::Stopped, since_ms, reason)
}

/// The condition of a replica set of which something stored is damaged.
pub fn damage(state: &State, set: &ReplicaSetId) -> Option<Problem> {
    let damage = &state.integrity_of(set)?.damage;
    let (object, first) = damage.iter().next()?;
    let since_ms = damage.values().map(|damage| damage.found_ms).min();
    let reason = format!(
        "{} damaged objects, first {object}: {}; see `headwater verify status {}`",
        damage.len(),
        first.detail,
        set.deployment()
    );
    Some(Problem::new(BackupState::Damaged, since_ms, reason))
}

/// The agent has lost the right to read users and roles. If no snapshot ever had them, that is only a warning, and no alert.
fn accounts_unreadable(state: &State, set: &ReplicaSetId, health: &ReplicaSetHealth) -> Option<Problem> {
    if health.reads_accounts? {
        return None;
    }

    let mut images = state
        .snapshots_of(set)
        .filter_map(|(_, snapshot)| snapshot.image.as_ref());
    if images.all(|image| image.coverage.lacks_accounts) {
        return None;
    }

    let text = "the agent may no longer read users and roles, so later points in time lack them: give its user the role backup \
                again, or acknowledge this alert if that is intended";
    Some(Problem::of(AlertKind::AccountsUnreadable, set.to_string(), text))
}

fn unknown_option(set: &ReplicaSetId, name: &str) -> Problem {
    let text = format!(
        "a collMod has the unknown field {name:?}, which the backup ignores: `headwater verify source {}` shows whether an \
         option is missing",
        set.deployment()
    );
    Problem {
        key: Some(format!("{set}:{name}")),
        ..Problem::of(AlertKind::UnknownOption, set.to_string(), &text)
    }
}

/// Synchronized clocks differ by less than a second. From half a minute on, a time that a user gives means another
/// minute at the source than at the daemon.
const CLOCKS_DIFFER_S: u64 = 30;

/// Compares the clocks of the agent and the source with the daemon's. If those two agree, the daemon's clock is blamed.
fn clocks_differ(set: &ReplicaSetId, health: &ReplicaSetHealth) -> Option<Problem> {
    // Both are seconds ahead of the daemon's clock.
    let (agent, source) = health.clocks?;
    let differs = |seconds: i64| seconds.unsigned_abs() >= CLOCKS_DIFFER_S;
    let source = source.filter(|source| differs(*source));

    let span = |seconds: i64| match seconds.unsigned_abs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    };
    let side = |seconds: i64| if seconds > 0 { "ahead of" } else { "behind" };

    let what = match (differs(agent), source) {
        (false, None) => return None,
        (true, Some(source)) if !differs(source - agent) => {
            let others = "the clocks of the source and the agent";
            format!("the daemon's clock is {} {} {others}", span(source), side(-source))
        }
        (_, Some(source)) => format!("the source's clock is {} {} the daemon's", span(source), side(source)),
        (true, None) => format!("the agent's clock is {} {} the daemon's", span(agent), side(agent)),
    };

    let text = format!("{what}: synchronize the clocks with NTP. `--at` refers to the source's clock");
    Some(Problem::of(AlertKind::ClocksDiffer, set.to_string(), &text))
}

/// The clocks agree now, but one was ahead, and the positions of the oplog have stayed there.
fn positions_ahead(set: &ReplicaSetId, health: &ReplicaSetHealth, now_ms: i64) -> Option<Problem> {
    let tip_ms = i64::from(health.tip_s?) * 1000;
    let ahead_s = u64::try_from((tip_ms - now_ms) / 1000).ok()?;
    if ahead_s < CLOCKS_DIFFER_S {
        return None;
    }

    let text = format!(
        "the positions of the source's oplog are {} ahead of the daemon's clock, as after a wrong clock at the source: \
         synchronize the clocks with NTP. Until the time has caught up, points in time are shown with a later time than their \
         writes had. `--at` goes by the time of the writes",
        headwater_model::readable::seconds(ahead_s)
    );
    Some(Problem::of(AlertKind::ClocksDiffer, set.to_string(), &text))
}

/// How long a step back stays an alert: long enough to reach the channels, also if the positions catch up within seconds.
const SET_BACK_REPORTED_S: i64 = 3600;

fn clock_set_back(state: &State, set: &ReplicaSetId, now_ms: i64) -> Option<Problem> {
    let steps = &state.replica_sets.get(set)?.clock_steps;
    let step = steps.iter().rfind(|step| step.is_back())?;
    if now_ms / 1000 - i64::from(step.to_s) > SET_BACK_REPORTED_S {
        return None;
    }

    let text = format!(
        "the source's clock was set back by {} at the position {}, so a time near it may mean two points in time: synchronize \
         the clocks with NTP",
        headwater_model::readable::seconds(step.seconds().into()),
        step.at
    );
    Some(Problem::of(AlertKind::ClocksDiffer, set.to_string(), &text))
}

fn space_low(state: &State, node: NodeId, directory: &Directory, low_percent: u64) -> Option<Problem> {
    let percent = directory
        .free_bytes
        .saturating_mul(100)
        .checked_div(directory.total_bytes)?;

    let text = format!(
        "only {percent} % of the file system of {} is free ({} MiB): add space, or reduce retention with `headwater \
         schedule set NAME --window DURATION`. Backups stop when it is full",
        directory.path,
        directory.free_bytes >> 20
    );
    let problem = Problem::of(AlertKind::SpaceLow, format!("node {node}"), &text);
    let problem = Problem {
        key: Some(format!("node {node}:{}", directory.path)),
        ..problem
    };

    let is_open = state
        .alerts
        .get(&problem.id())
        .is_some_and(|alert| alert.ended_ms.is_none());
    // An open alert ends only at 1.5 times the threshold: otherwise every groom could end it for a while.
    let enough = if is_open { low_percent * 3 / 2 } else { low_percent };
    (percent < enough).then_some(problem)
}

/// A loss at the source stays an alert until a user releases its hold.
fn loss(name: &DeploymentName, number: u64, hold: &Hold) -> Problem {
    // The text has no time of day: a reader in a hurry would type that, and the loss may lie within the same second.
    let before = hold.at;
    let text = format!(
        "{}. To see what happened and what can be undone: `headwater changes {name} --since {}`. The last point in time \
         before the loss is {before}; to restore it: `headwater restore {name} --at {before} --to-uri URI`, and on a new \
         server add --all-users --with-settings. After the \
         repair, `headwater hold release {name} {number}` ends this alert and lets that point expire. \
         `headwater explain runbook` has all steps",
        hold.reason.trim_end_matches('.'),
        hold.search_from(),
    );
    Problem {
        key: Some(format!("{name}:{number}")),
        since_ms: Some(hold.placed_ms),
        ..Problem::of(AlertKind::Loss, name.to_string(), &text)
    }
}

fn trash_problem(id: u64, entry: &TrashEntry) -> Problem {
    let by = entry
        .by
        .as_ref()
        .map(|by| format!(" with the key {} at {}", by.key, rfc3339(by.at_ms)));
    let text = format!(
        "{}{}. `headwater trash restore {id}` reverts this; `headwater trash list` shows the deadline",
        entry.item.text(),
        by.unwrap_or_default(),
    );
    Problem {
        key: Some(id.to_string()),
        since_ms: entry.by.as_ref().map(|by| by.at_ms),
        ..Problem::of(AlertKind::Trash, entry.name.to_string(), &text)
    }
}

fn floor_lowering(state: &State) -> Option<Problem> {
    let (lower, _) = state.deletions.floor_lowering?;
    let text = format!(
        "it will drop from ({}) to ({lower}) once the deletion delay has passed. If that is not intended, correct the section \
         policy in the settings of every daemon",
        state.deletions.floor
    );
    Some(Problem::of(AlertKind::FloorLowering, "the floor".to_owned(), &text))
}

fn lock_expiring(locks: &StoreLocks, now_ms: i64) -> Option<Problem> {
    let end = locks.until_ms().map(|until| format!(" beyond {}", rfc3339(until)));
    let text = format!(
        "its object locks are not extended{}: {}",
        end.unwrap_or_default(),
        locks.problem(now_ms)?
    );
    Some(Problem {
        key: Some(locks.store.clone()),
        ..Problem::of(AlertKind::LockExpiring, format!("store {}", locks.store), &text)
    })
}

/// A copy has one alert, since most of its troubles concern all replica sets.
fn copy_behind(state: &State, name: &str, copy: &StoreCopy, thresholds: &Thresholds, now_ms: i64) -> Option<Problem> {
    let patience_ms = thresholds.problem_s as i64 * 1000;
    let lack = |set| Some(format!("{set}: {}", copy.lack(state, set, patience_ms, now_ms)?));
    // The copy may have the only backups of a deployment that was removed.
    let failure = |(set, reach): (_, &Reach)| {
        let problem = reach.problem(patience_ms, now_ms);
        Some(format!(
            "{set}: {}",
            problem.or_else(|| copy.late_maintenance(reach, now_ms))?
        ))
    };

    let reason = copy
        .problem(patience_ms, now_ms)
        .or_else(|| state.replica_sets.keys().find_map(lack))
        .or_else(|| copy.sets.iter().find_map(failure))?;

    Some(Problem {
        key: Some(name.to_owned()),
        ..Problem::of(
            AlertKind::CopyBehind,
            format!("copy {name}"),
            &format!("{reason}. `headwater status` shows the latest point in time in the copy"),
        )
    })
}

/// A notification that is this late has failed several times, even if its alert had a delay of five minutes.
const NOTIFICATION_LATE_MS: i64 = 600_000;

/// Reports a channel that fails through the other channels. This alert cannot reach that channel either, so it is left out here:
/// otherwise it would keep itself open.
fn channel_failing(state: &State, now_ms: i64) -> Option<Problem> {
    let mut late = state.alerts.values().filter(|alert| {
        let waits_since_ms = match alert.ended_ms {
            Some(ended_ms) if alert.begin_delivered => ended_ms,
            _ => alert.begun_ms,
        };
        let is_still_news = alert
            .ended_ms
            .is_none_or(|ended_ms| now_ms - ended_ms < MISSED_ALERT_NEWS_MS);
        alert.kind != AlertKind::ChannelFailing && now_ms - waits_since_ms >= NOTIFICATION_LATE_MS && is_still_news
    });
    let reason = late.find_map(|alert| alert.undelivered.as_ref())?;

    let text = format!("a notification was not sent: {reason}. `headwater alerts test` tests every channel");
    Some(Problem {
        key: Some(String::new()),
        ..Problem::of(AlertKind::ChannelFailing, "the channels".to_owned(), &text)
    })
}

fn head_behind(set: &ReplicaSetId, health: &ReplicaSetHealth, thresholds: &Thresholds) -> Option<Problem> {
    let behind_s = u64::from(health.tip_s?.saturating_sub(health.applied_s?));
    if behind_s <= thresholds.oplog_behind_s.max(HEAD_BEHIND_S) {
        return None;
    }

    let text = format!(
        "the newest restorable copy is {} min behind the stored oplog, so restores take longer: check the daemon's \
         log and load",
        behind_s / 60
    );
    Some(Problem::of(AlertKind::HeadBehind, set.to_string(), &text))
}

/// No snapshot has completed for two intervals. Before the first one, they count from the first request.
fn snapshot_late(state: &State, set: &ReplicaSetId, interval_s: u64, now_ms: i64) -> Option<Problem> {
    let completions = state
        .snapshots_of(set)
        .filter_map(|(_, snapshot)| Some((snapshot.sequence(), snapshot.completed_ms?)));
    let last_ms = match completions.filter(|(_, at_ms)| !is_misdated(*at_ms, now_ms)).max() {
        Some((_, at_ms)) => at_ms,
        // A snapshot that is requested during the initial sync waits for its end.
        None if state.replica_sets.get(set)?.phase != Phase::Complete => return None,
        None => state.snapshots_of(set).map(|(_, snapshot)| snapshot.asked_ms).min()?,
    };
    let allowed_ms = i64::try_from(interval_s.saturating_mul(2 * 1000)).unwrap_or(i64::MAX);
    if now_ms.saturating_sub(last_ms) <= allowed_ms {
        return None;
    }

    let text = format!(
        "no snapshot was completed since {}: see `headwater status`",
        rfc3339(last_ms)
    );
    Some(Problem::of(AlertKind::SnapshotLate, set.to_string(), &text))
}

/// No replay check has succeeded for three intervals.
fn verification_late(state: &State, set: &ReplicaSetId, thresholds: &Thresholds, now_ms: i64) -> Option<Problem> {
    if thresholds.verification_interval_s == 0 {
        return None;
    }
    let known = state.integrity_of(set)?;
    let cycle = known.scrub_cycle.as_ref()?;

    let verifications = known
        .checks
        .values()
        .filter(|check| matches!(check.kind, CheckKind::RestoreVerification(_)));
    let agreed = verifications.filter(|check| {
        check
            .standing
            .verification
            .as_ref()
            .is_some_and(|verification| verification.agree)
    });
    let last_ms = agreed
        .filter_map(|check| check.standing.ended_ms)
        .rfind(|at_ms| !is_misdated(*at_ms, now_ms));
    let last_ms = last_ms.unwrap_or(cycle.begun_ms);

    let allowed_ms = i64::try_from(thresholds.verification_interval_s.saturating_mul(3 * 1000)).unwrap_or(i64::MAX);
    if now_ms.saturating_sub(last_ms) <= allowed_ms {
        return None;
    }

    let text = format!(
        "no replay check has succeeded since {}: run `headwater verify restore {}`",
        rfc3339(last_ms),
        set.deployment()
    );
    Some(Problem::of(AlertKind::VerificationLate, set.to_string(), &text))
}

#[cfg(test)]
pub(super) mod tests;

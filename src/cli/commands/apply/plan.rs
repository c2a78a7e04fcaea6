//! Decides what `apply` does with a deployment. No request that it can plan deletes a backup.

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::quantity::duration_text;
use headwater_model::retention::PERIODS;
use headwater_model::{DeploymentName, NamespaceFilter, redact};
use headwater_protocol::admin::{AddDeployment, ChangeSource, DeploymentState, DeploymentView};
use headwater_protocol::needs::{Needs, Request as _};
use headwater_protocol::retention::{ScheduleChange, ScheduleView};
use serde::Serialize;

use super::file::Wanted;
use crate::cli::support::follower;
use crate::cli::support::weakening;

/// What the daemons report about an existing deployment.
pub struct Current {
    pub deployment: DeploymentView,
    pub schedule: ScheduleView,
    /// The schedule with the values of the file, in the daemon's spelling: `UTC` equals `+00:00`.
    pub preview: ScheduleView,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Add,
    Update,
    Unchanged,
}

/// A setting that differs, by its key in the file.
#[derive(Serialize)]
pub struct Change {
    pub key: String,
    pub from: Option<String>,
    pub to: String,
}

pub enum Request {
    /// The API reveals neither credentials nor options, so an existing deployment is added again. The daemon compares the
    /// connection strings, and does nothing if they are equal.
    Add(AddDeployment),
    Source(ChangeSource),
    Filter(NamespaceFilter),
    Schedule(ScheduleChange),
}

impl Request {
    pub fn needs(&self) -> Needs {
        match self {
            Request::Add(body) => body.needs(),
            Request::Source(body) => body.needs(),
            Request::Filter(body) => body.needs(),
            Request::Schedule(body) => body.needs(),
        }
    }
}

/// The plan for one deployment, and later its result.
#[derive(Serialize)]
pub struct Entry {
    pub name: DeploymentName,
    pub action: Action,
    pub changes: Vec<Change>,
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
    pub applied: bool,
    /// The changes that weaken the protection, which a user at a terminal must confirm.
    #[serde(skip)]
    pub weakenings: Vec<String>,
    /// The requests to send. They are never printed, since they hold the password.
    #[serde(skip)]
    pub requests: Vec<Request>,
}

/// Plans one deployment.
pub fn of(wanted: &Wanted, current: Option<&Current>, new_source: bool) -> Entry {
    let (before, after) = match current {
        Some(current) => (as_change(&current.schedule), as_change(&current.preview)),
        None => (ScheduleChange::default(), wanted.schedule.clone()),
    };
    let existing = current.map(|current| &current.deployment);
    let is_new = existing.is_none();
    let redacted_uri = redact::uri(&wanted.uri);
    let changes_source = existing.is_some_and(|existing| existing.uri != redacted_uri || new_source);

    let mut requests = vec![if changes_source {
        Request::Source(ChangeSource {
            uri: wanted.uri.clone(),
            new_source,
        })
    } else {
        Request::Add(AddDeployment {
            name: wanted.name.clone(),
            uri: wanted.uri.clone(),
            snapshot_interval_seconds: if is_new { after.interval_seconds } else { None },
            encrypt: wanted.encrypt,
            filter: if is_new { wanted.filter.clone() } else { None },
            stop_balancer: is_new && after.stop_balancer == Some(true),
        })
    }];
    if before != after {
        requests.push(Request::Schedule(schedule_request(&wanted.schedule, &before, &after)));
    }

    let old = settings(
        existing.map(|existing| existing.uri.clone()),
        existing.map(|existing| existing.encryption.is_some()),
        &before,
    );
    let mut changes: Vec<Change> = std::iter::zip(old, settings(Some(redacted_uri), wanted.encrypt, &after))
        .filter(|(old, new)| old != new)
        .filter_map(|((key, from), (_, to))| Some(Change { key, from, to: to? }))
        .collect();

    if let Some(filter) = &wanted.filter
        && existing.is_none_or(|existing| existing.filter != *filter)
    {
        changes.push(Change {
            key: "filter".to_owned(),
            from: existing.map(|existing| existing.filter.to_string()),
            to: filter.to_string(),
        });
        if !is_new {
            // The filter comes first, so that a new source is never read without it.
            requests.insert(0, Request::Filter(filter.clone()));
        }
    }

    let mut notes = current.map_or_else(Vec::new, |current| notes(current, new_source));
    if let Some(existing) = existing
        && wanted.filter.is_none()
        && !existing.filter.is_empty()
    {
        notes.push(format!(
            "its filter still keeps {}; `filter: {{}}` removes it",
            existing.filter
        ));
    }

    Entry {
        name: wanted.name.clone(),
        action: match existing {
            None => Action::Add,
            Some(_) if changes_source || !changes.is_empty() => Action::Update,
            Some(_) => Action::Unchanged,
        },
        changes,
        warnings: Vec::new(),
        notes,
        errors: current.map_or_else(Vec::new, |current| conflicts(wanted, current)),
        applied: false,
        weakenings: current.map_or_else(Vec::new, |current| weakenings(wanted, current, new_source)),
        requests,
    }
}

/// Rejects the whole plan if any part of it has a conflict.
pub fn check(entries: &[Entry]) -> Outcome {
    match entries
        .iter()
        .find_map(|entry| Some((&entry.name, entry.errors.first()?)))
    {
        Some((name, error)) => Err(
            CommandError::new(Exit::Conflict, format!("cannot apply {name}: {error}"))
                .help("no deployment was changed"),
        ),
        None => Ok(()),
    }
}

/// Leaves out an unchanged reference time: after a change to summer time the daemon would take it for a new one.
fn schedule_request(wanted: &ScheduleChange, before: &ScheduleChange, after: &ScheduleChange) -> ScheduleChange {
    let mut request = wanted.clone();
    if (&before.reference, &before.zone) == (&after.reference, &after.zone) {
        request.reference = None;
        request.zone = None;
    }
    request
}

fn conflicts(wanted: &Wanted, current: &Current) -> Vec<String> {
    let mut found = Vec::new();
    if wanted
        .encrypt
        .is_some_and(|encrypt| encrypt != current.deployment.encryption.is_some())
    {
        found.push("encryption is fixed when a deployment is added. Correct `encrypt`, or use a new name".to_owned());
    }

    // A deployment that no agent has reached has nothing to lose.
    let has_backups = !current.deployment.replica_sets.is_empty() || !current.schedule.snapshots.is_empty();
    let hours = current.preview.retention.point_in_time_window_hours;
    if has_backups && hours < current.schedule.retention.point_in_time_window_hours {
        found.push(format!(
            "a shorter point-in-time window deletes oplog, and apply never deletes a backup. If you intend it, run \
             `headwater schedule set {} --window {hours}h` first",
            wanted.name
        ));
    }
    found
}

fn weakenings(wanted: &Wanted, current: &Current, new_source: bool) -> Vec<String> {
    let name = &wanted.name;
    let filter = wanted.filter.as_ref().unwrap_or(&current.deployment.filter);
    let found = [
        weakening::of_retention(name, current.schedule.retention, current.preview.retention),
        weakening::of_filter(name, &current.deployment.filter, filter),
        new_source.then(|| weakening::of_new_source(name)),
    ];
    let mut found = Vec::from_iter(found.into_iter().flatten());

    let followers = &current.deployment.followers;
    if new_source {
        found.extend(follower::consequences(followers, follower::GETS_NEW_SOURCE));
    }
    if *filter != current.deployment.filter {
        found.extend(follower::consequences(followers, follower::GETS_NEW_FILTER));
    }
    found
}

fn notes(current: &Current, new_source: bool) -> Vec<String> {
    let mut tiers = PERIODS.iter().filter(|period| period.tier.is_some());
    let is_shorter = tiers.any(|tier| tier.of(current.preview.retention) < tier.of(current.schedule.retention));
    let is_stopped = current.deployment.state == DeploymentState::Stopped;
    let restart = format!(
        "the backup was stopped; unless it only lacked its password after a recovery, it needs `headwater deployment restart {}`",
        current.deployment.name
    );

    let notes = [
        is_shorter.then_some("the shorter retention applies to new snapshots; existing ones keep their expiry dates"),
        new_source.then_some("a new initial sync starts, and the snapshots stay"),
        is_stopped.then_some(restart.as_str()),
    ];
    notes.into_iter().flatten().map(str::to_owned).collect()
}

fn as_change(view: &ScheduleView) -> ScheduleChange {
    ScheduleChange {
        interval_seconds: Some(view.interval_seconds),
        reference: Some(view.reference.clone()),
        zone: Some(view.zone.clone()),
        retention: view.retention.into(),
        stop_balancer: Some(view.stop_balancer),
    }
}

/// Every setting as the file would spell it.
fn settings(uri: Option<String>, encrypt: Option<bool>, schedule: &ScheduleChange) -> Vec<(String, Option<String>)> {
    let interval = schedule.interval_seconds.map(|s| duration_text(s.saturating_mul(1000)));
    let general = [
        ("uri", uri),
        ("encrypt", encrypt.map(|on| on.to_string())),
        ("schedule.interval", interval),
        ("schedule.referenceTime", schedule.reference.clone()),
        ("schedule.zone", schedule.zone.clone()),
        ("schedule.stopBalancer", schedule.stop_balancer.map(|on| on.to_string())),
    ];

    let mut settings = Vec::from(general.map(|(key, value)| (key.to_owned(), value)));
    for period in PERIODS {
        let count = schedule.retention.get(period);
        let value = count.map(|count| format!("{count}{}", period.unit.suffix()));
        settings.push((format!("retention.{}", period.name), value));
    }
    settings
}

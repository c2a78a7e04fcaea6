//! What the *floor* forbids: the least retention and the encryption that the daemons' settings demand of every deployment.
//!
//! No API key changes the floor. Its periods count by the expiry time, so a wrong clock frees nothing early.

use headwater_model::retention::{Floor, PERIODS};
use headwater_model::{DeploymentName, ReplicaSetId, SnapshotId, readable};

use super::tiers;
use crate::command::Command;
use crate::records::retention::{Retention, Tier};
use crate::records::snapshots::Snapshot;
use crate::records::trash::Item;
use crate::state::State;
use crate::times::rfc3339;

const DAY_S: u64 = 86_400;
const HOUR_MS: i64 = 3_600_000;

/// Why a command would weaken a backup below the floor.
pub(crate) fn objection(state: &State, command: &Command) -> Option<String> {
    let floor = &state.deletions.floor;
    if floor.is_empty() {
        return None;
    }

    let demand = match command {
        Command::AddDeployment { name, .. } if state.deployments.contains_key(name) => return None,
        Command::AddDeployment { key: None, .. } if floor.requires_encryption => {
            "encryption; add the deployment with --encrypt".to_owned()
        }
        Command::AddDeployment {
            snapshot_interval_s: seconds,
            ..
        }
        | Command::SetSnapshotInterval { seconds, .. } => of_interval(floor, *seconds)?,
        Command::SetSchedule {
            interval_s, retention, ..
        } => of_retention(floor, retention).or_else(|| of_interval(floor, *interval_s))?,
        Command::DropSnapshot { set, id } => of_deletion(state, set, id)?,
        Command::UpdateSnapshot {
            set,
            id,
            keep: false,
            expires_ms,
        } => of_expiry(state, set, id, *expires_ms)?,
        _ => return None,
    };
    Some(format!("the floor in the daemons' setting policy requires {demand}"))
}

fn of_retention(floor: &Floor, retention: &Retention) -> Option<String> {
    let short = PERIODS
        .iter()
        .find(|period| period.of(*retention) < floor.least(period))?;
    Some(format!(
        "at least {}{} for {}",
        floor.least(short),
        short.unit.suffix(),
        short.name
    ))
}

fn of_interval(floor: &Floor, seconds: u64) -> Option<String> {
    let longest = longest_interval_s(floor).filter(|longest| seconds > *longest)?;
    Some(format!(
        "a snapshot at least every {}; choose a shorter interval",
        readable::seconds(longest)
    ))
}

/// The longest interval that gives each required tier a snapshot in each of its periods.
pub(crate) fn longest_interval_s(floor: &Floor) -> Option<u64> {
    let required = PERIODS.iter().filter(|period| floor.least(period) > 0);
    let days = required.filter_map(|period| match period.tier? {
        Tier::Base => None,
        Tier::Daily => Some(1),
        Tier::Weekly => Some(7),
        Tier::Monthly => Some(28),
        Tier::Yearly => Some(365),
    });
    days.min().map(|days| days * DAY_S)
}

/// When the last required tier of a complete snapshot ends; `None` if it has none.
pub(crate) fn end_of_tiers_ms(floor: &Floor, snapshot: &Snapshot) -> Option<i64> {
    let completed_ms = snapshot.completed_ms?;
    let retention = floor.least_retention();
    let ends = snapshot
        .tiers
        .iter()
        .map(|tier| tiers::end_ms(&retention, *tier, completed_ms));
    ends.max().filter(|end_ms| *end_ms > completed_ms)
}

/// Until when the floor keeps a snapshot, if that lies ahead. One from before the floor may expire earlier, and keeps that date.
pub(crate) fn required_until_ms(state: &State, snapshot: &Snapshot) -> Option<i64> {
    let end_ms = end_of_tiers_ms(&state.deletions.floor, snapshot)?;
    let until_ms = match snapshot.expires_ms {
        Some(expires_ms) if !snapshot.keep => expires_ms.min(end_ms),
        _ => end_ms,
    };
    (Some(until_ms) > state.expiry_time_ms).then_some(until_ms)
}

fn of_expiry(state: &State, set: &ReplicaSetId, id: &SnapshotId, expires_ms: Option<i64>) -> Option<String> {
    let snapshot = state.snapshots.get(&(set.clone(), id.clone()))?;
    let until_ms = required_until_ms(state, snapshot)?;
    let is_early = expires_ms.or(snapshot.expires_ms)? < until_ms;
    is_early.then(|| format!("snapshot {id} until {}", rfc3339(until_ms)))
}

fn of_deletion(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> Option<String> {
    let snapshot = state.snapshots.get(&(set.clone(), id.clone()))?;
    if let Some(until_ms) = required_until_ms(state, snapshot) {
        return Some(format!("snapshot {id} until {}", rfc3339(until_ms)));
    }

    // The window begins at the last snapshot before it.
    let window_ms = window_ms(&state.deletions.floor);
    let at = snapshot.image.as_ref()?.at;
    let start_s = state.expiry_time_ms.unwrap_or(0).saturating_sub(window_ms) / 1000;
    let mut others = state.snapshots_of(set).filter_map(|(_, other)| other.image.as_ref());
    let is_superseded = others.any(|other| other.at > at && i64::from(other.at.ts.seconds()) <= start_s);
    (window_ms > 0 && !is_superseded).then(|| format!("snapshot {id} for the point-in-time window"))
}

fn window_ms(floor: &Floor) -> i64 {
    i64::from(floor.least_retention().point_in_time_window_hours) * HOUR_MS
}

/// How long the floor keeps a deletion in the trash. A removed deployment stays as long as one of its snapshots is required.
pub(crate) fn wait_in_trash_ms(state: &State, name: &DeploymentName, item: &Item) -> u64 {
    let window_ms = window_ms(&state.deletions.floor);
    let remaining_ms = |(_, snapshot): (_, &Snapshot)| {
        let now_ms = state.expiry_time_ms.or(snapshot.completed_ms)?;
        Some(required_until_ms(state, snapshot)?.saturating_sub(now_ms))
    };

    let wait_ms = match item {
        Item::Deployment(_) => state
            .snapshots_of_deployment(name)
            .filter_map(remaining_ms)
            .fold(window_ms, i64::max),
        Item::Filter { .. } => window_ms,
        Item::Snapshot { .. } | Item::Expiry { .. } | Item::Hold { .. } | Item::Window { .. } => 0,
    };
    wait_ms.unsigned_abs()
}

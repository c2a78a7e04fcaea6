//! What a command leaves in the trash, and what the leader does for the trash.

use headwater_model::retention::Floor;
use headwater_model::{DeploymentName, Feature, NamespaceFilter, ReplicaSetId, SnapshotId, limits};

use super::floor;
use crate::command::{Command, TrashCommand};
use crate::queries::{catalog, checkpoints, holds, trash};
use crate::records::snapshots::DEMAND;
use crate::records::trash::{Item, Requester, Span, TrashEntry};
use crate::state::State;
use crate::text::shorten;

/// How often the delays are counted down, which costs a command. A change of the leader loses at most that much time.
const COUNT_EVERY_MS: u64 = 60_000;
/// `snapshot take --expires` sets the expiry by a second request, and a small snapshot can complete before that arrives. Within
/// this time after the first request, the second one counts as part of it, and leaves no entry in the trash.
const INITIAL_EXPIRY_WITHIN_MS: i64 = 10_000;

/// The entry that a command leaves in the trash if it succeeds. `None` if it makes nothing unrestorable, or need not wait.
pub(crate) fn entry_for(state: &State, command: &Command, by: Option<&Requester>) -> Option<TrashEntry> {
    if !state.has(Feature::Trash) {
        return None;
    }

    let (name, item) = match command {
        Command::RemoveDeployment { name } if has_backups(state, name) => {
            (name, Item::Deployment(catalog::pieces_of(state, name)))
        }
        Command::DropSnapshot { set, id } => (set.deployment(), snapshot_item(state, set, id)?),
        Command::UpdateSnapshot {
            set,
            id,
            keep,
            expires_ms,
        } => (set.deployment(), former_expiry(state, set, id, *keep, *expires_ms, by)?),
        Command::ReleaseHold { name, number, .. } => {
            let (number, hold) = holds::active(state, name).find(|(active, _)| active == number)?;
            let hold = hold.clone();
            (name, Item::Hold { number, hold })
        }
        Command::SetSchedule { name, retention, .. } if has_backups(state, name) => {
            let hours = state
                .deployments
                .get(name)?
                .schedule
                .retention
                .point_in_time_window_hours;
            if retention.point_in_time_window_hours >= hours {
                return None;
            }
            (name, Item::Window { hours })
        }
        Command::SetFilter {
            name,
            filter,
            leaving: Some(leaving),
        } => (name, former_filter(state, name, filter, leaving)?),
        _ => return None,
    };

    let delay_ms = state
        .deletions
        .delay_ms()
        .max(floor::wait_in_trash_ms(state, name, &item));
    let entry = TrashEntry {
        directory: state.directory_of(name)?.clone(),
        name: name.clone(),
        by: by.cloned(),
        delay_ms,
        left_ms: delay_ms,
        item,
    };
    trash::must_wait(state, &entry).then_some(entry)
}

/// The present expiry of a snapshot, if the new values let it expire earlier.
fn former_expiry(
    state: &State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    keep: bool,
    expires_ms: Option<i64>,
    by: Option<&Requester>,
) -> Option<Item> {
    let former = state.snapshots.get(&(set.clone(), id.clone()))?;
    let is_new = by.is_some_and(|by| (0..INITIAL_EXPIRY_WITHIN_MS).contains(&by.at_ms.saturating_sub(former.asked_ms)));
    let is_being_taken = former.image.is_none() || (is_new && former.reason == DEMAND && !former.keep);
    if is_being_taken || kept_until_ms(keep, expires_ms) >= kept_until_ms(former.keep, former.expires_ms) {
        return None;
    }

    Some(Item::Expiry {
        id: id.clone(),
        keep: former.keep,
        expires_ms: former.expires_ms,
    })
}

fn kept_until_ms(keep: bool, expires_ms: Option<i64>) -> i64 {
    if keep { i64::MAX } else { expires_ms.unwrap_or(i64::MAX) }
}

/// The present filter, as an item of the trash. `None` if the command is repeated, or nothing is restorable yet.
fn former_filter(state: &State, name: &DeploymentName, filter: &NamespaceFilter, leaving: &str) -> Option<Item> {
    let former = state.filter_of(name).cloned().unwrap_or_default();
    if former == *filter {
        return None;
    }

    let heads = state.replica_sets.range(ReplicaSetId::all_of(name));
    let heads = heads.filter_map(|(_, record)| record.recovery_image.as_ref());
    let snapshots = state.snapshots_of_deployment(name);
    let images = snapshots
        .filter_map(|(_, snapshot)| snapshot.image.as_ref())
        .chain(heads);
    let before = images.map(|image| image.at.ts).max()?;

    Some(Item::Filter {
        former,
        leaving: shorten(leaving, limits::FINDING_MAX_BYTES),
        before,
    })
}

fn has_backups(state: &State, name: &DeploymentName) -> bool {
    let mut sets = state.replica_sets.range(ReplicaSetId::all_of(name));
    sets.any(|(_, record)| record.recovery_image.is_some())
        || state.snapshots_of_deployment(name).next().is_some()
        || state.trashed_of(name).next().is_some()
}

fn snapshot_item(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> Option<Item> {
    let member = |key: (ReplicaSetId, SnapshotId)| {
        let complete = state.snapshots.get(&key).filter(|snapshot| snapshot.image.is_some())?;
        Some((key.0.set().to_owned(), complete.clone()))
    };
    let members = checkpoints::sharded_members(state, set, id).into_iter().map(member);
    Some(Item::Snapshot {
        id: id.clone(),
        members: members.collect::<Option<_>>()?,
    })
}

/// The leader's next command, given the delay in its settings and the time that it has measured.
pub fn plan(state: &State, wanted_s: Option<u64>, span: Span) -> Option<TrashCommand> {
    if !state.has(Feature::Trash) || state.recovering {
        return None;
    }

    let deletions = &state.deletions;
    let coming_s = deletions.lowering.map(|(seconds, _)| seconds).or(deletions.delay_s);
    if let Some(seconds) = wanted_s
        && wanted_s != coming_s
    {
        return Some(TrashCommand::SetDelay { seconds });
    }

    let left = state.trash.values().map(|entry| entry.left_ms);
    let left = left.chain(deletions.lowering.map(|(_, left_ms)| left_ms));
    let left = left.chain(deletions.floor_lowering.map(|(_, left_ms)| left_ms));
    let is_time = left
        .filter(|ms| *ms > 0)
        .any(|ms| span.elapsed_ms >= ms.min(COUNT_EVERY_MS));

    // The delay of a new entry counts only from the start of the next span, so the present span is ended at once.
    let is_due = is_time || span.last_id != deletions.last_id || trash::due(state).next().is_some();
    is_due.then_some(TrashCommand::Age(span))
}

/// The command that brings the floor to the one in the leader's settings, unless that is in force or on its way.
pub fn plan_floor(state: &State, wanted: Floor) -> Option<TrashCommand> {
    let deletions = &state.deletions;
    let coming = deletions.floor_lowering.map_or(deletions.floor, |(lower, _)| lower);
    let is_due = state.has(Feature::Floor) && !state.recovering && coming != wanted;
    is_due.then_some(TrashCommand::SetFloor(wanted))
}

/// The earliest time at which an entry's delay is over, in milliseconds since 1970.
pub fn retained_until_ms(entry: &TrashEntry, now_ms: i64) -> i64 {
    let counted = now_ms.saturating_add_unsigned(entry.left_ms.saturating_sub(COUNT_EVERY_MS));
    let promised = entry
        .by
        .as_ref()
        .map(|by| by.at_ms.saturating_add_unsigned(entry.delay_ms));
    counted.max(promised.unwrap_or(now_ms))
}

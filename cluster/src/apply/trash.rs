//! Deletions enter the trash, are taken back, and become final.
//!
//! A deleting command takes effect at once, and leaves an *entry* whose [`Item`] has what is needed to take it back. `restore`
//! does that; it has nothing to do with restoring data. `finish` makes the deletion final: when a user *purges* the entry, or
//! when its delay is over. The objects of a removed deployment are then *erased* from the store.
//!
//! An entry has no deadline, which a wrong clock could bring forward. The leader measures spans of time, and `count_down`
//! subtracts them. Each span carries the number of its *round*, so that none counts twice.

use headwater_model::{DeploymentName, Feature, ReplicaSetId, SnapshotId, WrappedKey, limits};

use super::{catalog, deployments, floor, holds, integrity};
use crate::command::{Command, TrashCommand};
use crate::plan::expiry_time;
use crate::plan::trash::entry_for;
use crate::queries::catalog::pieces_of;
use crate::queries::deployments::find;
use crate::queries::trash::{due, held_by};
use crate::records::catalog::CatalogEntry;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::trash::{Item, Remains, Requester, Span, TrashEntry};
use crate::state::State;

/// A snapshot may pass its expiry in the trash, and would vanish seconds after its return. It gets a day, in which the user
/// can restore it or mark it to be kept.
const GRACE_AFTER_RESTORE_MS: i64 = 86_400_000;

const MAKE_ROOM: &str = "wait until some expire, or choose one from `headwater trash list`, and run \
                         `headwater trash purge ID --cluster-key FILE` with cluster.key from a daemon's directory";

/// Carries out any command, and puts what it makes unrestorable into the trash.
pub(super) fn carry_out_and_trash(state: &mut State, command: &Command, by: Option<&Requester>) -> Answer {
    let entry = entry_for(state, command, by);
    if let Some(entry) = &entry {
        check_room(state, &entry.name)?;
    }

    // A deployment that does not enter the trash is erased at once. Its records must be read before the command removes them.
    let erased = match command {
        Command::RemoveDeployment { name } if entry.is_none() && state.has(Feature::Trash) => state
            .directory_of(name)
            .map(|directory| (directory.clone(), pieces_of(state, name))),
        _ => None,
    };
    let answer = super::carry_out(state, command)?;

    if let Some(entry) = entry {
        state.deletions.last_id = state.deletions.last_id.saturating_add(1);
        state.trash.insert(state.deletions.last_id, entry);
    }
    if let Some((directory, pieces)) = erased {
        schedule_erasure(state, directory, &pieces);
    }
    Ok(answer)
}

fn check_room(state: &State, name: &DeploymentName) -> Result<(), Response> {
    if state.trash.len() >= limits::TRASH_ENTRIES_MAX {
        return Err(conflict(format!(
            "the trash has {} entries, which is the limit: {MAKE_ROOM}",
            limits::TRASH_ENTRIES_MAX
        )));
    }

    let of_deployment = state.trash.values().filter(|entry| entry.name == *name).count();
    if of_deployment >= limits::TRASH_ENTRIES_PER_DEPLOYMENT {
        return Err(conflict(format!(
            "the trash has {} entries of {name}, which is the limit: {MAKE_ROOM}",
            limits::TRASH_ENTRIES_PER_DEPLOYMENT
        )));
    }
    Ok(())
}

pub(super) fn carry_out(state: &mut State, command: &TrashCommand) -> Answer {
    match command {
        TrashCommand::Requested { by, command } => return Ok(super::apply_by(state, command, Some(by))),
        TrashCommand::Restore { id, name, now_ms } => restore(state, *id, name.as_ref(), *now_ms)?,
        TrashCommand::Purge { id } => purge(state, *id)?,
        TrashCommand::Age(span) => count_down(state, *span)?,
        TrashCommand::SetDelay { seconds } => set_delay(state, *seconds),
        TrashCommand::SetFloor(wanted) => floor::set(state, *wanted),
        TrashCommand::Rewrap { id, key } => return rewrap(state, *id, key),
        TrashCommand::Erased { directory } => _ = state.deletions.erasing.remove(directory),
    }
    Ok(Response::Done)
}

fn conflict(message: String) -> Response {
    Response::refused(RejectionKind::Conflict, message)
}

fn missing(id: u64) -> Response {
    let message = format!("the trash has no entry {id}: `headwater trash list` lists them");
    Response::refused(RejectionKind::NotFound, message)
}

/// Takes a deletion back. Only a deployment may return under a `new_name`.
fn restore(state: &mut State, id: u64, new_name: Option<&DeploymentName>, now_ms: i64) -> Result<(), Response> {
    let entry = state.trash.get(&id).cloned().ok_or_else(|| missing(id))?;
    if let Some(first) = parent_entry(state, &entry) {
        return Err(conflict(format!(
            "entry {id} belongs to something that is in the trash itself: run `headwater trash restore {first}` first"
        )));
    }

    let name = new_name.unwrap_or(&entry.name);
    let min_expiry_ms = Some(expiry_time::start_of_period_ms(state, now_ms).saturating_add(GRACE_AFTER_RESTORE_MS));

    match entry.item {
        Item::Deployment(pieces) => {
            if state.deployments.contains_key(name) {
                return Err(conflict(format!(
                    "another deployment is called {name}: run `headwater trash restore {id} --as NAME` with an unused \
                     name"
                )));
            }
            deployments::check_room(state)?;
            restore_deployment(state, &entry.directory, name, pieces, min_expiry_ms);
        }
        _ if new_name.is_some() => {
            let message = format!("entry {id} is not a deployment, so it cannot be renamed: omit --as");
            return Err(Response::refused(RejectionKind::Limit, message));
        }
        Item::Snapshot { id, members } => {
            if !snapshot_keys(state, name, &id).is_empty() {
                return Err(conflict(format!(
                    "{name} has another snapshot {id}: delete that one first"
                )));
            }

            for set in state.sets_of(name).cloned().collect::<Vec<_>>() {
                if let Some(mut snapshot) = members.get(set.set()).cloned() {
                    snapshot.extend(false, min_expiry_ms);
                    state.snapshots.insert((set, id.clone()), snapshot);
                }
            }
        }
        Item::Expiry { id, keep, expires_ms } => {
            let keys = snapshot_keys(state, name, &id);
            if keys.is_empty() {
                let message =
                    format!("snapshot {id} of {name} is gone: it was purged, or its former expiry has passed too");
                return Err(Response::refused(RejectionKind::NotFound, message));
            }

            for key in keys {
                if let Some(snapshot) = state.snapshots.get_mut(&key) {
                    snapshot.extend(keep, expires_ms);
                }
            }
        }
        Item::Hold { hold, .. } => holds::reinstate(state, name, hold)?,
        Item::Window { hours } => {
            let window = &mut find(state, name)?.schedule.retention.point_in_time_window_hours;
            *window = hours.max(*window);
        }
        Item::Filter { former, .. } => _ = deployments::set_filter(state, name, &former)?,
    }

    state.trash.remove(&id);
    Ok(())
}

/// The entry of the deployment or the snapshot to which this entry belongs.
fn parent_entry(state: &State, entry: &TrashEntry) -> Option<u64> {
    let mut others = state
        .trash
        .iter()
        .filter(|(_, other)| other.directory == entry.directory);
    let found = others.rfind(|(_, other)| match (&entry.item, &other.item) {
        (Item::Deployment(_), _) => false,
        (Item::Expiry { id, .. }, Item::Snapshot { id: deleted, .. }) => id == deleted,
        (_, other) => matches!(other, Item::Deployment(_)),
    });
    found.map(|(id, _)| *id)
}

fn snapshot_keys(state: &State, name: &DeploymentName, id: &SnapshotId) -> Vec<(ReplicaSetId, SnapshotId)> {
    let keys = state.snapshots_of_deployment(name).map(|(key, _)| key);
    keys.filter(|(_, snapshot_id)| snapshot_id == id).cloned().collect()
}

/// A deployment returns stopped. Its source may have been changed before the removal, and a head that catches up would move
/// the point-in-time window past what the user came for.
fn restore_deployment(
    state: &mut State,
    directory: &DeploymentName,
    name: &DeploymentName,
    pieces: Vec<CatalogEntry>,
    min_expiry_ms: Option<i64>,
) {
    for mut piece in pieces {
        match &mut piece {
            CatalogEntry::Deployment { deployment, .. } => deployment.active = false,
            CatalogEntry::Snapshot { snapshot, .. } => snapshot.extend(false, min_expiry_ms),
            _ => {}
        }
        catalog::insert(state, piece.renamed(name));
    }

    // The other entries of this deployment follow it to its new name.
    for (id, entry) in state
        .trash
        .clone()
        .iter()
        .filter(|(_, entry)| entry.directory == *directory)
    {
        let name = name.clone();
        state.trash.insert(*id, TrashEntry { name, ..entry.clone() });
    }
}

fn purge(state: &mut State, id: u64) -> Result<(), Response> {
    let entry = state.trash.get(&id).ok_or_else(|| missing(id))?;
    if let Some(number) = held_by(state, entry).first() {
        let name = &entry.name;
        let first = match state.deployment_in(&entry.directory) {
            Some(_) => "",
            None => "restore the deployment from the trash, and ",
        };
        return Err(conflict(format!(
            "hold {number} of {name} keeps entry {id}: {first}run `headwater hold release {name} {number}`"
        )));
    }

    finish(state, id);
    Ok(())
}

/// Makes a deletion final. Retention and grooms then remove what only its entry kept.
fn finish(state: &mut State, id: u64) {
    let Some(entry) = state.trash.get(&id).cloned() else {
        return;
    };
    state.trash.remove(&id);

    match entry.item {
        Item::Deployment(pieces) => schedule_erasure(state, entry.directory, &pieces),
        Item::Snapshot { id, .. } => {
            for set in state.sets_of(&entry.name).cloned().collect::<Vec<_>>() {
                integrity::forget_snapshot(state, &set, &id);
            }
        }
        Item::Expiry { .. } | Item::Hold { .. } | Item::Window { .. } | Item::Filter { .. } => {}
    }
}

/// Forgets a removed deployment for good, and records which of its objects the leader has to delete from the store.
fn schedule_erasure(state: &mut State, directory: DeploymentName, pieces: &[CatalogEntry]) {
    state.trash.retain(|_, entry| entry.directory != directory);
    for piece in pieces {
        if let CatalogEntry::ReplicaSet { set, record } = piece {
            state.retired.entry(set.clone()).or_insert(record.incarnation);
        }
    }

    let remains = Remains::of(pieces);
    if remains != Remains::default() {
        state.deletions.erasing.insert(directory, remains);
    }
}

/// Subtracts the time that the leader has measured from all waits, and makes the deletions final whose wait is over.
fn count_down(state: &mut State, span: Span) -> Result<(), Response> {
    let deletions = &mut state.deletions;
    if span.round != deletions.round {
        return Err(Response::refused(RejectionKind::Stale, "this time was counted already"));
    }
    deletions.round = deletions.round.wrapping_add(1);

    // `lowering` is a lower delay in seconds, and the time that is left until it applies.
    match deletions.lowering.take() {
        Some((seconds, left_ms)) if left_ms > span.elapsed_ms => {
            deletions.lowering = Some((seconds, left_ms - span.elapsed_ms))
        }
        Some((seconds, _)) => deletions.delay_s = Some(seconds),
        None => {}
    }

    floor::count_down(state, span.elapsed_ms);

    // Entries after `last_id` are younger than the span, which must not count for them.
    let waiting = state
        .trash
        .range(..=span.last_id)
        .filter(|(_, entry)| entry.left_ms > 0);
    for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
        if let Some(entry) = state.trash.get_mut(&id) {
            entry.left_ms = entry.left_ms.saturating_sub(span.elapsed_ms);
        }
    }

    for id in due(state).collect::<Vec<_>>() {
        finish(state, id);
    }
    Ok(())
}

/// Sets the deletion delay. A higher one applies at once, and a lower one only after the present delay has passed.
fn set_delay(state: &mut State, seconds: u64) {
    let deletions = &mut state.deletions;
    if Some(seconds) >= deletions.delay_s {
        deletions.delay_s = Some(seconds);
        deletions.lowering = None;
    } else if deletions.lowering.is_none_or(|(pending, _)| pending != seconds) {
        deletions.lowering = Some((seconds, deletions.delay_ms()));
        // Time that was measured before must not count towards the wait for the lower delay.
        deletions.round = deletions.round.wrapping_add(1);
    }
}

/// Replaces the wrapped data key of a deployment in the trash, after a rotation of the master key.
fn rewrap(state: &mut State, id: u64, key: &WrappedKey) -> Answer {
    let entry = state.trash.get_mut(&id).ok_or_else(|| missing(id))?;
    if let Item::Deployment(pieces) = &mut entry.item
        && let Some(CatalogEntry::Deployment { deployment, .. }) = pieces.first_mut()
    {
        let former = deployments::replace_key(deployment, &entry.name, key)?;
        let directory = entry.directory.clone();
        super::rotations::begin(state, &directory, former);
        return Ok(Response::Done);
    }
    Err(conflict(format!("trash entry {id} is not a deployment")))
}

/// Adds an entry of a catalog; see [`CatalogEntry::Trash`].
pub(super) fn import(state: &mut State, id: u64, mut entry: TrashEntry) {
    match (state.trash.get_mut(&id).map(|known| &mut known.item), &mut entry.item) {
        // A deleted snapshot arrives as one entry for each member.
        (Some(Item::Snapshot { members, .. }), Item::Snapshot { members: more, .. }) => members.append(more),
        (Some(_), _) => {}
        (None, item) => {
            // A removed deployment was imported like a live one just before. Its records now move into the entry.
            if let Item::Deployment(pieces) = item {
                *pieces = pieces_of(state, &entry.directory);
                deployments::forget(state, &entry.directory);
            }
            state.trash.insert(id, entry);
        }
    }
}

//! Checks are requested and end; damage is found and repaired.

use std::collections::BTreeMap;

use headwater_model::{Epoch, Feature, Incarnation, Optime, ReplicaSetId, SnapshotId, limits};

use super::replica_sets::{self, check_epoch};
use super::snapshots;
use crate::command::Command;
use crate::records::integrity::{
    Check, CheckKind, CheckProgress, Damage, DamageKind, Integrity, MORE_OBJECTS, ScrubCycle,
};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

/// Queues a check. The caller's random `token` identifies a repeated request, which gets the same number.
pub(crate) fn ask(
    state: &mut State,
    set: &ReplicaSetId,
    token: u64,
    kind: &CheckKind,
    snapshot: Option<&SnapshotId>,
    asked_ms: i64,
) -> Answer {
    replica_sets::find(state, set)?;
    if let Some(id) = snapshot
        && !state.snapshots.contains_key(&(set.clone(), id.clone()))
    {
        return Err(snapshots::not_found(set, id));
    }

    let checks = || state.integrity.get(set).into_iter().flat_map(|known| &known.checks);
    if let Some((number, _)) = checks().find(|(_, check)| check.token == token) {
        return Ok(Response::CheckAsked { number: *number });
    }
    let waiting = checks().filter(|(_, check)| check.is_running()).count();
    if waiting >= limits::CHECKS_WAITING_PER_SET {
        let message = format!("{waiting} checks of {set} are already queued or running; wait for one of them");
        return Err(Response::refused(RejectionKind::NotReady, message));
    }

    let known = state.integrity.get_or_default(set);
    known.last_check = known.last_check.saturating_add(1);
    let check = Check {
        token,
        kind: kind.clone(),
        snapshot: snapshot.cloned(),
        asked_ms,
        standing: CheckProgress::default(),
    };
    known.checks.insert(known.last_check, check);

    forget_old(known);
    Ok(Response::CheckAsked {
        number: known.last_check,
    })
}

/// Keeps the last checks of every kind, so that a rare check is not pushed out by frequent ones.
fn forget_old(known: &mut Integrity) {
    let kind_number = |check: &Check| match check.kind {
        CheckKind::Structure => 0,
        CheckKind::Data => 1,
        CheckKind::Scrub => 2,
        CheckKind::RestoreVerification(_) => 3,
        CheckKind::Source { .. } => 4,
        CheckKind::Copy { .. } => 5,
    };

    let mut kept: BTreeMap<u8, usize> = BTreeMap::new();
    let mut gone = Vec::new();
    for (number, check) in known.checks.iter().rev().filter(|(_, check)| !check.is_running()) {
        let count = kept.entry(kind_number(check)).or_default();
        *count += 1;
        if *count > limits::CHECKS_KEPT_PER_KIND {
            gone.push(*number);
        }
    }

    for number in gone {
        known.checks.remove(&number);
    }
}

pub(crate) fn update(
    state: &mut State,
    set: &ReplicaSetId,
    epoch: Epoch,
    number: u64,
    progress: &CheckProgress,
) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    let known = state.integrity.get_mut(set);
    let Some(check) = known.and_then(|known| known.checks.get_mut(&number)) else {
        let message = format!("there is no check {number} of {set}");
        return Err(Response::refused(RejectionKind::NotFound, message));
    };
    if !check.is_running() {
        return Ok(Response::Done);
    }

    let mut progress = progress.clone();
    progress.findings.truncate(limits::CHECK_FINDINGS_KEPT);
    for text in progress.findings.iter_mut().chain(progress.error.iter_mut()) {
        *text = shorten(text, limits::FINDING_MAX_BYTES);
    }
    check.standing = progress;

    forget_old(state.integrity.get_or_default(set));
    Ok(Response::Done)
}

pub(crate) fn set_scrub_cycle(state: &mut State, set: &ReplicaSetId, epoch: Epoch, cycle: &ScrubCycle) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    state.integrity.get_or_default(set).scrub_cycle = Some(cycle.clone());
    Ok(Response::Done)
}

/// Records the damage of an object. That replaces an earlier record, but for its time and the oplog that it had lost.
pub(crate) fn record_damage(
    state: &mut State,
    set: &ReplicaSetId,
    epoch: Epoch,
    object: &str,
    damage: &Damage,
) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;

    let mut damage = damage.clone();
    damage.detail = shorten(&damage.detail, limits::FINDING_MAX_BYTES);
    // Snapshots may have been removed since the check looked at them.
    damage.snapshots.retain(|id| is_stored(state, set, id));

    let is_by_incarnation = state.has(Feature::DamageByIncarnation);
    let known = &mut state.integrity.get_or_default(set).damage;
    let is_beyond_limit = !known.contains_key(object) && limits::DAMAGE_KEPT_PER_SET.is_reached_by(known.len() + 1);
    let object = match (is_beyond_limit, is_by_incarnation) {
        (false, _) => object.to_owned(),
        (true, false) => MORE_OBJECTS.to_owned(),
        (true, true) => shared_record_for(&damage, known.get(MORE_OBJECTS)),
    };

    if let Some(before) = known.get(&object) {
        damage.found_ms = before.found_ms;
        damage.oplog = enclosing_range(before.oplog, damage.oplog);
        if is_beyond_limit {
            damage.snapshots.extend(before.snapshots.iter().cloned());
            damage.head |= before.head;
            damage.blocks += before.blocks;
        }
    }

    known.insert(object, damage);
    Ok(Response::Done)
}

/// The record that an object beyond the limit shares with others. A record has the lost oplog of only one incarnation, so each further
/// incarnation gets its own.
fn shared_record_for(damage: &Damage, first_shared: Option<&Damage>) -> String {
    match (damage.oplog, first_shared.and_then(|shared| shared.oplog)) {
        (Some((incarnation, ..)), Some((recorded, ..))) if incarnation != recorded => {
            format!("{MORE_OBJECTS} of incarnation {incarnation}")
        }
        _ => MORE_OBJECTS.to_owned(),
    }
}

/// A segment may be damaged in several places: everything from the first to the last counts as lost.
fn enclosing_range(
    known: Option<(Incarnation, Optime, Optime)>,
    found: Option<(Incarnation, Optime, Optime)>,
) -> Option<(Incarnation, Optime, Optime)> {
    match (known, found) {
        (Some((incarnation, after, until)), Some((other, from, to))) if incarnation == other => {
            tracing::trace!(target: "mark", "integrity: a segment was found damaged again");
            Some((incarnation, after.min(from), until.max(to)))
        }
        (known, found) => found.or(known),
    }
}

pub(crate) fn clear(state: &mut State, set: &ReplicaSetId, epoch: Epoch, object: &str) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    if let Some(known) = state.integrity.get_mut(set) {
        known.damage.remove(object);
    }
    Ok(Response::Done)
}

/// Marks a snapshot that was taken from a damaged head as damaged.
pub(crate) fn record_head_image(state: &mut State, set: &ReplicaSetId, id: &SnapshotId) {
    if let Some(known) = state.integrity.get_mut(set) {
        for damage in known.damage.values_mut().filter(|damage| damage.head) {
            damage.snapshots.insert(id.clone());
        }
    }
}

fn is_stored(state: &State, set: &ReplicaSetId, id: &SnapshotId) -> bool {
    state.stored_snapshots(set).any(|(stored_id, _)| stored_id == id)
}

/// Forgets the damage of a snapshot that is gone. One in the trash may return, and keeps its damage.
pub(super) fn forget_snapshot(state: &mut State, set: &ReplicaSetId, id: &SnapshotId) {
    if !is_stored(state, set, id)
        && let Some(known) = state.integrity.get_mut(set)
    {
        for damage in known.damage.values_mut() {
            damage.snapshots.remove(id);
        }
    }
}

/// Updates the known damage after other commands: a snapshot from a damaged head is damaged too, until a check finds
/// otherwise; damage of a removed snapshot no longer matters.
pub(crate) fn after_command(state: &mut State, command: &Command) {
    match command {
        Command::CompleteSnapshot { set, id, .. } => record_head_image(state, set, id),
        Command::DropSnapshot { set, id } | Command::ExpireSnapshot { set, id, .. } => forget_snapshot(state, set, id),
        Command::StartIncarnation { set, .. } => {
            if let Some(known) = state.integrity.get_mut(set) {
                // The new incarnation has a head of its own, which is a new copy of the source.
                known.damage.retain(|_, damage| damage.kind != DamageKind::Source);
                known.damage.values_mut().for_each(|damage| damage.head = false);
            }
        }
        _ => {}
    }
}

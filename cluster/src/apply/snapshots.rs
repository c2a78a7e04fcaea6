//! Snapshots are requested, complete, and are removed.

use std::collections::BTreeMap;

use headwater_model::{Epoch, Feature, Incarnation, Phase, ReplicaSetId, SnapshotId, limits};

use super::checkpoints;
use super::replica_sets::{self, check_epoch, check_image, check_incarnation};
use crate::plan::tiers::{self, RetentionTags};
use crate::plan::{expiry_time, floor};
use crate::queries::checkpoints::sharded_members;
use crate::queries::holds::check_not_held;
use crate::records::checkpoints::{ChosenExpiry, Outcome};
use crate::records::replica_sets::ImageRef;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::snapshots::Snapshot;
use crate::state::State;

pub(crate) fn request(
    state: &mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    incarnation: Incarnation,
    reason: &str,
    asked_ms: i64,
) -> Answer {
    let known = replica_sets::find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    if known.phase != Phase::Complete {
        let message = format!(
            "{set} is {}; a snapshot can be taken once the initial sync is complete",
            known.phase.text()
        );
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    if reason.len() > limits::NAME_MAX_BYTES {
        return Err(Response::refused(RejectionKind::Limit, "the reason is too long"));
    }

    let key = (set.clone(), id.clone());
    let checkpoints = state.checkpoints.get(set.deployment());
    if checkpoints.is_some_and(|checkpoints| checkpoints.all.contains_key(id)) {
        let message = format!("{id} is a checkpoint of {}; choose a different id", set.deployment());
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    match state.snapshots.get(&key) {
        Some(existing) if existing.incarnation == incarnation && existing.reason == reason => {
            return Ok(Response::Done);
        }
        Some(_) => {
            let message = format!("{set} has another snapshot with the id {id}; choose a different id");
            return Err(Response::refused(RejectionKind::Conflict, message));
        }
        None => {}
    }

    let waiting = state
        .snapshots_of(set)
        .filter(|(_, snapshot)| snapshot.image.is_none())
        .count();
    if waiting >= limits::SNAPSHOTS_WAITING_PER_SET {
        let message = format!("{waiting} snapshots of {set} are already in progress; wait for one of them");
        return Err(Response::refused(RejectionKind::NotReady, message));
    }

    let snapshot = Snapshot::requested(incarnation, reason, expiry_time::start_of_period_ms(state, asked_ms));
    state.snapshots.insert(key, snapshot);
    Ok(Response::Done)
}

pub(crate) fn complete(
    state: &mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    epoch: Epoch,
    image: &ImageRef,
    stored_bytes: u64,
    completed_ms: i64,
) -> Answer {
    check_image(image)?;
    let known = replica_sets::find(state, set)?;
    check_incarnation(set, known, image.incarnation)?;
    check_epoch(set, known, epoch)?;

    let Some(snapshot) = state.snapshots.get(&(set.clone(), id.clone())) else {
        let message = format!("snapshot {id} of {set} is no longer requested");
        return Err(Response::refused(RejectionKind::NotFound, message));
    };
    match &snapshot.image {
        Some(existing) if existing == image => Ok(Response::Done),
        Some(_) => {
            let message = format!("snapshot {id} of {set} is already complete with another image");
            Err(Response::refused(RejectionKind::Conflict, message))
        }
        None => {
            let complete = Snapshot {
                image: Some(image.clone()),
                completed_ms: Some(completed_ms),
                stored_bytes,
                ..snapshot.clone()
            };
            add_complete(state, id, [(set.clone(), complete)].into());
            Ok(Response::Done)
        }
    }
}

/// Gives a snapshot, or all those of a checkpoint, the tiers of their deployment's policy, and adds them. An expiry
/// that they have already counts as chosen by a user.
pub fn add_complete(state: &mut State, id: &SnapshotId, mut members: BTreeMap<ReplicaSetId, Snapshot>) {
    for completed_ms in members
        .values_mut()
        .filter_map(|snapshot| snapshot.completed_ms.as_mut())
    {
        *completed_ms = expiry_time::start_of_period_ms(state, *completed_ms);
    }

    let Some((tags, superseded)) = tiers::plan(state, &members) else {
        return;
    };
    let Some(set) = members.keys().next() else {
        return;
    };

    for (superseded_id, tags) in superseded {
        let keys = state.snapshots_of_deployment(set.deployment()).map(|(key, _)| key);
        let keys: Vec<_> = keys.filter(|(_, id)| *id == superseded_id).cloned().collect();
        for key in keys {
            // A successor may lack nothing only because a filter has left little to lack.
            let is_required = floor::required_until_ms(state, &state.snapshots[&key]).is_some();
            if !is_required && let Some(snapshot) = state.snapshots.get_mut(&key) {
                retag(snapshot, &tags, snapshot.chosen_expiry_ms());
            }
        }
    }

    for (set, mut snapshot) in members {
        let chosen_ms = snapshot.expires_ms;
        retag(&mut snapshot, &tags, chosen_ms);
        // A user may have chosen the date before anybody knew the tiers.
        if chosen_ms.is_some() {
            snapshot.expires_ms = chosen_ms.max(floor::end_of_tiers_ms(&state.deletions.floor, &snapshot));
        }
        if !state.has(Feature::SnapshotCoverage) {
            snapshot.tiers_end_ms = None;
        }
        state.snapshots.insert((set, id.clone()), snapshot);
    }
}

/// Sets the tiers of a snapshot. An expiry that a user has chosen stays, and the end of the tiers is then recorded beside it.
fn retag(snapshot: &mut Snapshot, tags: &RetentionTags, chosen_ms: Option<i64>) {
    snapshot.tiers.clone_from(&tags.tiers);
    snapshot.expires_ms = chosen_ms.or(Some(tags.end_ms));
    snapshot.tiers_end_ms = chosen_ms.map(|_| tags.end_ms);
}

pub(crate) fn update(
    state: &mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    keep: bool,
    expires_ms: Option<i64>,
) -> Answer {
    let has_early_choices = state.has(Feature::EarlyExpiryChoices);
    let checkpoint = checkpoints::find(state, set.deployment(), id);
    if let Some(open) = checkpoint.filter(|checkpoint| has_early_choices && checkpoint.outcome == Outcome::Open) {
        open.chosen = Some(ChosenExpiry { keep, expires_ms });
        return Ok(Response::Done);
    }

    let known = state.snapshots.get(&(set.clone(), id.clone()));
    let known = known.ok_or_else(|| not_found(set, id))?;
    // The snapshot may have been completed since the command was made, and has got its date with that.
    let expires_ms = expires_ms.or(has_early_choices.then_some(known.expires_ms).flatten());

    let records_end_of_tiers = state.has(Feature::SnapshotCoverage);
    for key in sharded_members(state, set, id) {
        if let Some(snapshot) = state.snapshots.get_mut(&key) {
            if records_end_of_tiers && snapshot.image.is_some() && snapshot.expires_ms != expires_ms {
                snapshot.tiers_end_ms = snapshot.tiers_end_ms.or(snapshot.expires_ms);
            }
            snapshot.keep = keep;
            snapshot.expires_ms = expires_ms;
        }
    }
    Ok(Response::Done)
}

pub(crate) fn not_found(set: &ReplicaSetId, id: &SnapshotId) -> Response {
    Response::refused(RejectionKind::NotFound, format!("there is no snapshot {id} of {set}"))
}

pub(crate) fn drop_snapshot(state: &mut State, set: &ReplicaSetId, id: &SnapshotId) -> Answer {
    if !state.snapshots.contains_key(&(set.clone(), id.clone())) {
        return Err(not_found(set, id));
    }
    // Daemons without this feature delete a held snapshot too, and all daemons must reach the same state.
    if state.has(Feature::HeldSnapshots) {
        check_not_held(state, set, id).map_err(|message| Response::refused(RejectionKind::Conflict, message))?;
    }

    checkpoints::remove_together(state, set, id);
    Ok(Response::Done)
}

pub(crate) fn schedule(state: &mut State, set: &ReplicaSetId, next_ms: Option<i64>) -> Answer {
    replica_sets::find(state, set)?.next_snapshot_ms = next_ms;
    Ok(Response::Done)
}

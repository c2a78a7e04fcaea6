//! The steps of a checkpoint, which takes snapshots of all members of a sharded cluster at one cluster time.
//!
//! After `open`, each member reports a no-op (`record_noop`). The latest of them is the checkpoint time, at which each member
//! reports an image (`record_image`). The last image either *seals* the checkpoint, which turns the images into snapshots, or
//! causes another attempt, because an operation across shards was running.
//!
//! A [`Part`] is what one member has reported in the present attempt. Between two attempts, `waits_for` names the operations
//! that were running, until `resume` clears it. `quiet` says whether the balancer is stopped, and `doubt` why the sealed
//! snapshots may not fit together.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Epoch, Feature, ReplicaSetId, SnapshotId, Ts, limits};

use super::replica_sets::{self, check_epoch, check_image, check_incarnation};
use super::{integrity, snapshots};
use crate::plan::expiry_time;
use crate::queries::checkpoints::{open_of, ready_members, sharded_members};
use crate::queries::deployments;
use crate::records::checkpoints::{BalancerState, Checkpoint, Checkpoints, ChosenExpiry, MemberImage, Outcome, Part};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::snapshots::{DEMAND, Snapshot};
use crate::state::State;
use crate::text::shorten;

/// Removes a snapshot. If it is part of a checkpoint, that goes too, with the snapshots of the other members.
pub(crate) fn remove_together(state: &mut State, set: &ReplicaSetId, id: &SnapshotId) {
    for key in sharded_members(state, set, id) {
        state.snapshots.remove(&key);
    }
    if let Some(checkpoints) = state.checkpoints.get_mut(set.deployment()) {
        checkpoints
            .all
            .retain(|other, checkpoint| other != id || checkpoint.outcome == Outcome::Open);
    }
}

/// Opens a checkpoint, unless another one is open. Repeating the command while it is open changes nothing.
pub(crate) fn open(state: &mut State, name: &DeploymentName, id: &SnapshotId, reason: &str, asked_ms: i64) -> Answer {
    let stops_balancer = deployments::find(state, name)?.balancer.stop;
    if reason.len() > limits::NAME_MAX_BYTES {
        return Err(Response::refused(RejectionKind::Limit, "the reason is too long"));
    }

    if let Some((open, _)) = open_of(state, name) {
        if open == id {
            return Ok(Response::Done);
        }
        let message = format!("checkpoint {open} of {name} is already in progress; wait for it");
        return Err(Response::refused(RejectionKind::NotReady, message));
    }

    let taken = state
        .checkpoints
        .get(name)
        .is_some_and(|known| known.all.contains_key(id));
    if taken || state.snapshots_of_deployment(name).any(|((_, other), _)| other == id) {
        let message = format!("{name} has another snapshot with the id {id}; choose a different id");
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    let members = ready_members(state, name).map_err(|reason| Response::refused(RejectionKind::NotReady, reason))?;
    let part = |(set, incarnation)| {
        let part = Part {
            incarnation,
            noop: None,
            image: None,
            under_way: Vec::new(),
        };
        (set, part)
    };
    let checkpoint = Checkpoint {
        reason: reason.to_owned(),
        asked_ms: expiry_time::start_of_period_ms(state, asked_ms),
        members: members.into_iter().map(part).collect(),
        outcome: Outcome::Open,
        attempt: 0,
        waits_for: None,
        quiet: if stops_balancer {
            BalancerState::Wanted
        } else {
            BalancerState::Unneeded
        },
        doubt: None,
        number: state.has(Feature::CheckpointNumbers).then(|| next_number(state, name)),
        chosen: None,
    };

    let checkpoints = state.checkpoints.entry(name.clone()).or_default();
    if reason != DEMAND {
        checkpoints.last_ms = Some(asked_ms);
    }
    forget_failed(checkpoints);
    checkpoints.all.insert(id.clone(), checkpoint);
    Ok(Response::Done)
}

fn next_number(state: &State, name: &DeploymentName) -> u64 {
    let known = state
        .checkpoints
        .get(name)
        .into_iter()
        .flat_map(|known| known.all.values());
    let last = known.filter_map(|checkpoint| checkpoint.number).max();
    last.unwrap_or(0).saturating_add(1)
}

/// Keeps only the newest few of the checkpoints that failed.
fn forget_failed(checkpoints: &mut Checkpoints) {
    const REMEMBERED: usize = 8;
    let failed = |checkpoint: &Checkpoint| matches!(checkpoint.outcome, Outcome::Failed(_));
    let mut oldest_first: Vec<_> = checkpoints
        .all
        .iter()
        .filter(|(_, checkpoint)| failed(checkpoint))
        .map(|(id, checkpoint)| (checkpoint.sequence(), id.clone()))
        .collect();
    oldest_first.sort();

    // One place stays free for the checkpoint that is being opened.
    for (_, id) in oldest_first.iter().rev().skip(REMEMBERED - 1) {
        checkpoints.all.remove(id);
    }
}

/// Records in the open checkpoint whether the balancer was stopped, if it waits for that.
pub(crate) fn balancer_stopped(state: &mut State, name: &DeploymentName, balancer: BalancerState) {
    let Some(checkpoints) = state.checkpoints.get_mut(name) else {
        return;
    };

    let waiting = checkpoints
        .all
        .values_mut()
        .find(|checkpoint| checkpoint.outcome == Outcome::Open && checkpoint.quiet == BalancerState::Wanted);
    if let Some(checkpoint) = waiting {
        checkpoint.quiet = balancer;
    }
}

/// Begins the next attempt at a checkpoint.
pub(crate) fn resume(state: &mut State, name: &DeploymentName, id: &SnapshotId, attempt: u32) -> Answer {
    match find(state, name, id) {
        Some(checkpoint) if checkpoint.outcome == Outcome::Open && checkpoint.attempt == attempt => {
            checkpoint.waits_for = None;
            Ok(Response::Done)
        }
        _ => Err(already_ended(name, id)),
    }
}

pub(super) fn find<'a>(state: &'a mut State, name: &DeploymentName, id: &SnapshotId) -> Option<&'a mut Checkpoint> {
    state.checkpoints.get_mut(name)?.all.get_mut(id)
}

fn already_ended(name: &DeploymentName, id: &SnapshotId) -> Response {
    Response::refused(
        RejectionKind::OutOfOrder,
        format!("checkpoint {id} of {name} has ended"),
    )
}

/// The open checkpoint to which the owner of a member reports. Refused if the attempt, the epoch or the incarnation is
/// out of date.
fn checkpoint_for_report<'a>(
    state: &'a mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    attempt: u32,
    epoch: Epoch,
) -> Result<&'a mut Checkpoint, Response> {
    let record = replica_sets::find(state, set)?;
    check_epoch(set, record, epoch)?;
    let record = record.clone();

    let checkpoint = find(state, set.deployment(), id);
    let is_current = |checkpoint: &&mut Checkpoint| {
        checkpoint.outcome == Outcome::Open && checkpoint.attempt == attempt && checkpoint.concerns_members()
    };
    let already_ended = || already_ended(set.deployment(), id);
    let checkpoint = checkpoint.filter(is_current).ok_or_else(already_ended)?;

    let part = checkpoint.members.get(set.set()).ok_or_else(already_ended)?;
    check_incarnation(set, &record, part.incarnation)?;
    Ok(checkpoint)
}

pub(crate) fn record_noop(
    state: &mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    attempt: u32,
    epoch: Epoch,
    at: Ts,
) -> Answer {
    let checkpoint = checkpoint_for_report(state, set, id, attempt, epoch)?;
    if let Some(part) = checkpoint.members.get_mut(set.set()) {
        // The first entry that is reported counts: the head may have gone on up to it.
        part.noop.get_or_insert(at);
    }
    Ok(Response::Done)
}

/// Records the image of a member. That of the last member ends the attempt.
pub(crate) fn record_image(
    state: &mut State,
    set: &ReplicaSetId,
    id: &SnapshotId,
    attempt: u32,
    epoch: Epoch,
    reported: &MemberImage,
) -> Answer {
    let image = &reported.image;
    check_image(image)?;
    check_incarnation(set, replica_sets::find(state, set)?, image.incarnation)?;

    let checkpoint = checkpoint_for_report(state, set, id, attempt, epoch)?;
    // An image may be earlier than the checkpoint time, since its member may have no entry at exactly that time.
    let Some(at) = checkpoint.at().filter(|at| image.at.ts <= *at) else {
        let message = format!(
            "the image {} of {set} is not at the cluster time of checkpoint {id}",
            image.name
        );
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    };

    if let Some(part) = checkpoint.members.get_mut(set.set())
        && part.image.is_none()
    {
        part.image = Some((image.clone(), reported.stored_bytes));
        let texts = reported.under_way.iter().take(limits::UNDER_WAY_KEPT);
        part.under_way = texts.map(|text| shorten(text, limits::UNDER_WAY_MAX_BYTES)).collect();
    }

    if checkpoint.members.values().any(|part| part.image.is_none()) {
        return Ok(Response::Done);
    }
    match verdict(checkpoint) {
        Verdict::Again(waits_for) => {
            checkpoint.attempt += 1;
            checkpoint.waits_for = Some(waits_for);
            for part in checkpoint.members.values_mut() {
                part.noop = None;
                part.image = None;
                part.under_way.clear();
            }
        }
        Verdict::Seal(doubt) => {
            checkpoint.doubt = doubt;
            checkpoint.outcome = Outcome::Sealed;
            let sealed = checkpoint.clone();
            seal(state, set.deployment(), id, &sealed, at, reported.completed_ms);
        }
    }
    Ok(Response::Done)
}

/// What happens to a checkpoint once all images are there.
#[derive(Debug)]
enum Verdict {
    /// It is complete; with the reason if its data may not fit together.
    Seal(Option<String>),
    /// Another attempt follows later, because these operations were running.
    Again(String),
}

/// Running operations, and collections that are being copied, are waited for up to a limit. After that, or if the balancer could
/// not be stopped, the checkpoint is marked as possibly inconsistent.
fn verdict(checkpoint: &Checkpoint) -> Verdict {
    let texts = checkpoint.members.iter().flat_map(|(set, part)| {
        let with_set = move |text: &String| format!("{text} ({set})");
        part.under_way.iter().map(with_set)
    });
    let under_way: Vec<String> = texts.take(limits::UNDER_WAY_KEPT).collect();

    let images = checkpoint.members.values().filter_map(|part| part.image.as_ref());
    let missing = images.flat_map(|(image, _)| &image.coverage.missing_names);
    let copies = missing.take(1).map(|name| format!("the copy of {name}"));
    let awaited = Vec::from_iter(under_way.iter().cloned().chain(copies));
    if !awaited.is_empty() && checkpoint.attempt + 1 < limits::CHECKPOINT_ATTEMPTS {
        return Verdict::Again(awaited.join(", "));
    }

    let mut doubts = Vec::new();
    if let BalancerState::Failed(reason) = &checkpoint.quiet {
        doubts.push(format!("the balancer was not stopped: {reason}"));
    }
    if !under_way.is_empty() {
        doubts.push(format!("under way at the checkpoint time: {}", under_way.join(", ")));
    }

    if doubts.is_empty() {
        Verdict::Seal(None)
    } else {
        Verdict::Seal(Some(shorten(&doubts.join("; "), limits::PROBLEM_MAX_BYTES)))
    }
}

/// Gives every member its snapshot; all of them are kept equally long.
fn seal(state: &mut State, name: &DeploymentName, id: &SnapshotId, sealed: &Checkpoint, at: Ts, completed_ms: i64) {
    let ChosenExpiry { keep, expires_ms } = sealed.chosen.unwrap_or_default();
    let mut members = BTreeMap::new();
    for (set, part) in &sealed.members {
        let (Ok(set), Some((image, stored_bytes))) = (ReplicaSetId::new(name.clone(), set), &part.image) else {
            continue;
        };
        let snapshot = Snapshot {
            image: Some(image.clone()),
            completed_ms: Some(completed_ms),
            stored_bytes: *stored_bytes,
            keep,
            expires_ms,
            checkpoint: Some(at),
            possibly_inconsistent: sealed.doubt.clone(),
            ..Snapshot::requested(part.incarnation, &sealed.reason, sealed.asked_ms)
        };
        integrity::record_head_image(state, &set, id);
        members.insert(set, snapshot);
    }

    snapshots::add_complete(state, id, members);
}

pub(crate) fn fail(state: &mut State, name: &DeploymentName, id: &SnapshotId, reason: &str) -> Answer {
    match find(state, name, id) {
        Some(checkpoint) if checkpoint.outcome == Outcome::Open => {
            checkpoint.outcome = Outcome::Failed(shorten(reason, limits::PROBLEM_MAX_BYTES));
            Ok(Response::Done)
        }
        Some(_) => Err(already_ended(name, id)),
        None => Err(Response::refused(
            RejectionKind::NotFound,
            format!("there is no checkpoint {id} of {name}"),
        )),
    }
}

//! Snapshots and oplog expire, if [`crate::retention`] still agrees.

use headwater_model::{Epoch, Incarnation, Optime, ReplicaSetId, SnapshotId};

use super::replica_sets::{self, check_epoch};
use super::snapshots::not_found;
use super::{checkpoints, window_images};
use crate::plan::expiry_time;
use crate::plan::retention::{is_over, plan, plan_member_retention};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(crate) fn set_expiry_time(state: &mut State, from_ms: Option<i64>, to_ms: i64) -> Answer {
    if state.expiry_time_ms != from_ms && state.expiry_time_ms != Some(to_ms) {
        return Err(Response::refused(
            RejectionKind::Stale,
            "the expiry time has changed meanwhile",
        ));
    }

    state.expiry_time_ms = Some(to_ms);
    super::followers::release_overdue(state);
    Ok(Response::Done)
}

pub(crate) fn expire(state: &mut State, set: &ReplicaSetId, id: &SnapshotId, epoch: Epoch, now_ms: i64) -> Answer {
    let now_ms = expiry_time::bounded_ms(state, now_ms);
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    let key = (set.clone(), id.clone());
    if !state.snapshots.contains_key(&key) {
        return Err(not_found(set, id));
    }

    let member_plan = plan_member_retention(state, set, id, state.level, now_ms);
    if member_plan.dropped.contains(id) {
        checkpoints::remove_together(state, set, id);
        return Ok(Response::Done);
    }

    let reasons = match member_plan.kept.iter().find(|(kept, _)| kept == id) {
        Some((_, reasons)) => {
            let texts: Vec<&str> = reasons.iter().map(|reason| reason.text()).collect();
            texts.join(", ")
        }
        None => "it is not complete".to_owned(),
    };
    let message = format!("cannot remove snapshot {id} of {set}: {reasons}");
    Err(Response::refused(RejectionKind::OutOfOrder, message))
}

/// Lets the oplog up to `keep_after` expire.
pub(crate) fn trim(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    epoch: Epoch,
    keep_after: Optime,
    now_ms: i64,
) -> Answer {
    let now_ms = expiry_time::bounded_ms(state, now_ms);
    let record = replica_sets::find(state, set)?;
    check_epoch(set, record, epoch)?;
    let present = record.incarnation;
    if incarnation > present {
        let message = format!("{set} is at incarnation {present}, there is no {incarnation}");
        return Err(Response::refused(RejectionKind::NotFound, message));
    }

    let (allowed, floor) = if incarnation == present {
        let needed = plan(state, set, now_ms).and_then(|plan| plan.oplog_needed_from);
        (needed.is_some_and(|needed| keep_after <= needed), keep_after)
    } else {
        // The oplog of an ended incarnation expires as a whole.
        (is_over(state, set, incarnation, keep_after, now_ms), Optime::LAST)
    };
    if !allowed {
        let message = format!("the oplog of {set} up to {keep_after} is still needed");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let key = (set.clone(), incarnation);
    if let Some(gaps) = state.oplog_gaps.get_mut(&key) {
        gaps.retain(|_, until| *until > floor);
    }
    state.oplog_gaps.retain(|_, gaps| !gaps.is_empty());

    let start = state.oplog_starts.get(&key).map_or(floor, |known| floor.max(*known));
    state.oplog_starts.insert(key, start);
    window_images::expire(state, set, incarnation, Optime::ZERO, start);
    Ok(Response::Done)
}

/// Lets a range in the middle of the oplog expire, and records it as a gap.
pub(crate) fn trim_between(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    epoch: Epoch,
    mut after: Optime,
    mut until: Optime,
    now_ms: i64,
) -> Answer {
    let now_ms = expiry_time::bounded_ms(state, now_ms);
    let record = replica_sets::find(state, set)?;
    check_epoch(set, record, epoch)?;

    let unneeded = if incarnation == record.incarnation {
        plan(state, set, now_ms).unwrap_or_default().oplog_unneeded
    } else {
        Vec::new()
    };
    if after >= until || !unneeded.iter().any(|(from, to)| *from <= after && until <= *to) {
        let message = format!("the oplog of {set} after {after} and up to {until} is still needed");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    // The new gap absorbs every gap that it touches.
    let gaps = state.oplog_gaps.entry((set.clone(), incarnation)).or_default();
    gaps.retain(|from, to| {
        let touches = *from <= until && after <= *to;
        if touches {
            after = after.min(*from);
            until = until.max(*to);
        }
        !touches
    });
    gaps.insert(after, until);
    window_images::expire(state, set, incarnation, after, until);
    Ok(Response::Done)
}

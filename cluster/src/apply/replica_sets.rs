//! Replica sets are registered and assigned, and their backups advance.

use headwater_model::{ClockStep, Epoch, Feature, Incarnation, Optime, Phase, ReplicaSetId, limits};

use super::phases;
use crate::queries::deployments;
use crate::records::nodes::NodeId;
use crate::records::replica_sets::{HeadStop, ImageRef, Predecessor, ReplicaSet};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

impl ReplicaSet {
    fn assigned(&self) -> Response {
        Response::Assigned {
            node: self.node,
            epoch: self.epoch,
            incarnation: self.incarnation,
        }
    }
}

pub(crate) fn register(state: &mut State, set: &ReplicaSetId, node: NodeId, source_version: &str) -> Answer {
    if !deployments::find(state, set.deployment())?.active {
        let message = format!("{} is stopped; restart it first", set.deployment());
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    if source_version.is_empty() || source_version.len() > limits::NAME_MAX_BYTES {
        return Err(Response::refused(
            RejectionKind::Limit,
            "a version must be a short string such as 6.0.5",
        ));
    }

    if let Some(known) = state.replica_sets.get_mut(set) {
        source_version.clone_into(&mut known.source_version);
        return Ok(known.assigned());
    }

    let members = state.sets_of(set.deployment()).count();
    if members >= limits::REPLICA_SETS_PER_DEPLOYMENT {
        let message = format!(
            "a deployment has at most {} replica sets",
            limits::REPLICA_SETS_PER_DEPLOYMENT
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    let last_incarnation = state.retired.remove(set).unwrap_or_default();
    let record = ReplicaSet {
        incarnation: Incarnation(last_incarnation.0.saturating_add(1)),
        epoch: next_epoch(state),
        node,
        phase: Phase::Starting,
        source_version: source_version.to_owned(),
        sync_stop: None,
        consistent_from: None,
        recovery_image: None,
        problem: None,
        next_snapshot_ms: None,
        members: Vec::new(),
        head_stops: Vec::new(),
        clock_steps: Vec::new(),
        source_id: None,
        window_images: Vec::new(),
        predecessor: None,
    };
    let answer = record.assigned();
    state.replica_sets.insert(set.clone(), record);
    Ok(answer)
}

pub(crate) fn assign(state: &mut State, set: &ReplicaSetId, node: NodeId, expected: Epoch) -> Answer {
    check_epoch(set, find(state, set)?, expected)?;
    let epoch = next_epoch(state);
    let known = find(state, set)?;
    known.node = node;
    known.epoch = epoch;
    Ok(known.assigned())
}

pub(crate) fn start_incarnation(state: &mut State, set: &ReplicaSetId, expected: Incarnation) -> Answer {
    let compares_resyncs = state.has(Feature::LossExtents);
    let known = find(state, set)?;
    check_incarnation(set, known, expected)?;

    if compares_resyncs && known.phase == Phase::Complete {
        known.predecessor = known.recovery_image.as_ref().map(|image| Predecessor {
            incarnation: expected,
            watched: image.at.ts,
        });
    }
    known.incarnation = Incarnation(expected.0.saturating_add(1));
    known.phase = Phase::Starting;
    known.sync_stop = None;
    known.consistent_from = None;
    known.recovery_image = None;
    known.problem = None;
    known.source_id = None;
    let answer = known.assigned();

    // Snapshots that were requested of the ended incarnation and are not complete never will be.
    state
        .snapshots
        .retain(|(snapshot_set, _), snapshot| snapshot_set != set || snapshot.image.is_some());
    Ok(answer)
}

pub(crate) fn set_phase(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    epoch: Epoch,
    phase: Phase,
) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    check_epoch(set, known, epoch)?;

    if phases::is_stale_transition(known.phase, phase) {
        return Ok(Response::Done);
    }
    if !phases::is_legal(known.phase, phase) {
        let message = format!("{set} is {} and cannot become {}", known.phase.text(), phase.text());
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }
    if phase == Phase::Complete && known.recovery_image.is_none() {
        let message = format!("publish a recovery image of {set} first: without one a crash would lose the head");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    known.phase = phase;
    if phase == Phase::Complete {
        known.predecessor = None;
    }
    Ok(Response::Done)
}

pub(crate) fn set_sync_stop(state: &mut State, set: &ReplicaSetId, incarnation: Incarnation, stop: Optime) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;

    if known.sync_stop == Some(stop) {
        return Ok(Response::Done);
    }
    if known.phase > Phase::Transferring {
        let message = format!("the scan of {set} has already ended");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    known.sync_stop = Some(stop);
    Ok(Response::Done)
}

pub(crate) fn set_consistent_from(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    epoch: Epoch,
    from: Optime,
) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    check_epoch(set, known, epoch)?;
    if known.consistent_from.is_some_and(|current| from < current) {
        let message = format!("images of {set} are known to be inconsistent before a later position");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    known.consistent_from = Some(from);
    Ok(Response::Done)
}

pub(crate) fn publish_recovery_image(state: &mut State, set: &ReplicaSetId, epoch: Epoch, image: &ImageRef) -> Answer {
    check_image(image)?;
    let known = find(state, set)?;
    check_incarnation(set, known, image.incarnation)?;
    check_epoch(set, known, epoch)?;

    if known
        .recovery_image
        .as_ref()
        .is_some_and(|current| image.at < current.at)
    {
        let message = format!("a newer recovery image of {set} is already published");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    // A recovery image from the validation of the initial sync may be published late; the newer one at the same
    // position counts.
    let is_another = |current: &ImageRef| image.at == current.at && image.name != current.name;
    if known.phase == Phase::Complete && known.recovery_image.as_ref().is_some_and(is_another) {
        let message = format!("a recovery image of {set} at that position is already published");
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    known.recovery_image = Some(image.clone());
    Ok(Response::Done)
}

pub(crate) fn set_problem(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    problem: Option<&str>,
) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    known.problem = problem.map(|text| shorten(text, limits::PROBLEM_MAX_BYTES));
    Ok(Response::Done)
}

pub(crate) fn record_members(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    members: &[String],
) -> Answer {
    let is_too_long = |member: &String| member.len() > limits::ADDRESS_OF_MEMBER_MAX_BYTES;
    if members.len() > limits::SOURCE_MEMBERS_MAX || members.iter().any(is_too_long) {
        return Err(Response::refused(
            RejectionKind::Limit,
            "the list of replica set members is invalid",
        ));
    }

    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    members.clone_into(&mut known.members);
    Ok(Response::Done)
}

pub(crate) fn record_source_id(state: &mut State, set: &ReplicaSetId, incarnation: Incarnation, id: &str) -> Answer {
    if id.len() > limits::NAME_MAX_BYTES {
        return Err(Response::refused(
            RejectionKind::Limit,
            "the id of the replica set is too long",
        ));
    }

    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    if known.source_id.get_or_insert_with(|| id.to_owned()) != id {
        let message = format!("incarnation {incarnation} of {set} is of another source");
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    Ok(Response::Done)
}

pub(crate) fn record_clock_step(state: &mut State, set: &ReplicaSetId, step: &ClockStep) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, step.incarnation)?;

    // A new owner applies some entries again, and finds their steps again.
    let steps = &mut known.clock_steps;
    let is_later = |last: &ClockStep| (last.incarnation, last.at) < (step.incarnation, step.at);
    // After the source's clock was set back, the seconds of oplog positions stand still until it has caught up. Each new owner
    // in that time finds the same step back from that second again.
    let is_same_correction = |known: &ClockStep| known.is_back() && step.is_back() && known.from_s == step.from_s;
    if steps.last().is_none_or(is_later) && !steps.iter().any(is_same_correction) {
        steps.push(*step);
    }

    if steps.len() > limits::CLOCK_STEPS_KEPT {
        // Most steps are outages, which no search needs. They must not push out a step back, or the jump before it.
        let outage = steps.windows(2).position(|pair| !pair.iter().any(ClockStep::is_back));
        steps.remove(outage.unwrap_or(0));
    }
    Ok(Response::Done)
}

pub(crate) fn set_head_stop(
    state: &mut State,
    set: &ReplicaSetId,
    incarnation: Incarnation,
    epoch: Epoch,
    stop: Option<&(Optime, String)>,
) -> Answer {
    let known = find(state, set)?;
    check_incarnation(set, known, incarnation)?;
    check_epoch(set, known, epoch)?;

    let stops = &mut known.head_stops;
    stops.retain(|stop| stop.incarnation != incarnation);
    stops.extend(stop.map(|(after, reason)| HeadStop {
        incarnation,
        after: *after,
        reason: shorten(reason, limits::PROBLEM_MAX_BYTES),
    }));
    stops.drain(..stops.len().saturating_sub(limits::HEAD_STOPS_KEPT));
    Ok(Response::Done)
}

pub(crate) fn find<'a>(state: &'a mut State, set: &ReplicaSetId) -> Result<&'a mut ReplicaSet, Response> {
    let message = || format!("replica set {set} is not known; it is registered when its agent first reports");
    state
        .replica_sets
        .get_mut(set)
        .ok_or_else(|| Response::refused(RejectionKind::NotFound, message()))
}

pub(crate) fn check_incarnation(set: &ReplicaSetId, known: &ReplicaSet, given: Incarnation) -> Result<(), Response> {
    if known.incarnation == given {
        return Ok(());
    }
    let message = format!("{set} is at incarnation {}, not {given}", known.incarnation);
    Err(Response::refused(RejectionKind::Stale, message))
}

pub(crate) fn check_epoch(set: &ReplicaSetId, known: &ReplicaSet, given: Epoch) -> Result<(), Response> {
    if known.epoch == given {
        return Ok(());
    }
    let message = format!(
        "{set} is assigned to node {} at epoch {}, not {given}; stop",
        known.node, known.epoch
    );
    Err(Response::refused(RejectionKind::Stale, message))
}

pub(crate) fn check_image(image: &ImageRef) -> Result<(), Response> {
    if image.name.is_empty() || image.name.len() > limits::IMAGE_NAME_MAX_BYTES {
        let message = format!("an image name must have 1 to {} bytes", limits::IMAGE_NAME_MAX_BYTES);
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    Ok(())
}

pub(crate) fn next_epoch(state: &mut State) -> Epoch {
    state.last_epoch = Epoch(state.last_epoch.0.saturating_add(1));
    state.last_epoch
}

//! Followers start, advance, resume and are promoted.
//!
//! A follower *pins* images, which keeps them from expiry: `Restore::uses` has those for the point in time of its target, and
//! `Following::ahead` those for the end of its open step. `store` chooses both again after each change.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::limits::followers::{PIN_MAX_SECONDS, RUNNING_MAX, RUNNING_PER_DEPLOYMENT};
use headwater_model::{Epoch, Phase, ReplicaSetId, Ts};

use super::{replica_sets, restores};
use crate::command::FollowCommand;
use crate::queries::followers::current;
use crate::queries::sharding::member_of;
use crate::records::followers::{Following, Milestone, Promotion, Standing};
use crate::records::replica_sets::ImageRef;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::restores::{Restore, RestoreProgress, RestoreState};
use crate::state::State;

pub(super) fn apply(state: &mut State, command: &FollowCommand) -> Answer {
    match command {
        FollowCommand::Start {
            token,
            set,
            request_json,
            created_ms,
            uses,
            following,
        } => restores::create(state, *token, set, request_json, *created_ms, uses, Some(following)),
        FollowCommand::Report {
            id,
            epoch,
            standing,
            progress,
        } => report(state, *id, *epoch, *standing, progress),
        FollowCommand::Resume { id, losses } => resume(state, *id, losses),
        FollowCommand::Promote {
            id,
            promotion,
            request_json,
        } => promote(state, *id, *promotion, request_json),
    }
}

/// Whether one more follower may run. A promotion always may: it is urgent, and ends by itself.
pub(super) fn check_room(state: &State, set: &ReplicaSetId, new: &Following) -> Result<(), Response> {
    let others = current(state)
        .filter(|(_, restore, other)| restore.state == RestoreState::Running && !has_same_mark(other, new))
        .map(|(_, restore, _)| restore.replica_set.deployment());
    let others = Vec::from_iter(others);
    let own = others.iter().filter(|name| **name == set.deployment()).count();

    if new.promotion.is_none() && (others.len() >= RUNNING_MAX || own >= RUNNING_PER_DEPLOYMENT) {
        let message = format!(
            "a deployment can have {RUNNING_PER_DEPLOYMENT} followers, and all together {RUNNING_MAX}; promote or cancel one"
        );
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    Ok(())
}

fn has_same_mark(following: &Following, other: &Following) -> bool {
    following.mark.is_some() && following.mark == other.mark
}

/// Cancels the followers that a new one continues, since two would keep taking the mark from each other.
pub(super) fn supersede(state: &mut State, set: &ReplicaSetId, new: &Following, now_ms: i64) {
    let earlier = current(state).filter(|(_, restore, other)| restore.replica_set == *set && has_same_mark(other, new));
    for id in Vec::from_iter(earlier.map(|(id, ..)| id)) {
        if let Some(restore) = state.restores.get_mut(&id) {
            restore.state = RestoreState::Cancelled;
            restore.ended_ms = Some(now_ms);
            restore.error = Some("a later restore has taken over its target".to_owned());
        }
    }
}

/// Copies of the two records of a follower, so that a rejection changes nothing.
fn find(state: &State, id: u64) -> Result<(Restore, Following), Response> {
    let restore = state.restores.get(&id);
    let found = restore.and_then(|restore| Some((restore.clone(), restore.following.clone()?)));
    found.ok_or_else(|| Response::refused(RejectionKind::NotFound, format!("there is no follower {id}")))
}

/// Stores a changed follower, with the images that it needs now.
fn store(state: &mut State, id: u64, mut restore: Restore, mut following: Following) {
    let uses = images_before(state, &restore, &following, following.at);
    following.ahead = images_before(state, &restore, &following, following.to);
    // The first load keeps the images of its plan.
    if following.at.is_some() {
        restore.uses = uses;
    }

    restore.following = Some(following);
    state.restores.insert(id, restore);
    release_overdue(state);
}

/// The newest image of each followed replica set from which the oplog leads to a point in time.
fn images_before(
    state: &State,
    restore: &Restore,
    following: &Following,
    point: Option<Ts>,
) -> BTreeMap<ReplicaSetId, ImageRef> {
    let mut images = BTreeMap::new();
    let Some(point) = point else { return images };

    let sets = state
        .replica_sets
        .range(ReplicaSetId::all_of(restore.replica_set.deployment()));
    for (set, record) in sets.filter(|(set, _)| following.is_cluster || **set == restore.replica_set) {
        // A shard that has left its cluster gets no newer image, so a pin would keep its backup for ever.
        if member_of(state, set).is_some_and(|member| member.removed) {
            continue;
        }

        let of_snapshots = state
            .snapshots_of(set)
            .filter(|(_, snapshot)| snapshot.checkpoint.is_none_or(|time| time <= point))
            .filter_map(|(_, snapshot)| snapshot.image.as_ref());
        let of_head = match record.phase {
            Phase::Complete => Vec::from_iter(record.images()),
            _ => Vec::new(),
        };
        let pinned = restore.uses.get(set).into_iter().chain(following.ahead.get(set));

        let newest = pinned
            .chain(of_head)
            .chain(of_snapshots)
            .filter(|image| image.at.ts <= point)
            .max_by_key(|image| (image.incarnation, image.at));
        images.extend(newest.map(|image| (set.clone(), image.clone())));
    }
    images
}

/// Unpins the images of followers that are too far behind. It does not wait for a report, since the owner may be what hangs.
pub(super) fn release_overdue(state: &mut State) {
    let Some(now_ms) = state.expiry_time_ms else { return };

    for restore in state.restores.values_mut() {
        let Some(following) = &mut restore.following else {
            continue;
        };
        // When the target should have been at its present point in time.
        let due_s = following.at.map_or(0, |at| {
            i64::from(at.seconds()).saturating_add_unsigned(following.delay_s)
        });
        let kept_until_s = due_s
            .max(restore.created_ms / 1000)
            .saturating_add_unsigned(PIN_MAX_SECONDS);
        if now_ms / 1000 > kept_until_s {
            restore.uses.clear();
            following.ahead.clear();
        }
    }
}

fn report(state: &mut State, id: u64, epoch: Epoch, standing: Standing, progress: &RestoreProgress) -> Answer {
    let (before, mut following) = find(state, id)?;
    restores::update(state, id, epoch, progress)?;
    if before.state != RestoreState::Running {
        return Ok(Response::Done);
    }

    following.mark = Some(standing.mark);
    following.at = standing.at;
    following.to = standing.to;
    following.milestone = standing.milestone;
    if let Some(promotion) = &mut following.promotion {
        promotion.has_arrived = standing.at == Some(promotion.at) && standing.to.is_none();
    }

    let (restore, _) = find(state, id)?;
    store(state, id, restore, following);
    Ok(Response::Done)
}

fn resume(state: &mut State, id: u64, losses: &BTreeSet<Ts>) -> Answer {
    let (mut restore, mut following) = find(state, id)?;
    if following.milestone == Some(Milestone::Withdrawn) {
        following.promotion = None;
    }
    match restore.state {
        RestoreState::Running => {}
        RestoreState::Failed => run_again(state, &mut restore, &mut following)?,
        RestoreState::Finished | RestoreState::Cancelled => return Err(restores::already_ended(id)),
    }

    following.accepted_losses.clone_from(losses);
    store(state, id, restore, following);
    Ok(Response::Done)
}

fn promote(state: &mut State, id: u64, promotion: Promotion, request_json: &str) -> Answer {
    let (mut restore, mut following) = find(state, id)?;
    restores::check_request_size(request_json)?;

    let earlier = following.promotion.replace(promotion);
    let is_repeated = earlier.is_some_and(|earlier| (earlier.at, earlier.verify) == (promotion.at, promotion.verify));
    match restore.state {
        RestoreState::Running | RestoreState::Finished if is_repeated => return Ok(Response::Done),
        RestoreState::Running if earlier.is_some_and(|earlier| earlier.has_arrived) => {
            let message = format!("restore {id} is completing another promotion of the target; wait for its end");
            return Err(Response::refused(RejectionKind::Conflict, message));
        }
        RestoreState::Running => {}
        RestoreState::Finished => return Err(restores::already_ended(id)),
        RestoreState::Failed | RestoreState::Cancelled => run_again(state, &mut restore, &mut following)?,
    }

    request_json.clone_into(&mut restore.request_json);
    store(state, id, restore, following);
    Ok(Response::Done)
}

/// Lets a failed or cancelled follower run again, if its replica set still exists and there is room.
fn run_again(state: &mut State, restore: &mut Restore, following: &mut Following) -> Result<(), Response> {
    replica_sets::find(state, &restore.replica_set)?;
    check_room(state, &restore.replica_set, following)?;

    restore.state = RestoreState::Running;
    restore.error = None;
    restore.ended_ms = None;
    restore.read_back_json = None;

    // While it was stopped, its images may have expired, and someone else may have removed its mark.
    restore.uses.clear();
    following.ahead.clear();
    if let Some(promotion) = &mut following.promotion {
        promotion.has_arrived = false;
    }
    following.milestone.take_if(|last| *last == Milestone::Withdrawn);
    Ok(())
}

//! A follower as users see it. Pure.

use headwater_cluster::followers::{self, Following, Milestone, age_s};
use headwater_cluster::{Restore, RestoreState, State};
use headwater_model::DeploymentName;
use headwater_model::limits::followers::USUAL_LATENESS_SECONDS;
use headwater_protocol::admin::EarlierLoss;
use headwater_protocol::follow::{FollowerState, FollowerView};
use headwater_restore_jobs::stored_request;

/// The followers of a deployment that run or have failed.
pub fn of_deployment(state: &State, name: &DeploymentName, now_ms: i64) -> Vec<FollowerView> {
    followers::current(state)
        .filter(|(_, restore, _)| restore.replica_set.deployment() == name)
        .filter_map(|(id, ..)| of(state, id, now_ms))
        .collect()
}

/// One follower; `None` for any other restore.
pub fn of(state: &State, id: u64, now_ms: i64) -> Option<FollowerView> {
    let restore = state.restores.get(&id)?;
    let following = restore.following.as_ref()?;
    let stored = stored_request(id, restore).ok()?;
    let name = restore.replica_set.deployment();

    let is_running = restore.state == RestoreState::Running;
    let mut pause = None;
    let mut loss = None;
    if is_running && following.promotion.is_none() {
        pause = following.pause(id, state, name);
        loss = following.loss(state, name);
    }

    let is_late = following.lateness_s(now_ms) > Some(USUAL_LATENESS_SECONDS);
    let slow_work = (is_running && is_late).then(|| restore.step.clone());
    let lag_seconds = match restore.state {
        RestoreState::Finished => None,
        _ => following.at.map(|at| age_s(at, now_ms)),
    };

    Some(FollowerView {
        restore: id,
        target: stored.view.to,
        state: state_of(restore, following, pause.is_some()),
        options: stored.request.follow?,
        at: following.at.map(Into::into),
        to: following.to.map(Into::into),
        lag_seconds,
        held_up_by: restore.error.clone().or(pause).or(slow_work),
        loss: loss.map(|(number, hold)| EarlierLoss {
            hold: number,
            reason: hold.reason.clone(),
            before: hold.at.into(),
        }),
        withdrawn: following.milestone == Some(Milestone::Withdrawn),
    })
}

fn state_of(restore: &Restore, following: &Following, is_paused: bool) -> FollowerState {
    match restore.state {
        RestoreState::Finished => FollowerState::Promoted,
        RestoreState::Failed | RestoreState::Cancelled => FollowerState::Stopped,
        RestoreState::Running if following.promotion.is_some() => FollowerState::Promoting,
        RestoreState::Running if following.at.is_none() => FollowerState::Loading,
        RestoreState::Running if is_paused => FollowerState::Paused,
        RestoreState::Running => FollowerState::Following,
    }
}

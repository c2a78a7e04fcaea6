//! Plans, starts and resumes followers.
//!
//! An order for a target that has a mark continues there. That is the way back after a cancellation, after the recovery of a
//! cluster, which knows no restores, and after a change of the target's password.

use std::collections::BTreeSet;

use headwater_cluster::followers::{FollowCommand, Following, MarkId, Standing};
use headwater_cluster::{Command, Restore, RestoreState, State, holds};
use headwater_daemon_context::submit::submit;
use headwater_model::limits::followers::EVERY_MAX_SECONDS;
use headwater_model::{DeploymentName, Ts};
use headwater_point_in_time::rules;
use headwater_protocol::admin::{
    At, Destination, OtherCollections, RestoreOrder, RestorePlanView, RestoreRequest, RestoreRules, RestoreView,
};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::follow::FollowOptions;
use headwater_restore_jobs::orders::{Orders, ordered_before};

use super::Sources;
use super::guard::{Guard, Purpose};
use crate::mark::Phase;
use crate::{FollowError, Mark, Standby, check_request};

/// Shows what a follower would do.
pub async fn plan(
    orders: &Orders,
    sources: &dyn Sources,
    request: &RestoreRequest,
) -> Result<RestorePlanView, RequestError> {
    Ok(admit(orders, sources, request).await?.0)
}

/// Records a follower. Unlike another restore, it never starts without a look at its target.
pub async fn start(
    orders: &Orders,
    sources: &dyn Sources,
    mut order: RestoreOrder,
) -> Result<RestoreView, RequestError> {
    // A repeated order gets the restore that the first one has created.
    if ordered_before(&orders.ctx.control.state(), &orders.name, &order).is_some() {
        return orders.start(order).await;
    }

    let (plan, following) = admit(orders, sources, &order.request).await?;
    if order.request.at == At::Latest {
        order.request.at = At::Position(plan.at);
    }
    orders.start_as(order, Some(following)).await
}

/// Lets a paused follower pass the loss that it shows, and no later one. A failed follower tries again.
pub async fn resume(orders: &Orders, id: u64, restore: &Restore, following: &Following) -> Result<(), RequestError> {
    let state = orders.ctx.control.state();
    // Accepted losses whose holds were released are forgotten.
    let held = holds::losses(&state, &orders.name).map(|(_, hold)| hold.at);
    let mut losses: BTreeSet<Ts> = held.filter(|at| following.accepted_losses.contains(at)).collect();

    let is_following = restore.state == RestoreState::Running && following.promotion.is_none();
    if is_following && let Some((number, loss)) = following.loss(&state, &orders.name) {
        if following.pause(id, &state, &orders.name).is_none() {
            return Err(conflict(format!(
                "follower {id} has not reached the loss after {} yet; wait until it pauses, or accept the loss by releasing hold {number}",
                loss.at
            )));
        }
        losses.insert(loss.at);
    }

    submit(
        &orders.ctx.control,
        Command::Follow(FollowCommand::Resume { id, losses }),
    )
    .await
    .map(drop)
}

/// Checks a request and its target. Returns the plan and the record of a new follower, or of one that continues at a mark.
async fn admit(
    orders: &Orders,
    sources: &dyn Sources,
    request: &RestoreRequest,
) -> Result<(RestorePlanView, Following), RequestError> {
    let request = &orders.admitted(request)?;
    let state = orders.ctx.control.state();
    let deployment = state.deployments.get(&orders.name);
    let window_hours = deployment.map_or(0, |deployment| deployment.schedule.retention.point_in_time_window_hours);
    let options = check_options(request, window_hours)?;
    check_request(request)?;

    let found = inspect(orders, sources, uri_of(request)?, options).await;
    let Some(mark) = found.map_err(|error| conflict(error.to_string()))? else {
        let mut plan = orders.plan(request).await?;
        if request.rules.as_ref().is_some_and(rejects_new_collections) {
            let remark = "a new collection that no rule matches will stop this follower, and its rules cannot be changed; \
                          with `others: empty` in the rules, it would go on";
            plan.remarks.insert(0, remark.to_owned());
        }

        let following = Following {
            every_s: options.every_seconds,
            delay_s: options.delay_seconds,
            is_cluster: !plan.members.is_empty(),
            // The plan warns of the losses before its point in time, so the user accepts them with it.
            accepted_losses: plan.after_losses.iter().map(|loss| Ts::from(loss.before)).collect(),
            ..Following::default()
        };
        return Ok((plan, following));
    };

    check_continuation(&mark, request)?;
    let mut plan = orders.point_only(request).await?.view().clone();
    // The rules were tried when the target was loaded.
    plan.rules = None;
    let remark = format!(
        "the target already follows this backup, since restore {}. This restore continues from the target's own point in time",
        mark.restore
    );
    plan.remarks.insert(0, remark);
    Ok((plan, continuing(&state, &mark, options)))
}

fn rejects_new_collections(rules: &RestoreRules) -> bool {
    rules.others == OtherCollections::Reject && rules.rules.iter().all(|rule| rule.ns != "*")
}

/// Checks a target, and returns its mark.
async fn inspect(
    orders: &Orders,
    sources: &dyn Sources,
    uri: &str,
    options: FollowOptions,
) -> Result<Option<Mark>, FollowError> {
    let mut guard = Guard::connect(&orders.ctx, &orders.name, uri).await?;
    guard.check(&orders.ctx, sources, Purpose::Following).await?;

    let standby = Standby::connect(&orders.ctx.host, &orders.name, uri).await?;
    standby.check(options.block_writes).await?;
    standby.mark().await
}

fn check_options(request: &RestoreRequest, window_hours: u32) -> Result<FollowOptions, RequestError> {
    let options = options_of(request)?;
    if request.verify {
        return Err(RequestError::invalid(
            "a follower is read back when it is promoted; pass --verify to `promote` instead",
        ));
    }
    if !(1..=EVERY_MAX_SECONDS).contains(&options.every_seconds) {
        return Err(RequestError::invalid("--every must be between 1s and 24h"));
    }
    if options.delay_seconds > 0 && options.delay_seconds >= u64::from(window_hours) * 3600 {
        return Err(RequestError::invalid(format!(
            "--delay must be shorter than the point-in-time window of {window_hours} h, since older points in time expire; \
             shorten the delay, or lengthen the window with `schedule set`"
        )));
    }
    Ok(options)
}

/// Rejects an order that would give a target other contents than its mark describes.
fn check_continuation(mark: &Mark, request: &RestoreRequest) -> Result<(), RequestError> {
    if mark.phase != Phase::Following {
        return Err(FollowError::Promoting.into());
    }

    // The mark's request, but for the fields that may differ or that are compared separately below.
    let comparable = RestoreRequest {
        at: request.at.clone(),
        to: request.to.clone(),
        rules: request.rules.clone(),
        follow: request.follow,
        ..mark.request.clone()
    };
    let has_same_rules = mark.rules_digest == request.rules.as_ref().map(rules::digest);
    if comparable == *request && has_same_rules && mark.blocks_writes == options_of(request)?.block_writes {
        return Ok(());
    }
    Err(conflict(format!(
        "the target already follows this backup with other options, since restore {}. To continue there, change nothing but \
         --every and --delay; or choose another target",
        mark.restore
    )))
}

/// The record of a follower that takes over a mark.
pub(super) fn continuing(state: &State, mark: &Mark, options: FollowOptions) -> Following {
    let standing = standing(mark);
    let earlier = with_mark(state, mark.replica_set.deployment(), standing.mark);
    Following {
        every_s: options.every_seconds,
        delay_s: options.delay_seconds,
        is_cluster: mark.is_cluster,
        mark: Some(standing.mark),
        at: standing.at,
        to: standing.to,
        accepted_losses: earlier
            .map(|(.., following)| following.accepted_losses.clone())
            .unwrap_or_default(),
        ..Following::default()
    }
}

/// The followers of a deployment in any state, the newest first.
pub(super) fn followers_of<'a>(state: &'a State, name: &DeploymentName) -> Vec<(u64, &'a Restore, &'a Following)> {
    let own = state
        .restores
        .iter()
        .rev()
        .filter(|(_, restore)| restore.replica_set.deployment() == name);
    own.filter_map(|(id, restore)| Some((*id, restore, restore.following.as_ref()?)))
        .collect()
}

/// The newest follower that has had this mark.
pub(super) fn with_mark<'a>(
    state: &'a State,
    name: &DeploymentName,
    mark: MarkId,
) -> Option<(u64, &'a Restore, &'a Following)> {
    followers_of(state, name)
        .into_iter()
        .find(|(.., following)| following.mark == Some(mark))
}

/// What the control state keeps of a mark.
pub(super) fn standing(mark: &Mark) -> Standing {
    Standing {
        mark: MarkId {
            restore: mark.restore,
            created_ms: mark.created_ms,
        },
        at: mark.at.as_ref().map(|position| position.ts),
        to: mark.to.as_ref().map(|position| position.ts),
        milestone: None,
    }
}

pub(super) fn uri_of(request: &RestoreRequest) -> Result<&str, RequestError> {
    match &request.to {
        Destination::Uri(uri) => Ok(uri),
        _ => Err(RequestError::invalid(
            "--follow needs a running replica set: pass --to-uri",
        )),
    }
}

pub(super) fn options_of(request: &RestoreRequest) -> Result<FollowOptions, RequestError> {
    request
        .follow
        .ok_or_else(|| RequestError::internal("the request of a follower lacks its options"))
}

pub(super) fn conflict(message: String) -> RequestError {
    RequestError::new(RequestErrorKind::Conflict, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Order;

    fn request(uri: &str, every_seconds: u64, delay_seconds: u64) -> RestoreRequest {
        RestoreRequest {
            follow: Some(FollowOptions {
                every_seconds,
                delay_seconds,
                block_writes: false,
            }),
            ..RestoreRequest::everything(At::Latest, Destination::Uri(uri.to_owned()))
        }
    }

    #[test]
    fn the_interval_has_bounds_and_the_delay_lies_within_the_window() {
        let passes = |every, delay, window_hours| check_options(&request("", every, delay), window_hours).is_ok();
        assert!(passes(1, 3599, 1) && passes(EVERY_MAX_SECONDS, 0, 0));
        assert!(!passes(0, 0, 1) && !passes(EVERY_MAX_SECONDS + 1, 0, 1));
        assert!(!passes(1, 3600, 1) && !passes(1, u64::MAX, u32::MAX));
    }

    #[test]
    fn a_target_continues_with_another_password_or_pace_but_not_with_other_contents() {
        let order = Order {
            record: 1,
            restore: 1,
            created_ms: 0,
            request: request("mongodb://a:old@h", 10, 0),
            blocks_writes: false,
        };
        let mut mark = Mark::new(&order, "shop/rs0".parse().unwrap(), false);
        let again = request("mongodb://a:new@h", 1, 60);
        assert_eq!(check_continuation(&mark, &again), Ok(()));

        let narrower = RestoreRequest {
            include: vec!["shop.*".to_owned()],
            ..again.clone()
        };
        let ruled = RestoreRequest {
            rules: Some(Default::default()),
            ..again.clone()
        };
        assert!(check_continuation(&mark, &narrower).is_err() && check_continuation(&mark, &ruled).is_err());

        mark.phase = Phase::Promoting;
        assert!(check_continuation(&mark, &again).is_err());
    }
}

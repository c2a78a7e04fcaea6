//! Plans and orders promotions.
//!
//! The mark at the target says what is promoted. If the control state has its follower, that one's actor does the work, since it has
//! the backup open. Otherwise the promotion becomes a new restore: with `--store`, after a recovery, or without a majority.

pub(super) mod point;

use headwater_cluster::followers::{FollowCommand, Following, Latest, Promotion};
use headwater_cluster::{Command, Restore, RestoreState, State};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Feature, Ts, redact};
use headwater_point_in_time::rules;
use headwater_protocol::admin::{At, Destination, RestoreOrder, RestorePlanView, RestoreRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};
use headwater_restore_jobs::orders::Orders;
use headwater_restore_jobs::read_back::provenance;
use headwater_restore_jobs::{stored_request, whole_request};

use super::Sources;
use super::guard::{Guard, Purpose};
use super::orders::{conflict, continuing, followers_of, options_of, standing, uri_of, with_mark};
use crate::{FollowError, Mark, Standby};
use point::Point;

/// Each attempt waits five seconds for a primary, and an election at the target takes about twelve.
const CONNECT_ATTEMPTS: u32 = 3;

/// A promotion whose target and point in time are known.
pub struct Prepared {
    /// What users see of it.
    pub plan: PromotionPlan,
    /// `None` if it repeats a promotion that has ended.
    work: Option<Outstanding>,
}

/// What [`Prepared::order`] still has to record.
struct Outstanding {
    /// The follower's request, with the connection string, the point in time and `verify` of the promotion.
    request: RestoreRequest,
    following: Following,
    point: Point,
    latest: Option<Latest>,
    /// The follower whose record has that connection string and those rules.
    reusable: Option<u64>,
}

/// Finds the target and the point in time of a promotion. It writes nothing.
pub async fn prepare(
    orders: &Orders,
    sources: &dyn Sources,
    wanted: &PromotionRequest,
) -> Result<Prepared, RequestError> {
    let Orders { ctx, name, .. } = orders;
    ctx.known(name)?;
    let uri = target_uri(&ctx.control.state(), name, wanted)?;
    let mark = read_mark(orders, sources, &uri)
        .await
        .map_err(|error| conflict(error.to_string()))?;

    let state = ctx.control.state();
    let Some(mark) = mark else {
        return earlier_promotion(&state, name, &uri, wanted).ok_or_else(|| FollowError::NoMark.into());
    };

    let standing = standing(&mark);
    let known =
        with_mark(&state, name, standing.mark).filter(|(_, restore, _)| restore.state != RestoreState::Finished);
    let mut request = RestoreRequest {
        at: wanted.at.clone(),
        to: Destination::Uri(uri.clone()),
        verify: wanted.verify,
        ..mark.request.clone()
    };

    if wanted.rules.is_some() {
        request.rules.clone_from(&wanted.rules);
    } else if let Some((id, restore, _)) = known {
        match whole_request(ctx, id, restore).await {
            // The long rules of a cancelled follower are deleted.
            Err(error) if error.kind == RequestErrorKind::Conflict => {}
            stored => request.rules = stored?.request.rules,
        }
    }

    if request.rules.as_ref().map(rules::digest) != mark.rules_digest {
        let message = "the promotion needs the very rules with which the target was restored, and their secret; pass the \
                       --rules or --filter of that restore, and no others";
        return Err(conflict(message.to_owned()));
    }

    let following = continuing(&state, &mark, options_of(&request)?);
    let point = point::choose(orders, sources, &request, &following, mark.phase, wanted.source_lost).await?;
    request.at = At::Position(point.at.into());

    let latest = if wanted.source_lost {
        Latest::OfBackup
    } else {
        Latest::OfSource
    };
    let reusable =
        known.filter(|(id, restore, _)| wanted.rules.is_none() && stored_uri(*id, restore).as_ref() == Some(&uri));
    Ok(Prepared {
        plan: PromotionPlan {
            restore: known.map(|(id, ..)| id),
            target: redact::uri(&uri),
            from: standing.at.map(Into::into),
            at: point.at.into(),
            behind: point.behind.clone(),
            warnings: point
                .losses
                .iter()
                .map(ToString::to_string)
                .chain(point.doubt.clone())
                .collect(),
        },
        work: Some(Outstanding {
            request,
            following,
            point,
            latest: (wanted.at == At::Latest).then_some(latest),
            reusable: reusable.map(|(id, ..)| id),
        }),
    })
}

impl Prepared {
    /// The restore that has carried it out already.
    pub fn done_by(&self) -> Option<u64> {
        if self.work.is_none() { self.plan.restore } else { None }
    }

    /// Records the promotion in the control state of `orders`, and returns the number of its restore.
    pub async fn order(&self, orders: &Orders) -> Result<u64, RequestError> {
        let Some(work) = &self.work else {
            return self.done_by().ok_or_else(|| FollowError::NoMark.into());
        };
        let state = orders.ctx.control.state();
        let promotion = Promotion {
            at: work.point.at,
            verify: work.request.verify,
            has_arrived: false,
            latest: if state.has(Feature::GuardedPromotions) {
                work.latest
            } else {
                None
            },
        };

        let Some((id, restore)) = work.reusable.and_then(|id| Some((id, state.restores.get(&id)?))) else {
            let order = RestoreOrder {
                request: work.request.clone(),
                token: None,
                by: None,
            };
            let following = Following {
                promotion: Some(promotion),
                ..work.following.clone()
            };
            return Ok(orders.start_as(order, Some(following)).await?.id);
        };

        let version = state
            .replica_sets
            .get(&restore.replica_set)
            .map_or("", |set| set.source_version.as_str());
        let mut stored = stored_request(id, restore)?;
        stored.view.verify = promotion.verify.then(|| provenance(&orders.ctx, self.plan.at, version));
        self.describe(&mut stored.view);

        let request_json = serde_json::to_string(&stored).map_err(RequestError::internal)?;
        submit(
            &orders.ctx.control,
            Command::Follow(FollowCommand::Promote {
                id,
                promotion,
                request_json,
            }),
        )
        .await?;
        Ok(id)
    }

    /// Gives the plan of its restore the point in time of the promotion, with all warnings.
    pub fn describe(&self, plan: &mut RestorePlanView) {
        if let Some(Outstanding { point, .. }) = &self.work {
            plan.at = point.at.into();
            plan.behind.clone_from(&point.behind);
            plan.after_losses.clone_from(&point.losses);
            plan.time_doubt.clone_from(&point.doubt);
        } else {
            plan.time_doubt = self.plan.warnings.first().cloned();
        }
    }
}

/// Reads the mark of a target. If there is one, it also checks that the target is no protected source.
async fn read_mark(orders: &Orders, sources: &dyn Sources, uri: &str) -> Result<Option<Mark>, FollowError> {
    let mut attempt = 1;
    let mut guard = loop {
        match Guard::connect(&orders.ctx, &orders.name, uri).await {
            Err(FollowError::Interrupted(_)) if attempt < CONNECT_ATTEMPTS => attempt += 1,
            connected => break connected?,
        }
    };

    let mark = Standby::connect(&orders.ctx.host, &orders.name, uri)
        .await?
        .mark()
        .await?;
    if mark.is_some() {
        guard.check(&orders.ctx, sources, Purpose::Promotion).await?;
    }
    Ok(mark)
}

fn stored_uri(id: u64, restore: &Restore) -> Option<String> {
    let stored = stored_request(id, restore).ok()?;
    uri_of(&stored.request).ok().map(str::to_owned)
}

/// The connection string of the target that a request means.
fn target_uri(state: &State, name: &DeploymentName, wanted: &PromotionRequest) -> Result<String, RequestError> {
    let all = followers_of(state, name);
    let id = match (&wanted.uri, wanted.restore) {
        (Some(_), Some(_)) => return Err(RequestError::invalid("name the target or its follower, but not both")),
        (Some(uri), None) => return Ok(uri.clone()),
        (None, Some(id)) => id,
        (None, None) => {
            let uncancelled = all
                .iter()
                .filter(|(_, restore, _)| restore.state != RestoreState::Cancelled);
            let candidates = uncancelled.map(|(id, restore, _)| Candidate {
                id: *id,
                created_ms: restore.created_ms,
                promoted_ms: match restore.state {
                    RestoreState::Finished => restore.ended_ms,
                    _ => None,
                },
            });
            only_one(name, &Vec::from_iter(candidates))?
        }
    };

    let found = all.iter().find(|(other, ..)| *other == id);
    found
        .and_then(|(_, restore, _)| stored_uri(id, restore))
        .ok_or_else(|| not_found("follower", format!("{id} of {name}")))
}

/// A follower that was not cancelled.
struct Candidate {
    id: u64,
    created_ms: i64,
    promoted_ms: Option<i64>,
}

/// The follower that a request without a target means. One that was promoted while another ran still counts: a repeated command
/// must not promote that other one.
fn only_one(name: &DeploymentName, newest_first: &[Candidate]) -> Result<u64, RequestError> {
    let unpromoted = newest_first.iter().find(|candidate| candidate.promoted_ms.is_none());
    let Some(meant) = unpromoted.or(newest_first.first()) else {
        return Err(not_found(
            "follower",
            format!("of {name} in the daemons' records; name its target with --to-uri"),
        ));
    };

    let is_rival =
        |other: &Candidate| other.id != meant.id && other.promoted_ms.is_none_or(|ms| ms >= meant.created_ms);
    if newest_first.iter().any(is_rival) {
        return Err(RequestError::invalid(format!(
            "{name} has several followers; choose one with --restore or --to-uri. `headwater restores list` shows them"
        )));
    }
    Ok(meant.id)
}

/// The promotion that has removed the mark of a target, if the request asks for nothing else.
fn earlier_promotion(state: &State, name: &DeploymentName, uri: &str, wanted: &PromotionRequest) -> Option<Prepared> {
    let mut all = followers_of(state, name).into_iter();
    let (id, restore, following) = all.find(|(id, restore, _)| stored_uri(*id, restore).as_deref() == Some(uri))?;
    let promotion = following.promotion.filter(|promotion| promotion.has_arrived)?;

    let is_same_point = match &wanted.at {
        At::Latest => true,
        At::Position(position) => Ts::from(*position) == promotion.at,
        At::Snapshot(_) | At::WallClock(_) => false,
    };
    let has_succeeded = matches!(restore.state, RestoreState::Running | RestoreState::Finished);

    let plan = PromotionPlan {
        restore: Some(id),
        target: redact::uri(uri),
        from: Some(promotion.at.into()),
        at: promotion.at.into(),
        behind: None,
        warnings: vec!["the target was promoted already, and stays as it is".to_owned()],
    };
    let is_verified_as_wanted = promotion.verify || !wanted.verify;
    (has_succeeded && is_same_point && is_verified_as_wanted).then_some(Prepared { plan, work: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_command_without_a_target_never_promotes_a_second_follower() {
        let one = |id, created_ms, promoted_ms| Candidate {
            id,
            created_ms,
            promoted_ms,
        };
        let meant = |all: &[Candidate]| only_one(&DeploymentName::new("shop").unwrap(), all).ok();

        assert_eq!(meant(&[]), None);
        assert_eq!(meant(&[one(1, 10, Some(15))]), Some(1));
        assert_eq!(meant(&[one(2, 20, None), one(1, 10, Some(15))]), Some(2));
        assert_eq!(meant(&[one(2, 20, None), one(1, 10, None)]), None);
        assert_eq!(meant(&[one(2, 20, None), one(1, 10, Some(25))]), None);
    }
}

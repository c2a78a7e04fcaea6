//! The way of a request for a restore: it is planned, shown, and then recorded in the control state.
//!
//! `await_plan` starts or joins the job that makes a `Planned`: a view for the user, and a `FixedPlan` to record. `plan` shows
//! the view and keeps the fixed plan. `start` records that plan, or a new one if none was kept (`plan_to_start`).

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_cluster::command::PinnedImage;
use headwater_cluster::followers::{FollowCommand, Following};
use headwater_cluster::retention::check_usable;
use headwater_cluster::{Command, ControlError, Level, Response, Restore, State, expiry_time};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Feature, ReplicaSetId};
use headwater_point_in_time::rules;
use headwater_protocol::admin::{Behind, RestoreOrder, RestorePlanView, RestoreRequest, RestoreView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::needs::Request;
use headwater_restorable::expiry::retry_if_expired;
use headwater_restorable::present::Present;
use headwater_restorable::subject::Subject;
use headwater_restore::load::Target;

use crate::plan_jobs::{PlanJobs, ShownPlans};
use crate::planner::{self, FixedPlan, PlanProgress, Planned};
use crate::rules::long;
use crate::stored::stored_request;
use crate::view_of;

/// What a plan needs from the actors, the agents and the other daemons, which this crate does not know.
#[async_trait]
pub trait Surroundings: Send + Sync {
    /// Lets the backup catch up with the source, if the request means the present.
    async fn catch_up(&self, name: &DeploymentName, request: &RestoreRequest) -> Present;

    /// Opens what the request reads.
    async fn open(&self, name: &DeploymentName, request: &RestoreRequest) -> Result<Subject, RequestError>;

    /// Notes in a plan whether its target is the source of a deployment. Returns a deployment for which that could not be
    /// decided.
    async fn identify(&self, target: &Target, plan: &mut RestorePlanView) -> Option<DeploymentName>;
}

/// The plans that a daemon is making, and those that it has shown lately.
#[derive(Default)]
pub struct Plans {
    jobs: PlanJobs,
    shown: ShownPlans,
}

/// Takes the requests for restores of one deployment.
pub struct Orders {
    /// The deployment.
    pub name: DeploymentName,
    /// The daemon, in whose control state the restores are recorded.
    pub ctx: NodeContext,
    /// The rest of the daemon.
    pub surroundings: Arc<dyn Surroundings>,
    /// All requests to a daemon share these.
    pub plans: Arc<Plans>,
}

impl Orders {
    /// Shows what a restore would do, and keeps that plan for the order that follows.
    pub fn plan<'a>(&'a self, request: &'a RestoreRequest) -> BoxFuture<'a, Result<RestorePlanView, RequestError>> {
        Box::pin(async move {
            let request = self.admitted(request)?;
            let (planned, behind) = self.await_plan(&request).await?;
            planned.require_contents()?;

            let (mut view, fixed) = self.check_target(&planned, &request).await?;
            view.behind = behind;

            // Long rules would fill the memory, so a plan with them is not kept, and is made again when the restore starts.
            let is_small = request.rules.as_ref().is_none_or(|rules| rules.fit_into_record());
            if is_small && fixed.is_undamaged(&self.ctx.control.state()) {
                self.plans.shown.keep(&self.name, request, fixed);
            }
            Ok(view)
        })
    }

    /// The plan of a request as a list of what the backup has. Unlike a restore, that list may be empty after a loss.
    pub async fn contents(&self, request: &RestoreRequest) -> Result<RestorePlanView, RequestError> {
        let (planned, behind) = self.await_plan(&self.admitted(request)?).await?;
        Ok(RestorePlanView {
            behind,
            ..planned.view.clone()
        })
    }

    /// The plan for a target that is loaded already.
    pub fn point_only<'a>(&'a self, request: &'a RestoreRequest) -> BoxFuture<'a, Result<FixedPlan, RequestError>> {
        Box::pin(async move {
            let subject = self.surroundings.open(&self.name, request).await?;
            crate::plan_point(&subject, request).await
        })
    }

    /// Records a restore. An order that is repeated with the same token returns the same restore.
    pub fn start(&self, order: RestoreOrder) -> BoxFuture<'_, Result<RestoreView, RequestError>> {
        self.start_as(order, None)
    }

    /// Like [`Orders::start`], with the record of a follower, if the order is for one.
    pub fn start_as(
        &self,
        order: RestoreOrder,
        following: Option<Following>,
    ) -> BoxFuture<'_, Result<RestoreView, RequestError>> {
        Box::pin(async move {
            let request = self.admitted(&order.request)?;

            let state = self.ctx.control.state();
            if let Some((id, restore)) = ordered_before(&state, &self.name, &order) {
                return view_if_same(id, restore, &request);
            }

            let token = order.token.unwrap_or_else(|| self.ctx.host.entropy.number());
            retry_if_expired(|| async {
                // A follower that continues at the mark of its target loads nothing, so it needs only a point in time.
                let mut plan = match following.as_ref().and_then(|following| following.mark) {
                    Some(_) => self.point_only(&request).await?,
                    None => self.plan_to_start(&request).await?,
                };
                plan.stored.ordered_by.clone_from(&order.by);
                create(&self.ctx, token, plan, following.clone()).await
            })
            .await
        })
    }

    /// Resumes a failed restore where it stopped, with the images of a new plan: those that it began with may be gone.
    pub async fn resume(&self, id: u64, restore: &Restore) -> Result<(), RequestError> {
        if stored_request(id, restore)?.request.to.is_streamed() {
            let message = format!("restore {id} writes to files and cannot be resumed: run its command again");
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let request = self.admitted(&long::whole_request(&self.ctx, id, restore).await?.request)?;
        retry_if_expired(|| async {
            let (planned, _) = self.await_plan(&request).await?;
            let uses = &planned.fixed.uses;
            let command = Command::ResumeRestore { id, uses: uses.clone() };
            submit_pinning(&self.ctx, command, uses).await.map(drop)
        })
        .await
    }

    /// The request as every daemon of the cluster would carry it out.
    pub fn admitted(&self, request: &RestoreRequest) -> Result<RestoreRequest, RequestError> {
        self.ctx.known(&self.name)?;
        adapt_to_level(self.ctx.control.state().level, request.clone())
    }

    /// The plan that was shown for a request, or else a new one.
    async fn plan_to_start(&self, request: &RestoreRequest) -> Result<FixedPlan, RequestError> {
        if let Some(shown) = self.plans.shown.take(&self.name, request)
            && shown.is_undamaged(&self.ctx.control.state())
        {
            return Ok(shown);
        }

        let (planned, behind) = self.await_plan(request).await?;
        planned.require_contents()?;

        let mut plan = if rules::may_harm_source(request) {
            let (_, checked) = self.check_target(&planned, request).await?;
            checked
        } else {
            planned.fixed.clone()
        };
        plan.set_behind(behind);
        Ok(plan)
    }

    /// Starts or joins the job that plans a request. Also returns how far the plan is behind the source, if it is.
    async fn await_plan(&self, request: &RestoreRequest) -> Result<(Arc<Planned>, Option<Behind>), RequestError> {
        let present = self.surroundings.catch_up(&self.name, request).await;

        let work = |progress| self.plan_task(request.clone(), progress);
        let job = self.plans.jobs.plan(&self.ctx.host, &self.name, request, work);
        let (planned, is_joined) = job.await?;

        let mut behind = present.behind(planned.view.at.into());
        if is_joined && let Some(behind) = &mut behind {
            behind.reason = "the plan began before them".to_owned();
        }
        Ok((planned, behind))
    }

    /// The work of a job, which may outlive its request.
    fn plan_task(
        &self,
        request: RestoreRequest,
        progress: Arc<PlanProgress>,
    ) -> BoxFuture<'static, Result<Planned, RequestError>> {
        let surroundings = self.surroundings.clone();
        let name = self.name.clone();

        async move {
            let subject = surroundings.open(&name, &request).await?;
            planner::plan(&subject, &request, &progress).await
        }
        .boxed()
    }

    /// Returns the plan to show and the plan to record, with the findings about the target. Rejects one that would harm a source.
    async fn check_target(
        &self,
        planned: &Planned,
        request: &RestoreRequest,
    ) -> Result<(RestorePlanView, FixedPlan), RequestError> {
        let mut view = planned.view.clone();
        let level = self.ctx.control.state().level;

        let inspection = planned
            .contents
            .inspect_target(request, level, &self.ctx.host, &mut view);
        let possible_source_of = match inspection.await? {
            Some(target) => self.surroundings.identify(&target, &mut view).await,
            // No server has answered, so nothing shows that the target is not the source.
            None => Some(self.name.clone()),
        };
        rules::protect_source(request, &view, possible_source_of.as_ref())?;

        let mut fixed = planned.fixed.clone();
        fixed.stored.spares_source = rules::endangered_source(request, &view, possible_source_of.as_ref()).is_some();
        Ok((view, fixed))
    }
}

/// The restore that an earlier order with the same token has started, and its number.
pub fn ordered_before<'a>(state: &'a State, name: &DeploymentName, order: &RestoreOrder) -> Option<(u64, &'a Restore)> {
    let token = order.token?;
    let mut restores = state.restores.iter().map(|(id, restore)| (*id, restore));
    restores.find(|(_, restore)| restore.token == token && restore.replica_set.deployment() == name)
}

/// Adapts a request while the cluster may have nodes of earlier releases, since any node may take a restore over.
fn adapt_to_level(level: Level, request: RestoreRequest) -> Result<RestoreRequest, RequestError> {
    if let Some((option, feature)) = request.needs().unmet(level) {
        let message = format!("{option}: {}", ControlError::TooNew(*feature));
        return Err(RequestError::new(RequestErrorKind::Conflict, message));
    }
    if level.has(Feature::AccountsByDatabase) {
        return Ok(request);
    }

    // Those nodes restore all accounts, whichever databases are included.
    let with_users = request.with_users || request.all_users;
    Ok(RestoreRequest {
        with_users,
        all_users: with_users,
        ..request
    })
}

/// Submits a command that keeps images for a restore. The kinds of rejections are part of the control state's format and have
/// none for an expired image, so the state itself is asked for the cause.
async fn submit_pinning(
    ctx: &NodeContext,
    command: Command,
    uses: &BTreeMap<ReplicaSetId, PinnedImage>,
) -> Result<Response, RequestError> {
    let error = match submit(&ctx.control, command).await {
        Err(error) if error.kind == RequestErrorKind::Conflict => error,
        outcome => return outcome,
    };

    let state = ctx.control.state();
    let are_usable = uses
        .iter()
        .all(|(set, pinned)| check_usable(&state, set, &pinned.image, pinned.until).is_ok());
    Err(if are_usable { error } else { error.after_expiry() })
}

/// The restore, if the request matches. The instant is not compared, since planning fixed it.
fn view_if_same(id: u64, restore: &Restore, wanted: &RestoreRequest) -> Result<RestoreView, RequestError> {
    let stored = stored_request(id, restore)?;
    let has_same_rules = stored.rules_digest() == wanted.rules.as_ref().map(rules::digest).as_ref();
    let recorded = RestoreRequest {
        at: wanted.at.clone(),
        rules: wanted.rules.clone(),
        ..stored.request
    };
    if has_same_rules && recorded == *wanted {
        return view_of(id, restore);
    }

    let message = "that token belongs to another restore; choose a new one at random";
    Err(RequestError::new(RequestErrorKind::Conflict, message))
}

/// Puts a planned restore into the control state. It belongs to the replica set, or to the config servers.
async fn create(
    ctx: &NodeContext,
    token: u64,
    plan: FixedPlan,
    following: Option<Following>,
) -> Result<RestoreView, RequestError> {
    let FixedPlan { mut stored, uses } = plan;
    let request = stored.request.clone();
    let rule_pieces = long::move_out(ctx, &mut stored, following.is_some()).await?;

    let request_json = serde_json::to_string(&stored).map_err(RequestError::invalid)?;
    let set = stored.view.replica_set.clone();
    let created_ms = ctx.host.clock.now_ms();
    let command = match following.map(Box::new) {
        None => Command::CreateRestore {
            token,
            set,
            request_json,
            created_ms,
            uses: uses.clone(),
        },
        Some(following) => Command::Follow(FollowCommand::Start {
            token,
            set,
            request_json,
            // The first load keeps its images for a period from this date.
            created_ms: expiry_time::start_of_period_ms(&ctx.control.state(), created_ms),
            uses: uses.clone(),
            following,
        }),
    };
    let Response::RestoreCreated { id } = submit_pinning(ctx, command, &uses).await? else {
        return Err(RequestError::internal("the restore was not given a number"));
    };
    long::commit_pieces(ctx, id, &stored.view.replica_set, rule_pieces).await?;

    let state = ctx.control.state();
    let restore = state.restores.get(&id);
    let restore = restore.ok_or_else(|| not_found("restore", id))?;
    view_if_same(id, restore, &request)
}

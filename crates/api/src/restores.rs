//! Restores, as users plan, start and follow them.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::try_join_all;
use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::failure_detector::Peers;
use headwater_actors::node::local_restores::{LocalRestores, node_of};
use headwater_cluster::restores::end_time;
use headwater_cluster::{Command, Restore, State};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_node::context::NodeContext;
use headwater_node::error::not_found;
use headwater_node::submit::submit;
use headwater_protocol::admin::{Behind, RestoreOrder, RestorePlanView, RestoreRequest, RestoreView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::read_back::ReadBackReport;
use headwater_restore::rules;
use headwater_restorer as restores;
use headwater_restorer::pipe::ArchiveStream;
use headwater_restorer::{Names, PlanProgress, Planned, Subject};

use crate::identity::SourceIdentity;
use crate::plan_jobs::{PlanJobs, ShownPlans};
use crate::present::Presence;

const WITHOUT_MAJORITY: &str = "this daemon reaches no majority, so it restores by itself, from the snapshots that it last knew. \
                                No other daemon shows the restore or takes it over";

/// Plans, starts and shows restores.
#[derive(Clone)]
pub struct Restores {
    pub(crate) ctx: NodeContext,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) present: Arc<Presence>,
    pub(crate) identity: Arc<SourceIdentity>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) local: Arc<LocalRestores>,
    pub(crate) jobs: Arc<PlanJobs>,
    pub(crate) shown: Arc<ShownPlans>,
}

impl Restores {
    /// Shows what a restore would do.
    pub async fn plan_restore(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<RestorePlanView, RequestError> {
        let (planned, behind) = self.planned(name, request).await?;
        let mut view = self.inspected(&planned, request).await?;
        view.behind = behind;
        view.remarks
            .extend(self.peers.lack_majority().then(|| WITHOUT_MAJORITY.to_owned()));
        if planned.fixed.is_undamaged(&self.ctx.control.state()) {
            self.shown.keep(name, request.clone(), planned.fixed.clone());
        }
        Ok(view)
    }

    /// A plan, and what it may lack of the present.
    async fn planned(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<(Arc<Planned>, Option<Behind>), RequestError> {
        self.ctx.known(name)?;
        restores::for_oldest_node(self.ctx.control.state().level, request.clone())?;
        let member = request.replica_set.as_deref();
        let present = self.present.present_for(name, member, &request.at).await;
        let work = |progress: Arc<PlanProgress>| {
            let (this, name, request) = (self.clone(), name.clone(), request.clone());
            let work = async move {
                let subject = this.subject(&name, request.replica_set.as_deref()).await?;
                restores::plan(&subject, &request, &progress).await
            };
            work.boxed()
        };
        let (planned, is_joined) = self.jobs.plan(&self.ctx.host, (name, request), work).await?;
        let mut behind = present.behind(planned.view.at.into());
        if let Some(behind) = behind.as_mut().filter(|_| is_joined) {
            behind.reason = "the plan began before them".to_owned();
        }
        Ok((planned, behind))
    }

    /// The plan with what its target shows.
    async fn inspected(&self, planned: &Planned, request: &RestoreRequest) -> Result<RestorePlanView, RequestError> {
        let (mut view, level) = (planned.view.clone(), self.ctx.control.state().level);
        let mut doubt = Some(view.replica_set.deployment().clone());
        if let Some(target) = planned.target.inspect_target(request, level, &mut view).await? {
            doubt = self.identity.describe(&target, &mut view).await;
        }
        rules::protect_source(request, &view, doubt.as_ref())?;
        Ok(view)
    }

    /// Starts a restore to a running MongoDB, or prepares an archive.
    pub async fn start_restore(&self, name: &DeploymentName, order: RestoreOrder) -> Result<RestoreView, RequestError> {
        let (token, state) = (order.token, self.ctx.control.state());
        let mut known = state.restores.values();
        let is_repeated = known.any(|restore| Some(restore.token) == token && restore.replica_set.deployment() == name);
        let local = match self.local.by_token(name, token) {
            Some(ctx) => self.over(ctx),
            None if !is_repeated && self.peers.lack_majority() => {
                tracing::trace!(target: "mark", "restore: begun without a majority");
                self.over(self.local.fork().await?)
            }
            // The control state of a command is its own already.
            None if self.present.member.only_reads() => self.clone(),
            None => return self.create(name, order).await,
        };
        let view = local.create(name, order).await?;
        let set = local.ownership.to_read(&local.record(view.id)?.replica_set).await?;
        self.restore(self.local.adopt(view.id, token, set)?).await
    }

    /// This service over another control state.
    fn over(&self, ctx: NodeContext) -> Restores {
        Restores {
            ownership: Arc::new(Ownership::of_nothing(ctx.clone())),
            ctx,
            ..self.clone()
        }
    }

    /// This service over the control state that has the restore.
    fn keeper_of(&self, id: u64) -> Result<Restores, RequestError> {
        match (self.local.by_id(id), node_of(id)) {
            (Some(ctx), _) => Ok(self.over(ctx)),
            (None, Some(node)) if node == self.ctx.node => {
                let message = format!(
                    "there is no restore {id}. One that began without a majority ends when its daemon stops: start it again"
                );
                Err(RequestError::new(RequestErrorKind::NotFound, message))
            }
            // With this kind, a client goes on to its next address.
            (None, Some(node)) if self.ctx.control.state().nodes.contains_key(&node) => {
                let message = format!(
                    "restore {id} began without a majority, so only node {node} knows it: name that daemon with --service"
                );
                Err(RequestError::new(RequestErrorKind::Unavailable, message))
            }
            (None, _) => Ok(self.clone()),
        }
    }

    fn record(&self, id: u64) -> Result<Restore, RequestError> {
        self.ctx
            .control
            .state()
            .restores
            .get(&id)
            .cloned()
            .ok_or_else(|| not_found("restore", id))
    }

    /// An order that is repeated with the same token returns the same restore.
    async fn create(&self, name: &DeploymentName, mut order: RestoreOrder) -> Result<RestoreView, RequestError> {
        self.ctx.known(name)?;
        order.request = restores::for_oldest_node(self.ctx.control.state().level, order.request)?;
        let token = match restores::ordered_before(&self.ctx, name, &order)? {
            Ok(view) => return Ok(view),
            Err(token) => token,
        };
        let request = &order.request;
        let attempt = || async {
            let shown = self.shown.take(name, request);
            if let Some(plan) = shown.filter(|plan| plan.is_undamaged(&self.ctx.control.state())) {
                return restores::create(&self.ctx, token, plan).await;
            }
            let (planned, behind) = self.planned(name, request).await?;
            if rules::may_harm_source(request) {
                self.inspected(&planned, request).await?;
            }
            let mut plan = planned.fixed.clone();
            plan.set_behind(behind);
            restores::create(&self.ctx, token, plan).await
        };
        restores::retry_if_expired(attempt).await
    }

    /// All restores known: the local ones, then those of the cluster, each newest first.
    pub async fn restores(&self) -> Result<Vec<RestoreView>, RequestError> {
        let state = self.ctx.control.state();
        self.local
            .states()
            .into_iter()
            .filter(|(id, _)| !state.restores.contains_key(id))
            .map(|(id, own)| view_in(&own, id))
            .chain(state.restores.iter().rev().map(|(id, _)| view_in(&state, *id)))
            .collect()
    }

    /// One restore.
    pub async fn restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        view_in(&self.keeper_of(id)?.ctx.control.state(), id)
    }

    /// Cancels a restore. What it has written stays in the target.
    pub async fn cancel_restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        let control = self.keeper_of(id)?.ctx.control;
        let ended_ms = end_time(&control.state(), self.ctx.now_ms());
        submit(&control, Command::CancelRestore { id, ended_ms }).await?;
        self.restore(id).await
    }

    /// Resumes a failed restore where it stopped.
    pub async fn resume_restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        let keeper = self.keeper_of(id)?;
        let restore = keeper.record(id)?;
        let (name, request) = (
            restore.replica_set.deployment(),
            restores::stored_request(id, &restore)?.request,
        );
        if request.to.is_streamed() {
            let message = format!("restore {id} writes to files and cannot be resumed: run its command again");
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }
        let attempt = || async {
            let (planned, _) = keeper.planned(name, &request).await?;
            restores::resume(&keeper.ctx, id, planned.fixed.clone()).await
        };
        restores::retry_if_expired(attempt).await?;
        self.restore(id).await
    }

    /// Records what the caller has read back from the data directories of a restore.
    pub async fn record_read_back(&self, id: u64, report: ReadBackReport) -> Result<RestoreView, RequestError> {
        let keeper = self.keeper_of(id)?;
        restores::read_back::record_of_directories(&keeper.ctx, id, &keeper.record(id)?, report).await?;
        self.restore(id).await
    }

    /// The stream of a restore with the destination `archive` or `dbpath`.
    pub async fn archive(&self, id: u64) -> Result<ArchiveStream, RequestError> {
        let keeper = self.keeper_of(id)?;
        let restore = keeper.record(id)?;
        let set = keeper.ownership.to_read(&restore.replica_set).await?;
        restores::archive(&set, id, &restore).await
    }

    /// A deployment, or one of its replica sets, opened for reading.
    pub(super) async fn subject(&self, name: &DeploymentName, member: Option<&str>) -> Result<Subject, RequestError> {
        self.ctx.known(name)?;
        let state = self.ctx.control.state();
        let id = match (member, Names::of(&state, name)) {
            (Some(set), _) => ReplicaSetId::new(name.clone(), set).map_err(RequestError::invalid)?,
            (None, None) => self.ctx.only_set(name)?,
            (None, Some(names)) => {
                let stored = names.stored(&state);
                let opening = Vec::from_iter(stored.iter().map(|id| self.ownership.to_read(id).boxed()));
                return names.members(try_join_all(opening).await?).map(Subject::Cluster);
            }
        };
        self.ownership.to_read(&id).await.map(Subject::Set)
    }
}

fn view_in(state: &State, id: u64) -> Result<RestoreView, RequestError> {
    let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
    let mut view = restores::view_of(id, restore)?;
    view.waits_for = restores::waits_for(state, id);
    view.plan
        .remarks
        .extend(node_of(id).map(|_| WITHOUT_MAJORITY.to_owned()));
    Ok(view)
}

//! Restores, as users plan, start and follow them.

use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::try_join_all;
use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::failure_detector::Peers;
use headwater_actors::node::local_restores::{LocalRestores, node_of};
use headwater_cluster::restores::end_time;
use headwater_cluster::{Command, Restore, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_follow::daemon as followers;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::admin::{RestoreOrder, RestorePlanView, RestoreRequest, RestoreView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::read_back::ReadBackReport;
use headwater_restorable::present::Present;
use headwater_restorable::{Names, Subject};
use headwater_restore::load::Target;
use headwater_restore_jobs as restores;
use headwater_restore_jobs::orders::{Orders, Plans, Surroundings, ordered_before};
use headwater_restore_jobs::pipe::ArchiveStream;

use crate::identity::SourceIdentity;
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
    pub(crate) plans: Arc<Plans>,
}

impl Restores {
    /// Shows what a restore would do.
    pub async fn plan_restore(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<RestorePlanView, RequestError> {
        if request.follow.is_some() {
            return followers::orders::plan(&self.orders(name), self, request).boxed().await;
        }

        let mut view = self.orders(name).plan(request).await?;
        if self.peers.lack_majority() {
            view.remarks.push(WITHOUT_MAJORITY.to_owned());
        }
        Ok(view)
    }

    pub(crate) fn orders(&self, name: &DeploymentName) -> Orders {
        Orders {
            name: name.clone(),
            ctx: self.ctx.clone(),
            surroundings: Arc::new(self.clone()),
            plans: self.plans.clone(),
        }
    }

    /// Starts a restore to a running MongoDB, or prepares an archive.
    pub async fn start_restore(&self, name: &DeploymentName, order: RestoreOrder) -> Result<RestoreView, RequestError> {
        if order.request.follow.is_some() {
            return self.start_follower(name, order).await;
        }

        let token = order.token;
        let is_repeated = ordered_before(&self.ctx.control.state(), name, &order).is_some();

        // Without a majority nothing can be recorded, so the restore runs in a private copy of the control state.
        let local = match self.local.by_token(name, token) {
            Some(ctx) => self.over(ctx),
            None if !is_repeated && self.peers.lack_majority() => {
                tracing::trace!(target: "mark", "restore: begun without a majority");
                self.over(self.local.fork().await?)
            }
            // A command that reads the store without a daemon already has a private control state.
            None if self.present.member.only_reads() => self.clone(),
            None => return self.orders(name).start(order).await,
        };
        let view = local.orders(name).start(order).await?;
        self.restore(local.carry_out_here(view.id, token).await?).await
    }

    /// Starts the actor of a restore in a private control state. Returns its number, or that of a faster order with its token.
    pub(crate) async fn carry_out_here(&self, id: u64, token: Option<u64>) -> Result<u64, RequestError> {
        let set = self.ownership.to_read(&self.record(id)?.replica_set).await?;
        self.local.adopt(id, token, set, Arc::new(self.clone()))
    }

    /// A copy of this service that works on another control state.
    pub(crate) fn over(&self, ctx: NodeContext) -> Restores {
        Restores {
            ownership: Arc::new(Ownership::of_nothing(ctx.clone())),
            ctx,
            ..self.clone()
        }
    }

    /// This service on the control state that has the restore: that of the cluster, or a private one of this daemon.
    fn service_for(&self, id: u64) -> Result<Restores, RequestError> {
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

    /// All restores known: the local ones, then those of the cluster, each newest first.
    pub async fn restores(&self) -> Result<Vec<RestoreView>, RequestError> {
        let state = self.ctx.control.state();
        let local = self
            .local
            .states()
            .into_iter()
            .filter(|(id, _)| !state.restores.contains_key(id))
            .map(|(id, private_state)| view_in(&private_state, id, self.ctx.now_ms()));
        let of_cluster = state
            .restores
            .iter()
            .rev()
            .map(|(id, _)| view_in(&state, *id, self.ctx.now_ms()));
        local.chain(of_cluster).collect()
    }

    /// One restore.
    pub async fn restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        view_in(&self.service_for(id)?.ctx.control.state(), id, self.ctx.now_ms())
    }

    /// Cancels a restore. What it has written stays in the target.
    pub async fn cancel_restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        let control = self.service_for(id)?.ctx.control;
        let ended_ms = end_time(&control.state(), self.ctx.now_ms());
        submit(&control, Command::CancelRestore { id, ended_ms }).await?;
        self.restore(id).await
    }

    /// Resumes a failed restore where it stopped.
    pub async fn resume_restore(&self, id: u64) -> Result<RestoreView, RequestError> {
        let service = self.service_for(id)?;
        let restore = service.record(id)?;
        let orders = service.orders(restore.replica_set.deployment());
        match &restore.following {
            Some(following) => followers::orders::resume(&orders, id, &restore, following).await?,
            None => orders.resume(id, &restore).await?,
        }
        self.restore(id).await
    }

    /// Records what the caller has read back from the data directories of a restore.
    pub async fn record_read_back(&self, id: u64, report: ReadBackReport) -> Result<RestoreView, RequestError> {
        let service = self.service_for(id)?;
        restores::read_back::record_of_directories(&service.ctx, id, &service.record(id)?, report).await?;
        self.restore(id).await
    }

    /// The stream of a restore with the destination `archive` or `dbpath`.
    pub async fn archive(&self, id: u64) -> Result<ArchiveStream, RequestError> {
        let service = self.service_for(id)?;
        let restore = service.record(id)?;
        let set = service.ownership.to_read(&restore.replica_set).await?;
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

#[async_trait]
impl Surroundings for Restores {
    async fn catch_up(&self, name: &DeploymentName, request: &RestoreRequest) -> Present {
        self.present
            .present_for(name, request.replica_set.as_deref(), &request.at)
            .await
    }

    async fn open(&self, name: &DeploymentName, request: &RestoreRequest) -> Result<Subject, RequestError> {
        self.subject(name, request.replica_set.as_deref()).await
    }

    async fn identify(&self, target: &Target, plan: &mut RestorePlanView) -> Option<DeploymentName> {
        self.identity.describe(target, plan).await
    }
}

fn view_in(state: &State, id: u64, now_ms: i64) -> Result<RestoreView, RequestError> {
    let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
    let mut view = restores::view_of(id, restore)?;
    view.waits_for = restores::waits_for(state, id);
    view.follower = followers::view::of(state, id, now_ms);

    if let Some(follower) = &view.follower
        && let Some(at) = follower.at
        && at != view.plan.at
    {
        // The warnings of the plan were about another point in time.
        view.plan.at = at;
        view.plan.behind = None;
        view.plan.time_doubt = None;
    }
    if node_of(id).is_some() {
        view.plan.remarks.push(WITHOUT_MAJORITY.to_owned());
    }
    Ok(view)
}

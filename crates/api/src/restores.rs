//! Restores, as users plan, start and follow them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::failure_detector::Peers;
use headwater_actors::node::local_restores::{LocalRestores, node_of};
use headwater_backup::base::archive::ArchiveStream;
use headwater_backup::base::context::NodeContext;
use headwater_backup::base::error::not_found;
use headwater_backup::base::submit::submit;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::restores::{self, Members, Names};
use headwater_cluster::restores::end_time;
use headwater_cluster::{Command, Restore, State};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::admin::{RestoreOrder, RestorePlanView, RestoreRequest, RestoreView};
use headwater_protocol::agent::{Refusal, RefusalKind};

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
}

impl Restores {
    /// Shows what a restore would do.
    pub async fn plan_restore(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<RestorePlanView, Refusal> {
        let present = self
            .present
            .present_for(name, request.replica_set.as_deref(), &request.at)
            .await;
        let (outline, mut view) = within(self.planned(name, request)).await?;
        view.behind = present.behind(view.at.into());
        view.remarks
            .extend(self.peers.lack_majority().then(|| WITHOUT_MAJORITY.to_owned()));
        let level = self.ctx.control.state().level;
        if let Some(target) = outline.inspect_target(request, level, &mut view).await? {
            self.identity.describe(&target, &mut view).await;
        }
        Ok(view)
    }

    async fn planned(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<(restores::RestoreTarget, RestorePlanView), Refusal> {
        Ok(match self.members_for_restore(name, request).await? {
            Some(members) => {
                let planned =
                    restores::replan_if_overtaken(async || restores::plan_whole(&members, request).await).await?;
                (planned.outline, planned.view)
            }
            None => {
                let set = self.member_to_read(name, request.replica_set.as_deref()).await?;
                let planned = restores::replan_if_overtaken(async || restores::plan(&set, request).await).await?;
                (planned.outline, planned.view)
            }
        })
    }

    /// Starts a restore to a running MongoDB, or prepares an archive.
    pub async fn start_restore(&self, name: &DeploymentName, order: RestoreOrder) -> Result<RestoreView, Refusal> {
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
    fn keeper_of(&self, id: u64) -> Result<Restores, Refusal> {
        match (self.local.by_id(id), node_of(id)) {
            (Some(ctx), _) => Ok(self.over(ctx)),
            (None, Some(node)) if node == self.ctx.node => {
                let message = format!(
                    "there is no restore {id}. One that began without a majority ends when its daemon stops: start it again"
                );
                Err(Refusal::new(RefusalKind::NotFound, message))
            }
            // With this kind, a client goes on to its next address.
            (None, Some(node)) if self.ctx.control.state().nodes.contains_key(&node) => {
                let message = format!(
                    "restore {id} began without a majority, so only node {node} knows it: name that daemon with --service"
                );
                Err(Refusal::new(RefusalKind::Unavailable, message))
            }
            (None, _) => Ok(self.clone()),
        }
    }

    fn record(&self, id: u64) -> Result<Restore, Refusal> {
        self.ctx
            .control
            .state()
            .restores
            .get(&id)
            .cloned()
            .ok_or_else(|| not_found("restore", id))
    }

    async fn create(&self, name: &DeploymentName, order: RestoreOrder) -> Result<RestoreView, Refusal> {
        let present = self
            .present
            .present_for(name, order.request.replica_set.as_deref(), &order.request.at)
            .await;
        if let Some(members) = self.members_for_restore(name, &order.request).await? {
            return within(restores::create_whole(&members, order, &|at| present.behind(at))).await;
        }
        let set = self.member_to_read(name, order.request.replica_set.as_deref()).await?;
        within(restores::create(&set, order, &|at| present.behind(at))).await
    }

    /// All restores known: the local ones, then those of the cluster, each newest first.
    pub async fn restores(&self) -> Result<Vec<RestoreView>, Refusal> {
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
    pub async fn restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        view_in(&self.keeper_of(id)?.ctx.control.state(), id)
    }

    /// Cancels a restore. What it has written stays in the target.
    pub async fn cancel_restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        let control = self.keeper_of(id)?.ctx.control;
        let ended_ms = end_time(&control.state(), self.ctx.now_ms());
        submit(&control, Command::CancelRestore { id, ended_ms }).await?;
        self.restore(id).await
    }

    /// Resumes a failed restore where it stopped.
    pub async fn resume_restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        let keeper = self.keeper_of(id)?;
        let restore = keeper.record(id)?;
        let kept = restores::stored_request(id, &restore)?;
        let members = match kept.whole {
            true => {
                keeper
                    .members_for_restore(restore.replica_set.deployment(), &kept.request)
                    .await?
            }
            false => None,
        };
        let set = keeper.ownership.to_read(&restore.replica_set).await?;
        restores::resume(&set, id, members.as_ref()).await?;
        self.restore(id).await
    }

    /// The stream of a restore with the destination `archive` or `dbpath`.
    pub async fn archive(&self, id: u64) -> Result<ArchiveStream, Refusal> {
        let keeper = self.keeper_of(id)?;
        let restore = keeper.record(id)?;
        let set = keeper.ownership.to_read(&restore.replica_set).await?;
        restores::archive(&set, id, &restore).await
    }

    /// The members of a sharded cluster that is restored as a whole; `None` if the request is for one replica set.
    async fn members_for_restore(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<Option<Members>, Refusal> {
        self.ctx.known(name)?;
        let state = self.ctx.control.state();
        let names = Names::of(&state, name).filter(|_| request.replica_set.is_none());
        let Some(names) = names else {
            return match request.to.new_cluster() {
                Some(_) => {
                    let message = "only a whole sharded cluster can be restored to a new cluster: specify the deployment \
                         without a member";
                    Err(Refusal::new(RefusalKind::Invalid, message))
                }
                None => Ok(None),
            };
        };
        self.members_to_read(names).await.map(Some)
    }

    pub(super) async fn members_to_read(&self, names: Names) -> Result<Members, Refusal> {
        let state = self.ctx.control.state();
        let mut opened = BTreeMap::new();
        for id in names.stored(&state) {
            let set = self.ownership.to_read(&id).await?;
            opened.insert(id, set);
        }
        names.members(opened)
    }

    /// The named replica set of a deployment, or its only one.
    pub(super) async fn member_to_read(
        &self,
        name: &DeploymentName,
        member: Option<&str>,
    ) -> Result<Arc<ReplicaSetContext>, Refusal> {
        let id = match member {
            None => self.ctx.only_set(name)?,
            Some(set) => ReplicaSetId::new(name.clone(), set).map_err(Refusal::invalid)?,
        };
        self.ownership.to_read(&id).await
    }
}

fn view_in(state: &State, id: u64) -> Result<RestoreView, Refusal> {
    let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
    let mut view = restores::view_of(id, restore)?;
    view.waits_for = restores::waits_for(state, id);
    view.plan
        .remarks
        .extend(node_of(id).map(|_| WITHOUT_MAJORITY.to_owned()));
    Ok(view)
}

/// How long a request waits for a plan. Clients stop waiting after two minutes without an answer.
const PLANNING_WITHIN: Duration = Duration::from_secs(60);

/// Waits for a plan within one request. A plan that takes longer is finished in the background, and is ready when the
/// client asks again.
async fn within<T>(planning: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
    let ended = tokio::time::timeout(PLANNING_WITHIN, planning).await;
    ended.unwrap_or_else(|_| {
        let message = "the restore is still being planned: it has a large oplog to read; try again";
        Err(Refusal {
            still_planning: true,
            ..Refusal::new(RefusalKind::Unavailable, message)
        })
    })
}

//! Restores, as users plan, start and follow them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_actors::deployment::ownership::Ownership;
use headwater_backup::base::archive::ArchiveStream;
use headwater_backup::base::context::NodeContext;
use headwater_backup::base::error::not_found;
use headwater_backup::base::submit::submit;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::restores::{self, Members, Names};
use headwater_cluster::Command;
use headwater_cluster::restores::end_time;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::admin::{RestoreOrder, RestorePlanView, RestoreRequest, RestoreView};
use headwater_protocol::agent::{Refusal, RefusalKind};

use crate::present::Presence;

/// Plans, starts and shows restores.
pub struct Restores {
    pub(crate) ctx: NodeContext,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) present: Arc<Presence>,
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
        outline
            .inspect_target(request, self.ctx.control.state().level, &mut view)
            .await?;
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
                let set = self.set_for_restore(name, request).await?;
                let planned = restores::replan_if_overtaken(async || restores::plan(&set, request).await).await?;
                (planned.outline, planned.view)
            }
        })
    }

    /// Starts a restore to a running MongoDB, or prepares an archive.
    pub async fn start_restore(&self, name: &DeploymentName, order: RestoreOrder) -> Result<RestoreView, Refusal> {
        let present = self
            .present
            .present_for(name, order.request.replica_set.as_deref(), &order.request.at)
            .await;
        if let Some(members) = self.members_for_restore(name, &order.request).await? {
            return within(restores::create_whole(&members, order, &|at| present.behind(at))).await;
        }
        let set = self.set_for_restore(name, &order.request).await?;
        within(restores::create(&set, order, &|at| present.behind(at))).await
    }

    /// All restores known, newest first.
    pub async fn restores(&self) -> Result<Vec<RestoreView>, Refusal> {
        let state = self.ctx.control.state();
        state
            .restores
            .iter()
            .rev()
            .map(|(id, restore)| {
                let waits_for = restores::waits_for(&state, *id);
                restores::view_of(*id, restore).map(|view| RestoreView { waits_for, ..view })
            })
            .collect()
    }

    /// One restore.
    pub async fn restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        let state = self.ctx.control.state();
        let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
        let waits_for = restores::waits_for(&state, id);
        restores::view_of(id, restore).map(|view| RestoreView { waits_for, ..view })
    }

    /// Cancels a restore. What it has written stays in the target.
    pub async fn cancel_restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        let ended_ms = end_time(&self.ctx.control.state(), self.ctx.now_ms());
        submit(&self.ctx.control, Command::CancelRestore { id, ended_ms }).await?;
        self.restore(id).await
    }

    /// Resumes a failed restore where it stopped.
    pub async fn resume_restore(&self, id: u64) -> Result<RestoreView, Refusal> {
        let state = self.ctx.control.state();
        let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
        let kept = restores::stored_request(id, restore)?;
        let members = match kept.whole {
            true => {
                self.members_for_restore(restore.replica_set.deployment(), &kept.request)
                    .await?
            }
            false => None,
        };
        let set = self.ownership.to_read(&restore.replica_set).await?;
        restores::resume(&set, id, members.as_ref()).await?;
        self.restore(id).await
    }

    /// The stream of a restore with the destination `archive` or `dbpath`.
    pub async fn archive(&self, id: u64) -> Result<ArchiveStream, Refusal> {
        let state = self.ctx.control.state();
        let restore = state.restores.get(&id).ok_or_else(|| not_found("restore", id))?;
        let set = self.ownership.to_read(&restore.replica_set).await?;
        restores::archive(&set, id, restore).await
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
                    let message =
                        "only a sharded cluster as a whole can become a new cluster: name the deployment alone";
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

    pub(crate) async fn set_for_restore(
        &self,
        name: &DeploymentName,
        request: &RestoreRequest,
    ) -> Result<Arc<ReplicaSetContext>, Refusal> {
        self.member_to_read(name, request.replica_set.as_deref()).await
    }

    /// The named replica set of a deployment, or its only one.
    pub(super) async fn member_to_read(
        &self,
        name: &DeploymentName,
        member: Option<&str>,
    ) -> Result<Arc<ReplicaSetContext>, Refusal> {
        let id = match member {
            None => self.ctx.only_set(name)?,
            Some(set) => {
                let id = ReplicaSetId::new(name.clone(), set);
                id.map_err(Refusal::invalid)?
            }
        };
        self.ownership.to_read(&id).await
    }
}

/// How long a request waits for a plan. Clients stop waiting after two minutes without an answer.
const PLANNING_WITHIN: Duration = Duration::from_secs(60);

/// Waits for a plan within one request. A plan that takes longer is finished in the background, and is ready when the
/// client asks again.
async fn within<T>(planning: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
    let ended = tokio::time::timeout(PLANNING_WITHIN, planning).await;
    ended.unwrap_or_else(|_| {
        let message = "the restore is still being planned: much oplog has to be read for it; ask again";
        Err(Refusal {
            still_planning: true,
            ..Refusal::new(RefusalKind::Unavailable, message)
        })
    })
}

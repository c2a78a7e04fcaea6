//! Followers, as users start and promote them.

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use headwater_backup::replica_set::progress::BackupPosition;
use headwater_follow::daemon::{Likeness, Sources, orders, promotions};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::{RestoreOrder, RestoreView};
use headwater_protocol::error::RequestError;
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};
use headwater_restore::load::{Server, Target};

use crate::Restores;
use crate::router::SHORT;

impl Restores {
    /// Starts a follower. It outlives processes, so unlike a promotion it never runs in a private control state.
    pub(crate) async fn start_follower(
        &self,
        name: &DeploymentName,
        order: RestoreOrder,
    ) -> Result<RestoreView, RequestError> {
        if self.present.member.only_reads() {
            return Err(RequestError::invalid("--follow needs a daemon; omit --store"));
        }
        let started = orders::start(&self.orders(name), self, order).boxed().await?;
        self.restore(started.id).await
    }

    /// Shows what a promotion would do.
    pub async fn plan_promotion(
        &self,
        name: &DeploymentName,
        request: &PromotionRequest,
    ) -> Result<PromotionPlan, RequestError> {
        let prepared = promotions::prepare(&self.orders(name), self, request).boxed().await?;
        Ok(prepared.plan)
    }

    /// Orders a promotion, and returns the restore that carries it out.
    pub async fn promote(
        &self,
        name: &DeploymentName,
        request: &PromotionRequest,
    ) -> Result<RestoreView, RequestError> {
        let prepared = promotions::prepare(&self.orders(name), self, request).boxed().await?;

        // Without a daemon or without a majority, this process carries the promotion out in a private control state.
        let local = match prepared.done_by() {
            None if self.present.member.only_reads() => Some(self.clone()),
            None if self.peers.lack_majority() => Some(self.over(self.local.fork().await?)),
            _ => None,
        };
        let id = prepared.order(&local.as_ref().unwrap_or(self).orders(name)).await?;
        if let Some(local) = local
            && self.local.by_id(id).is_none()
        {
            local.carry_out_here(id, None).await?;
        }

        let mut view = self.restore(id).await?;
        prepared.describe(&mut view.plan);
        Ok(view)
    }
}

#[async_trait]
impl Sources for Restores {
    async fn compare(&self, target: &Target, server: &Server, first: &DeploymentName) -> Likeness {
        self.identity.compare(target, server, first).await
    }

    async fn position(&self, set: &ReplicaSetId) -> Result<BackupPosition, RequestError> {
        let request = PeerRequest::Standing(set.clone());
        self.present.router.call_owner(set, request, Bytes::new(), SHORT).await
    }

    async fn record_losses_of_cluster(&self, name: &DeploymentName) -> Result<(), RequestError> {
        self.present.record_losses_of_cluster(name).await
    }
}

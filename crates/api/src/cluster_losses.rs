//! Records the losses that only the sum of a cluster's shards shows. The leader does so with every check of the alerts, and a
//! follower before each step.

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use headwater_backup::loss::shards::{self, History};
use headwater_backup::replica_set::holds::Event;
use headwater_cluster::sharding::member_of;
use headwater_cluster::{Hold, Witness};
use headwater_model::{DeploymentName, Feature, Phase};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::present::Presence;
use crate::router::SHORT;

impl Presence {
    /// Judges every cluster. An owner that does not answer has its own alert, and the next check sees the same histories.
    pub(crate) async fn record_losses_of_clusters(&self) {
        let state = self.ctx.control.state();
        let sharded = state.deployments.iter().filter(|(_, known)| known.sharding.is_some());
        join_all(sharded.map(|(name, _)| self.record_losses_of_cluster(name))).await;
    }

    /// Judges one cluster, as far as all its heads have looked for losses.
    pub(crate) async fn record_losses_of_cluster(&self, name: &DeploymentName) -> Result<(), RequestError> {
        let state = self.ctx.control.state();
        if !state.has(Feature::LossExtents) {
            return Ok(());
        }

        let mut asking = Vec::new();
        for set in state.sets_of(name) {
            let has_left = member_of(&state, set).is_some_and(|member| member.removed);
            if !has_left && state.replica_sets[set].phase == Phase::Complete {
                let request = PeerRequest::CountHistory(set.clone());
                asking.push(
                    self.router
                        .call_owner::<Option<History>>(set, request, Bytes::new(), SHORT),
                );
            }
        }
        let Some(histories) = Option::<Vec<History>>::from_iter(try_join_all(asking).await?) else {
            let message = "the head of a shard is not open yet";
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        };

        let state = self.ctx.control.state();
        let holds = Vec::from_iter(state.holds.get(name).into_iter().flat_map(|holds| holds.all.values()));
        let is_of_shard = |hold: &&&Hold| matches!(hold.witness(), Some(Witness::ReplicaSet(_)));
        let of_shards = Vec::from_iter(holds.iter().filter(is_of_shard).map(|hold| (hold.at, hold.until())));

        for mut loss in shards::losses(&histories, &of_shards, self.ctx.tuning.loss) {
            let has_it = |hold: &&Hold| hold.at < loss.until && loss.until <= hold.until();
            if !(holds.iter()).any(|hold| hold.witness() == Some(&Witness::Cluster) && has_it(hold)) {
                loss.reason.insert_str(0, "on all shards together, ");
                Event::of_loss(loss, Witness::Cluster).record(&self.ctx, name).await?;
            }
        }
        Ok(())
    }
}

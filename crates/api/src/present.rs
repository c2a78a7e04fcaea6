//! Decides what "now" means, for a snapshot on demand, `latest` and a hold: everything that a majority of the source had
//! confirmed when the request came. An answer that may have less says how old it is, and why.
//!
//! The owner of each replica set has its agent ask the source for that position, `confirmed`, and waits until `stored`, the end
//! of the stored oplog, reaches it. If shard A confirms 100 and the idle shard B ends at 90, the present of the cluster is 100,
//! so B is asked again with `at_least` 100. An `at_least` of `Ts::ZERO` asks for nothing beyond the confirmed writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::membership::Member;
use headwater_backup::replica_set::batching;
use headwater_backup::replica_set::catch_up::{CaughtUp, Patience};
use headwater_daemon_context::context::NodeContext;
use headwater_model::{DeploymentName, Feature, ReplicaSetId, Ts};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::{At, ReplicaSetStatus};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::present::Present;
use tokio::time::{Instant, sleep};

use crate::router::Router;

/// How long the owner of a replica set may take to answer, on top of the time that it was asked to wait.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Within this time an agent has reported the source's position again, and a lag of a second is over.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// Finds out what the present of a deployment is.
pub struct Presence {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) member: Arc<Member>,
}

impl Presence {
    /// Lets the backup catch up as far as a request for `at` needs. Call this before the stores are opened: the agent may
    /// still hold the entries of any recent point in time.
    pub(crate) async fn present_for(&self, name: &DeploymentName, member: Option<&str>, at: &At) -> Present {
        let position = match at {
            At::Latest => return self.present(name, member, Patience::Brief).await,
            At::Position(position) => Some(Ts::from(*position)),
            At::WallClock(ms) => u32::try_from(ms / 1000).ok().map(Ts::end_of_second),
            At::Snapshot(_) => None,
        };

        if let Some(position) = position {
            self.flush(name, member, position).await;
        }
        Present::IRRELEVANT
    }

    /// Has the agents send what they hold back of a deployment, or of one of its members, if that may be needed for a position.
    pub(crate) async fn flush(&self, name: &DeploymentName, member: Option<&str>, position: Ts) {
        if self.member.only_reads() {
            return;
        }

        let mut sets = self.ctx.sets_of(name);
        sets.retain(|set| member.is_none_or(|member| set.set() == member));
        join_all(sets.iter().map(|set| self.flush_if_before(set, position))).await;
    }

    /// Has the agent send what it holds back, if the stored oplog ends before a position. If that fails, the request itself
    /// says how far the oplog reaches.
    async fn flush_if_before(&self, set: &ReplicaSetId, position: Ts) {
        if batching::longest(&self.ctx, set).is_off() {
            return;
        }

        let tip = self.status_of(set).await.ok().and_then(|status| status.tip);
        if tip.is_some_and(|tip| Ts::from(tip) < position) {
            self.request_catch_up(set, Ts::ZERO, Patience::Brief).await;
        }
    }

    async fn status_of(&self, set: &ReplicaSetId) -> Result<ReplicaSetStatus, RequestError> {
        let request = PeerRequest::Status(set.clone());
        self.router.call_owner(set, request, Bytes::new(), ANSWER_WITHIN).await
    }

    /// Lets the backup of a deployment, or of one of its members, catch up with the source.
    pub(crate) async fn present(&self, name: &DeploymentName, member: Option<&str>, patience: Patience) -> Present {
        let state = self.ctx.control.state();
        let is_wanted = |set: &&ReplicaSetId| match member {
            Some(member) => set.set() == member,
            None => headwater_cluster::sharding::member_of(&state, set).is_none_or(|member| !member.removed),
        };
        let sets = state.sets_of(name).filter(is_wanted);
        let requests = sets.map(async |set| (set.clone(), self.request_catch_up(set, Ts::ZERO, patience).await));
        let mut members = join_all(requests).await;
        let mut present = Present::of(&members, self.ctx.now_ms());

        // A cluster can be restored only as far as its idlest member has entries, so those get a no-op entry.
        if let (Some(confirmed), None) = (present.confirmed, &present.obstacle) {
            let idle = members
                .iter_mut()
                .filter(|(_, progress)| progress.stored.is_some_and(|stored| stored < confirmed));
            join_all(
                idle.map(async |(set, progress)| *progress = self.request_catch_up(set, confirmed, patience).await),
            )
            .await;
            present = Present::of(&members, self.ctx.now_ms());
            present.confirmed = Some(confirmed);
        }
        present
    }

    /// Like [`ReplicaSetContext::catch_up`], at the owner. It ends in time even if the store hangs.
    ///
    /// [`ReplicaSetContext::catch_up`]: headwater_backup::replica_set::ReplicaSetContext::catch_up
    pub(crate) async fn catch_up_here(
        &self,
        set: &ReplicaSetId,
        at_least: Ts,
        patience: Patience,
    ) -> Result<CaughtUp, RequestError> {
        let caught_up = async { self.ownership.set(set).await?.catch_up(at_least, patience).await };
        let ended = tokio::time::timeout(patience.limit() + ANSWER_WITHIN / 2, caught_up).await;
        ended.unwrap_or_else(|_| {
            Err(RequestError::new(
                RequestErrorKind::Unavailable,
                "the store does not answer",
            ))
        })
    }

    /// Asks the owner of a replica set to catch up. A failure becomes the `obstacle` of the result.
    async fn request_catch_up(&self, set: &ReplicaSetId, at_least: Ts, patience: Patience) -> CaughtUp {
        let unknown = |reason: String| CaughtUp {
            obstacle: Some(reason),
            ..CaughtUp::default()
        };
        if self.member.only_reads() {
            return unknown("the source is not contacted when the store is read without a daemon".to_owned());
        }

        let deadline = Instant::now() + patience.limit();
        let answer = loop {
            let request = PeerRequest::CatchUp(set.clone(), at_least, patience);
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self
                .router
                .call_owner(set, request, Bytes::new(), remaining + ANSWER_WITHIN)
                .await
            {
                // Another daemon may be taking the replica set over.
                Err(error) if error.kind == RequestErrorKind::Unavailable && Instant::now() < deadline => {
                    sleep(ASK_AGAIN_AFTER).await
                }
                answer => break answer,
            }
        };

        match answer {
            Ok(caught_up) => caught_up,
            Err(error)
                if error.kind == RequestErrorKind::Invalid && !self.ctx.control.state().has(Feature::CatchingUp) =>
            {
                let estimate = self.wait_until_no_lag(set, deadline).await;
                estimate.unwrap_or_else(|| {
                    unknown("the backup lags, or no agent reports; see `headwater status`".to_owned())
                })
            }
            Err(error) => unknown(error.message),
        }
    }

    /// For an owner of an earlier release, which cannot ask the source: a backup that has no lag a while after the request has
    /// what was confirmed before it.
    async fn wait_until_no_lag(&self, set: &ReplicaSetId, deadline: Instant) -> Option<CaughtUp> {
        sleep(REPORTED_WITHIN).await;
        while Instant::now() < deadline {
            if let Ok(status) = self.status_of(set).await
                && status.lag_seconds.is_some_and(|lag| lag <= 1)
                && status
                    .agent
                    .is_some_and(|agent| agent.seen_seconds_ago < REPORTED_WITHIN.as_secs())
            {
                let stored = status.tip.map(Ts::from);
                return Some(CaughtUp {
                    stored,
                    confirmed: stored,
                    obstacle: None,
                });
            }
            sleep(ASK_AGAIN_AFTER).await;
        }
        None
    }
}

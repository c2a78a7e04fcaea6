//! Routes requests: to the owner of a replica set, to the leader, or to this node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_actors::node::failure_detector::Peers;
use headwater_cluster::NodeId;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_model::{Feature, ReplicaSetId};
use headwater_peers::rpc;
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::server::Server;

/// How long the owner may take to answer a request without a frame.
pub(crate) const SHORT: Duration = Duration::from_secs(5);
/// How long the owner may take to answer a request with a frame, which it must make durable first.
pub(crate) const LONG: Duration = Duration::from_secs(45);
/// How long the leader may take if the request can also be answered without it.
pub(crate) const OPTIONAL_CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a user's request waits for a new leader or owner. A failover takes about three seconds.
const FAILOVER_WITHIN: Duration = Duration::from_secs(10);
/// An owner that has been silent for so long has not failed over, so it answers the leader, and only this node is cut off from it.
const DETOUR_AFTER_MS: u64 = 5_000;
/// The pause before the leader or an owner is asked again, while there is none.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);

/// Sends requests to the node that must answer them.
pub(crate) struct Router {
    pub ctx: NodeContext,
    pub peers: Arc<Peers>,
    /// The server of this node. The reference is weak, because the server owns the services, which own this router.
    pub own: Weak<Server>,
}

impl Router {
    /// Lets this node answer. Answers send requests in turn, and a recursive future needs a named type.
    fn answer(&self, request: PeerRequest, frame: Bytes) -> BoxFuture<'static, Result<Vec<u8>, RequestError>> {
        let own = self.own.upgrade();
        let gone = || RequestError::new(RequestErrorKind::Unavailable, "this node is shutting down");
        async move { own.ok_or_else(gone)?.answer(request, frame).await }.boxed()
    }

    async fn call_self<T: DeserializeOwned>(&self, request: PeerRequest, frame: Bytes) -> Result<T, RequestError> {
        rpc::decode(self.ctx.node, &self.answer(request, frame).await?)
    }

    /// Sends a request to a node, which may be this one.
    pub async fn call_node<T: DeserializeOwned>(
        &self,
        id: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        if id == self.ctx.node {
            self.call_self(request, Bytes::new()).await
        } else {
            rpc::ask(self.ctx.control.transport().as_ref(), id, &request, &[], timeout).await
        }
    }

    /// Whether the replica set is assigned to this node. The most frequent requests then skip the router, and its JSON.
    pub fn is_local(&self, set: &ReplicaSetId) -> bool {
        let state = self.ctx.control.state();
        state
            .replica_sets
            .get(set)
            .is_some_and(|record| record.node == self.ctx.node)
    }

    /// Sends a request to the owner of a replica set, which may be this node. If the replica set moves to another node
    /// meanwhile, this fails at once, and the caller shall ask again.
    pub async fn call_owner<T: DeserializeOwned>(
        &self,
        set: &ReplicaSetId,
        request: PeerRequest,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let control = &self.ctx.control;
        let state = control.state();
        let record = state
            .replica_sets
            .get(set)
            .ok_or_else(|| not_found("replica set", set))?;
        let owner = record.node;
        let epoch = record.epoch;
        if owner == self.ctx.node {
            return self.call_self(request, frame).await;
        }

        let mut changes = control.watch();
        let moved = changes.wait_for(|state| state.replica_sets.get(set).is_none_or(|record| record.epoch != epoch));
        tokio::select! {
            biased;
            answer = self.call_remote_owner(set, owner, request, &frame, timeout) => answer,
            _ = moved => {
                let message = format!("{set} moved from node {owner} to another node; try again");
                Err(RequestError::new(RequestErrorKind::Unavailable, message))
            }
        }
    }

    /// Calls the owner directly, or through the leader. The leader reaches every owner, or else it moves the replica set.
    async fn call_remote_owner<T: DeserializeOwned>(
        &self,
        set: &ReplicaSetId,
        owner: NodeId,
        request: PeerRequest,
        frame: &[u8],
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let is_cut_off = self.peers.heartbeats().of(owner).silent_ms >= DETOUR_AFTER_MS;
        let leader = if is_cut_off { self.peers.reached_leader() } else { None };
        let can_forward =
            |leader: &NodeId| *leader != self.ctx.node && self.peers.supports(*leader, Feature::Forwarding);

        let transport = self.ctx.control.transport();
        match leader.filter(can_forward) {
            Some(leader) => {
                let request = PeerRequest::Forward(set.clone(), Box::new(request));
                rpc::ask(transport.as_ref(), leader, &request, frame, timeout).await
            }
            None => rpc::ask(transport.as_ref(), owner, &request, frame, timeout).await,
        }
    }

    /// Answers [`PeerRequest::Forward`]. Only the leader does, so that a request never goes in a circle.
    pub async fn forward(
        &self,
        set: &ReplicaSetId,
        request: PeerRequest,
        frame: Bytes,
    ) -> Result<serde_json::Value, RequestError> {
        if !self.ctx.control.is_leader() {
            return Err(no_leader_error());
        }
        tracing::trace!(target: "mark", "ability: the leader forwarded a request to an owner");
        self.call_owner(set, request, frame, LONG).await
    }

    /// Sends a request to the leader, which may be this node.
    pub async fn call_leader<T: DeserializeOwned>(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        if self.ctx.control.is_leader() {
            self.call_self(request, Bytes::new()).await
        } else {
            self.call_remote_leader(request, timeout).await
        }
    }

    /// Like [`Router::call_leader`], but waits for an election and asks again until `timeout` is over. Only for requests
    /// that are safe to repeat.
    pub async fn call_leader_with_retry<T: DeserializeOwned>(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        retry_while_unavailable(timeout, || false, || self.call_leader(request.clone(), timeout)).await
    }

    /// Repeats a call while a new leader or owner may be taking over, which none can without a majority. Only for requests that
    /// are safe to repeat.
    pub async fn across_failover<T, F>(&self, call: impl FnMut() -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        retry_while_unavailable(FAILOVER_WITHIN, || self.peers.lack_majority(), call).await
    }

    /// Sends a request that is safe to repeat to the leader, and again to one that replaces it meanwhile.
    pub async fn call_leader_across_failover<T: DeserializeOwned>(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let call = || async {
            let leader = self.ctx.control.leader();
            // A frozen leader would leave the call unanswered until its timeout.
            tokio::select! {
                biased;
                answer = self.call_leader(request.clone(), timeout) => answer,
                () = self.until_replaced(leader) => Err(no_leader_error()),
            }
        };
        self.across_failover(call).await
    }

    async fn until_replaced(&self, leader: Option<NodeId>) {
        while self.ctx.control.leader().is_none_or(|now| Some(now) == leader) {
            sleep(ELECTION_PAUSE).await;
        }
    }

    /// Waits for the end of an election, but no longer than a failover may take.
    pub async fn await_election(&self) {
        let find_leader = || std::future::ready(self.ctx.control.leader().ok_or_else(no_leader_error));
        self.across_failover(find_leader).await.ok();
    }

    pub async fn call_remote_leader<T: DeserializeOwned>(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let control = &self.ctx.control;
        let Some(leader) = control.leader().filter(|leader| *leader != self.ctx.node) else {
            return Err(no_leader_error());
        };
        rpc::ask(control.transport().as_ref(), leader, &request, &[], timeout).await
    }

    /// Like [`Router::call_leader`], but waits only briefly. For answers that are only displayed, or that this node can estimate.
    pub async fn try_call_leader<T: DeserializeOwned>(&self, request: PeerRequest) -> Result<T, RequestError> {
        self.call_leader(request, OPTIONAL_CALL_TIMEOUT).await
    }
}

fn no_leader_error() -> RequestError {
    let message = headwater_cluster::ControlError::NoLeader.to_string();
    RequestError::new(RequestErrorKind::Unavailable, message)
}

/// Repeats a call that finds its node unavailable, until `patience` is over or the wait is in vain.
async fn retry_while_unavailable<T, F>(
    patience: Duration,
    is_in_vain: impl Fn() -> bool,
    mut call: impl FnMut() -> F,
) -> Result<T, RequestError>
where
    F: Future<Output = Result<T, RequestError>>,
{
    let deadline = Instant::now() + patience;
    loop {
        match call().await {
            Err(error) if error.kind == RequestErrorKind::Unavailable && Instant::now() < deadline && !is_in_vain() => {
            }
            answer => return answer,
        }
        sleep(ELECTION_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_a_failover_that_can_end() {
        for (kind, fails_for_s, is_in_vain, waits_s) in [
            (RequestErrorKind::Unavailable, 3, false, 3),
            (RequestErrorKind::Unavailable, 60, false, 10),
            (RequestErrorKind::Unavailable, 3, true, 0),
            (RequestErrorKind::NotFound, 3, false, 0),
        ] {
            let began = Instant::now();
            let call = || async move {
                if began.elapsed().as_secs() < fails_for_s {
                    return Err(RequestError::new(kind, "not now"));
                }
                Ok(())
            };

            let answer = retry_while_unavailable(FAILOVER_WITHIN, || is_in_vain, call).await;
            assert_eq!(began.elapsed().as_secs(), waits_s);
            assert_eq!(answer.is_ok(), waits_s == fails_for_s);
        }
    }
}

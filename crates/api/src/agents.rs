//! Requests of agents: for orders, and with data.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::leader::Leadership;
use headwater_actors::node::agent_registry::Agents;
use headwater_actors::node::failure_detector::Peers;
use headwater_backup::replica_set::health;
use headwater_cluster::{Command, State, placement};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{ReplicaSetId, limits};
use headwater_peers::rpc::PeerRequest;
use headwater_peers::sharding;
use headwater_protocol::agent::{
    OpenRequest, OrdersReply, OrdersRequest, PollBatch, PollReplies, PollReply, PollRequest,
};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use crate::orders::{self, Orders};
use crate::router::{LONG, Router, SHORT};
use crate::source_guard;

/// How long a slow owner may delay the other reports of a batch. They all stay within [`health::REPORTS_WITHIN`].
const BATCH_TIMEOUT: Duration = Duration::from_millis(500);

/// Gives agents their orders, and takes their data.
pub struct Ingest {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) agents: Arc<Agents>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) orders: Mutex<Orders>,
    /// Limits the reports of batches that are on their way to other nodes, since each takes a connection.
    pub(crate) forwards: Semaphore,
}

impl Ingest {
    /// The deployments that an agent shall stream: those of which it has the lease, limited to the scope of its key.
    pub async fn orders(&self, mut request: OrdersRequest) -> Result<OrdersReply, RequestError> {
        let unfiltered = request.clone();
        request.clusters.retain(|report| unfiltered.covers(&report.deployment));
        request.faults.retain(|fault| unfiltered.covers(&fault.deployment));
        request.tried.retain(|tried| unfiltered.covers(&tried.deployment));
        request.abilities.retain(|source| unfiltered.covers(&source.deployment));
        self.agents.record(request.clone()).await;

        let mut states = self.ctx.control.watch();
        let deployments_before = states.borrow().deployments.len();
        let mut reply = self.orders_of_leader(&request).await?;

        // An agent without work may wait here for a new deployment or a lease.
        if request.wait_ms > 0 && reply.deployments.is_empty() && reply.trials.is_empty() {
            let has_news = |state: &Arc<State>| {
                state.deployments.len() > deployments_before
                    || state.leases.values().any(|lease| lease.agent == request.agent)
            };
            let wait = Duration::from_millis(request.wait_ms.min(limits::ORDERS_MAX_WAIT_MS));
            let news = states.wait_for(has_news).map(|state| state.is_ok());
            if tokio::time::timeout(wait, news).await == Ok(true) {
                reply = self.orders_of_leader(&request).await?;
            }
        }

        // Filtered again for a leader of an earlier release, because an order contains a password: the agent may claim the id
        // of another one, or its key may have been replaced by one with a smaller scope.
        reply.deployments.retain(|order| request.covers(&order.deployment));
        reply.trials.retain(|order| request.covers(&order.deployment));
        reply.probes.retain(|order| request.covers(&order.deployment));

        // This node would route the agent's data by an outdated control state.
        reply.is_cut_off |= self.ctx.control.disk_hangs();
        Ok(reply)
    }

    async fn orders_of_leader(&self, request: &OrdersRequest) -> Result<OrdersReply, RequestError> {
        match self.router.try_call_leader(PeerRequest::Orders(request.clone())).await {
            // Without a leader the agents go on as they are.
            Err(error) if error.kind == RequestErrorKind::Unavailable => Ok(OrdersReply {
                is_cut_off: true,
                ..self.local_orders(request)
            }),
            answer => answer,
        }
    }

    /// Answers a request for orders as the leader.
    pub(crate) async fn orders_here(&self, request: OrdersRequest) -> OrdersReply {
        sharding::record_clusters(&self.ctx, &request).await;
        self.agents.record(request.clone()).await;
        self.leadership.grant_leases().await;
        self.local_orders(&request)
    }

    /// The orders for an agent, according to this node's copy of the control state.
    fn local_orders(&self, request: &OrdersRequest) -> OrdersReply {
        let state = self.ctx.control.state();
        let trials = self.agents.known().trials_of(&state, &request.agent);
        let troubled = self.agents.known().to_probe(&state, &request.agent);
        let probes = troubled.iter().filter_map(|name| orders::order_for(&state, name));
        OrdersReply {
            trials,
            probes: probes.collect(),
            ..self.orders.lock().reply(state, request)
        }
    }

    /// Lets the owner of a replica set answer the call of an agent.
    pub async fn call_of_agent<T: DeserializeOwned>(
        &self,
        set: &ReplicaSetId,
        call: PeerRequest,
        frame: Bytes,
    ) -> Result<T, RequestError> {
        let PeerRequest::Open(_, request) = &call else {
            // All other calls carry data, which the owner must make durable.
            return self.router.call_owner(set, call, frame, LONG).await;
        };

        let opened = match self.register(set, request).await {
            Ok(()) => self.router.call_owner(set, call, frame, SHORT).await,
            Err(error) => Err(error),
        };
        opened.map_err(|error| self.doubt_if_cut_off(error))
    }

    /// A node that reaches no leader may reject a stream by an outdated lease or deployment. An agent stays with a node that
    /// rejects it, and leaves one that is unavailable.
    fn doubt_if_cut_off(&self, error: RequestError) -> RequestError {
        let depends_on_state = matches!(error.kind, RequestErrorKind::Conflict | RequestErrorKind::NotFound);
        if !depends_on_state || self.peers.reached_leader().is_some() {
            return error;
        }

        let message = format!(
            "this node reaches no leader, so its answer may be outdated: {}",
            error.message
        );
        RequestError::new(RequestErrorKind::Unavailable, message)
    }

    /// Lets the owners answer a batch of reports.
    pub async fn polls(&self, batch: PollBatch) -> Result<PollReplies, RequestError> {
        let limit = limits::POLLS_PER_BATCH;
        if batch.polls.len() > limit {
            return Err(RequestError::invalid(format!(
                "the batch has over {limit} reports; split it"
            )));
        }

        let replies = batch.polls.into_iter().map(async |(set, report)| {
            let reply = async {
                if self.router.is_local(&set) {
                    return self.poll_here(&set, report).await;
                }
                let _permit = self.forwards.acquire().await;
                self.poll(&set, report).await
            };
            tokio::time::timeout(BATCH_TIMEOUT, reply).await.ok()?.ok()
        });
        let replies = join_all(replies).await;
        Ok(PollReplies { replies })
    }

    /// Answers a report as the owner.
    pub(crate) async fn poll_here(
        &self,
        set: &ReplicaSetId,
        mut request: PollRequest,
    ) -> Result<PollReply, RequestError> {
        let arrived = self.peers.heartbeats().earliest_arrival();
        let owned = self.ownership.owned(set).await?;
        let compared = request.compared.take();

        let mut reply = owned.set.poll(request, arrived).await?;
        if let Some(report) = compared
            && !reply.reopen
        {
            reply.compare = owned.source_reported(report).await;
        }
        Ok(reply)
    }

    /// Lets the owner of a replica set answer a report.
    pub async fn poll(&self, set: &ReplicaSetId, request: PollRequest) -> Result<PollReply, RequestError> {
        if self.router.is_local(set) {
            return self.poll_here(set, request).await;
        }

        // The owner assumes that a report is fresh. It corrects for pauses of its own process, but cannot see those of this one.
        if self.peers.heartbeats().earliest_arrival().elapsed() > health::REPORTS_WITHIN {
            let message = "this node stood still, so the report may be outdated; send a new one";
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        let call = PeerRequest::Poll(set.clone(), request);
        self.router.call_owner(set, call, Bytes::new(), SHORT).await
    }

    /// Checks the source of a stream that an agent opens, and registers its replica set if it is new.
    async fn register(&self, set: &ReplicaSetId, request: &OpenRequest) -> Result<(), RequestError> {
        let state = self.ctx.control.state();
        let deployment = state.deployments.get(set.deployment());
        let deployment = deployment.ok_or_else(|| not_found("deployment", set.deployment()))?;
        if !deployment.active {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                format!("deployment {} is stopped", set.deployment()),
            ));
        }

        source_guard::check_source(
            set.set(),
            &request.members,
            request.source_id.as_deref(),
            &self.ctx.tuning.backing_sets,
        )?;
        sharding::check_belongs(&state, deployment, set)?;

        let known_version = state.replica_sets.get(set).map(|record| &record.source_version);
        // A source can be upgraded in place. For a replica set that is known, the command changes only the version.
        if known_version != Some(&request.server_version) {
            let node = placement::choose(&state, set, &self.peers.reports(), self.ctx.tuning.node_timeouts);
            let command = Command::RegisterReplicaSet {
                set: set.clone(),
                node: node.unwrap_or(self.ctx.node),
                source_version: request.server_version.clone(),
            };
            let submitted = submit(&self.ctx.control, command).await;
            // Without a leader, a known replica set is still backed up. The next stream reports its version again.
            if known_version.is_none() {
                submitted?;
                tracing::info!(%set, server = %request.server_version, "a replica set is protected from now on");
            }
        }
        Ok(())
    }
}

//! Answers the requests of other nodes, and those of this node to itself.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use headwater_actors::node::Node;
use headwater_host::Serve;
use headwater_peers::rpc::{Answer, KIND, KIND_JOIN, PeerRequest, parse};
use headwater_peers::shared_settings::SharedSettings;
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::Serialize;

use crate::{Api, unopened};

/// Serves the requests of other nodes: those of Raft, and each [`PeerRequest`].
pub(crate) struct Server {
    pub api: Arc<Api>,
    node: Node,
    own: Weak<Server>,
}

impl Serve for Server {
    fn serve(&self, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        if kind != KIND && kind != KIND_JOIN {
            return self.node.ctx.control.server().serve(kind, body);
        }

        let own = self.own.upgrade();
        async move {
            // A request to join must come as `KIND_JOIN`, and no other request may.
            let parsed =
                parse(body).filter(|(request, _)| matches!(request, PeerRequest::Join(..)) == (kind == KIND_JOIN));
            let answer = match (own, parsed) {
                (Some(own), Some((request, frame))) => own.answer(request, frame).await,
                (None, _) => Err(RequestError::new(
                    RequestErrorKind::Unavailable,
                    "this node is shutting down",
                )),
                (_, None) => Err(RequestError::new(
                    RequestErrorKind::Invalid,
                    "this request cannot be read",
                )),
            };
            answer.unwrap_or_else(|error| serde_json::to_vec(&Answer::<()>::Refused(error)).unwrap_or_default())
        }
        .boxed()
    }
}

impl Server {
    /// The server of a node, with its services.
    pub fn of(node: Node) -> Arc<Server> {
        Arc::new_cyclic(|own| Server {
            api: Arc::new(Api::new(node.clone(), own.clone())),
            node,
            own: own.clone(),
        })
    }

    /// Answers a request of another node or of this one, with an [`Answer`] as JSON.
    pub async fn answer(&self, request: PeerRequest, frame: Bytes) -> Result<Vec<u8>, RequestError> {
        let api = &self.api;
        let Node {
            ctx, ownership, agents, ..
        } = &self.node;

        match request {
            PeerRequest::Ping(from) => encode(self.node.peers.pong(from)),
            PeerRequest::Open(set, request) => encode(ownership.set(&set).await?.open_stream(request).await?),
            PeerRequest::SyncBegin(set) => encode(ownership.set(&set).await?.sync_begin(frame).await?),
            PeerRequest::SyncSlice(set) => {
                let owned = ownership.owned(&set).await?;
                encode(owned.set.sync_slice(frame).await.inspect(|_| owned.slice_stored())?)
            }
            PeerRequest::SyncEnd(set, end) => encode(ownership.set(&set).await?.sync_end(end).await?),
            PeerRequest::Oplog(set) => {
                let owned = ownership.owned(&set).await?;
                encode(owned.set.oplog_slice(frame).await.inspect(|_| owned.slice_stored())?)
            }
            PeerRequest::Documents(set) => {
                let owned = ownership.owned(&set).await?;
                encode(owned.documents_fetched(owned.set.documents(frame).await?).await?)
            }
            PeerRequest::Poll(set, request) => encode(api.ingest.poll_here(&set, request).await?),
            PeerRequest::Status(set) => {
                let state = ctx.control.state();
                let status = api.status.local_status(&set).await?;
                encode(api.status.with_last_snapshot(&state, status))
            }
            PeerRequest::GroomDecision(set) => encode(ownership.set(&set).await?.live_status.groom_decision()),
            PeerRequest::Standing(set) => encode(ownership.set(&set).await?.progress().await?),
            PeerRequest::CountHistory(set) => {
                let set = ownership.set(&set).await?;
                encode(set.live_status.history(set.record()?.1.incarnation))
            }
            PeerRequest::CatchUp(set, at_least, patience) => {
                encode(api.present.catch_up_here(&set, at_least, patience).await?)
            }
            PeerRequest::FindSession(set, id) => encode(ownership.set(&set).await?.find_session(id).await),
            // A node that is cut off from a new leader still takes the former one for it.
            PeerRequest::TrySource(_)
            | PeerRequest::TestChannels
            | PeerRequest::Orders(_)
            | PeerRequest::Faults
            | PeerRequest::Unopened
            | PeerRequest::UnableAgents
                if !ctx.control.is_leader() =>
            {
                let message = "this node is not the leader; try again";
                Err(RequestError::new(RequestErrorKind::Unavailable, message))
            }
            PeerRequest::TrySource(order) => encode(agents.try_source(order).await),
            PeerRequest::TestChannels => encode(api.alerts.test_channels_here().await),
            PeerRequest::Leaving(set, next) => {
                let current = ctx
                    .control
                    .state()
                    .filter_of(set.deployment())
                    .cloned()
                    .unwrap_or_default();
                let names = ownership.set(&set).await?.live_status.collections();
                encode(names.map(|names| current.leaving(&next, &names)))
            }
            PeerRequest::Settings => encode(SharedSettings::of(&ctx.tuning)),
            PeerRequest::CurrentMasterKey => encode(ctx.tuning.keyring.current_master().await.ok()),
            PeerRequest::Diagnose => encode(api.diagnosis.diagnose_here().await),
            PeerRequest::Report => encode(api.diagnosis.report_here().await),
            PeerRequest::Actors(only) => encode(self.node.tree.views(only.as_ref())),
            PeerRequest::Identify => encode((ctx.node, &ctx.tuning.address)),
            PeerRequest::Clock => encode(ctx.now_ms()),
            PeerRequest::Forward(set, request) => encode(api.cluster.router.forward(&set, *request, frame).await?),
            PeerRequest::Orders(request) => encode(api.ingest.orders_here(request).await),
            PeerRequest::Faults => encode(agents.known().deployment_problems(&ctx.control.state())),
            PeerRequest::Unopened => encode(unopened::views(agents.unopened(), ctx.now_ms())),
            PeerRequest::UnableAgents => encode(agents.known().unable(&ctx.control.state())),
            PeerRequest::Join(token, address) => encode(api.cluster.admit_node(token, address, &frame).await?),
            PeerRequest::Enter(id) => encode(api.cluster.grant_vote(id).await?),
            PeerRequest::Expel(id) => encode(api.cluster.remove_member(id).await?),
            PeerRequest::Removed => {
                tracing::error!(node = %ctx.node, "this node was removed from its cluster; stop it, and delete its directory");
                self.node.member.remove();
                encode(Accepted {})
            }
        }
    }
}

fn encode(answer: impl Serialize) -> Result<Vec<u8>, RequestError> {
    serde_json::to_vec(&Answer::Done(answer)).map_err(RequestError::internal)
}

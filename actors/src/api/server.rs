//! Answers the requests of other nodes, and those of this node to itself.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use headwater_host::Serve;
use headwater_protocol::agent::{Accepted, Refusal, RefusalKind};
use serde::Serialize;
use serde_json::Value;

use crate::api::backup::Backup;
use crate::node::Node;
use crate::node::rpc::{Answer, KIND, KIND_JOIN, PeerRequest, Pong, parse};
use crate::replica_set::health;

/// Serves the requests of other nodes: those of Raft and those of [`crate::node::rpc`].
pub struct Server {
    raft: Arc<dyn Serve>,
    node: Weak<Node>,
}

impl Server {
    /// Makes the server of this node.
    pub fn new(node: &Arc<Node>) -> Self {
        Server {
            raft: node.ctx.control.server(),
            node: Arc::downgrade(node),
        }
    }
}

impl Serve for Server {
    fn serve(&self, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        if kind != KIND && kind != KIND_JOIN {
            return self.raft.serve(kind, body);
        }
        let node = self.node.upgrade();
        async move {
            let parsed = parse(body).filter(|(ask, _)| matches!(ask, PeerRequest::Join(..)) == (kind == KIND_JOIN));
            let answer = match (node, parsed) {
                (Some(node), Some((question, frame))) => match (Backup { node }).answer(question, frame).await {
                    Ok(value) => Answer::Done(value),
                    Err(refusal) => Answer::Refused(refusal),
                },
                (None, _) => Answer::Refused(Refusal::new(RefusalKind::Unavailable, "this node is shutting down")),
                (_, None) => Answer::Refused(Refusal::new(RefusalKind::Invalid, "this request cannot be read")),
            };
            serde_json::to_vec(&answer).unwrap_or_default()
        }
        .boxed()
    }
}

impl Backup {
    /// Answers a request of another node or of this one.
    pub(crate) async fn answer(&self, question: PeerRequest, frame: Bytes) -> Result<Value, Refusal> {
        let node = &self.node;
        match question {
            PeerRequest::Ping(from) => {
                node.failure_detector
                    .request_received(from, node.ctx.tuning.node_timeouts.lost_ms);
                value(Pong {
                    leaving: node.leaving.load(Ordering::SeqCst),
                    program: Some(node.ctx.tuning.program),
                    directories: node.disks.of(node.id()),
                    refusing: node.failure_detector.refusing(),
                })
            }
            PeerRequest::Open(set, request) => value(node.set(&set).await?.open_stream(request).await?),
            PeerRequest::SyncBegin(set) => value(node.set(&set).await?.sync_begin(frame).await?),
            PeerRequest::SyncSlice(set) => value(node.set(&set).await?.sync_slice(frame).await?),
            PeerRequest::SyncEnd(set, end) => {
                let accepted = node.set(&set).await?.sync_end(end).await?;
                node.wake_supervisors(set.deployment());
                value(accepted)
            }
            PeerRequest::Oplog(set) => value(node.set(&set).await?.oplog_slice(frame).await?),
            PeerRequest::Documents(set) => value(node.set(&set).await?.documents(frame).await?),
            PeerRequest::Poll(set, request) => value(node.set(&set).await?.poll(request).await?),
            PeerRequest::Status(set) => value(self.local_status(&set).await?),
            PeerRequest::GroomDecision(set) => value(node.set(&set).await?.live_status.groom_decision()),
            PeerRequest::Standing(set) => value(node.set(&set).await?.standing().await?),
            PeerRequest::CatchUp(set, at_least, patience) => value(self.catch_up_here(&set, at_least, patience).await?),
            PeerRequest::TrySource(_) | PeerRequest::TestChannels if !node.ctx.control.is_leader() => {
                let message = "this node is not the leader; try again";
                Err(Refusal::new(RefusalKind::Unavailable, message))
            }
            PeerRequest::TrySource(order) => value(node.try_source(order).await),
            PeerRequest::TestChannels => value(self.test_channels_here().await),
            PeerRequest::Diagnose => value(self.diagnose_here().await),
            PeerRequest::Report => value(self.report_here().await),
            PeerRequest::Clock => value(self.now_ms()),
            PeerRequest::Orders(request) => {
                let agent = request.agent.clone();
                node.trials.record_results(&request.tried);
                node.record_clusters(&request).await;
                node.record_agent(request);
                node.grant().await;
                value(self.local_orders(&agent))
            }
            PeerRequest::Faults => value(node.deployment_faults()),
            PeerRequest::Unopened => {
                let views = node
                    .unopened()
                    .into_iter()
                    .map(|(name, found)| (name, health::views(found, self.now_ms())));
                value(views.collect::<Vec<_>>())
            }
            PeerRequest::Join(token, address) => value(self.admit_node(token, address, &frame).await?),
            PeerRequest::Enter(id) => value(self.grant_vote(id).await?),
            PeerRequest::Expel(id) => value(self.remove_member(id).await?),
            PeerRequest::Removed => {
                tracing::error!(node = %node.id(), "this node was removed from its cluster; stop it, and delete its folder");
                node.removed.store(true, Ordering::SeqCst);
                value(Accepted {})
            }
        }
    }
}

fn value(answer: impl Serialize) -> Result<Value, Refusal> {
    serde_json::to_value(answer).map_err(Refusal::internal)
}

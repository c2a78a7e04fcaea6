//! The calls of agents. Their messages are in `protocol::agent`.
//!
//! The owner of the replica set answers all of them but `orders`, so most rows name the request for the owner and the type
//! of its answer.

use bytes::Bytes;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::agent::{
    Accepted, OpenReply, OplogAck, OrdersReply, OrdersRequest, PollBatch, PollReplies, PollReply, PollRequest,
};
use serde::de::DeserializeOwned;

use crate::access::Authorized;
use crate::body::FrameBody;
use crate::endpoint::{Answer, Endpoint, Handler, With, upload};
use crate::permissions::Permission::Ingest;

/// Each row has the path, the permission, the name of the action in logs, the summary for the manual, and the handler.
#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        upload("/agent/v1/orders", Ingest, "orders", "Reports an agent as alive, and returns the deployments to stream.", orders),
        upload("/agent/v1/{deployment}/{set}/open", Ingest, "open", "Opens the stream of a replica set.", json::<_, OpenReply>(PeerRequest::Open)),
        upload("/agent/v1/{deployment}/{set}/sync/begin", Ingest, "sync begin", "Begins an initial sync.", frame::<Accepted>(PeerRequest::SyncBegin)),
        upload("/agent/v1/{deployment}/{set}/sync/slice", Ingest, "sync slice", "Stores documents of an initial sync.", frame::<Accepted>(PeerRequest::SyncSlice)),
        upload("/agent/v1/{deployment}/{set}/sync/end", Ingest, "sync end", "Ends the scan of an initial sync.", json::<_, Accepted>(PeerRequest::SyncEnd)),
        upload("/agent/v1/{deployment}/{set}/oplog", Ingest, "oplog", "Stores oplog entries.", frame::<OplogAck>(PeerRequest::Oplog)),
        upload("/agent/v1/{deployment}/{set}/documents", Ingest, "documents", "Stores documents that the service has asked for.", frame::<Accepted>(PeerRequest::Documents)),
        upload("/agent/v1/{deployment}/{set}/poll", Ingest, "poll", "Reports the progress of a stream, and asks what else the service needs.", poll),
        upload("/agent/v1/polls", Ingest, "polls", "Polls for several streams at once.", polls),
    ]
}

async fn orders(request: Authorized, mut orders: OrdersRequest) -> Answer<OrdersReply> {
    // The key decides which deployments an agent may serve, whatever its request claims.
    orders.scope.clone_from(&request.caller.scope);
    Ok(request.api.ingest.orders(orders).await?)
}

async fn poll(request: Authorized, report: PollRequest) -> Answer<PollReply> {
    Ok(request.api.ingest.poll(&replica_set(&request)?, report).await?)
}

async fn polls(request: Authorized, batch: PollBatch) -> Answer<PollReplies> {
    for (set, _) in &batch.polls {
        request.require(set.deployment())?;
    }
    Ok(request.api.ingest.polls(batch).await?)
}

/// Handles a call with JSON, which the owner of the replica set answers.
fn json<In, Out>(call: fn(ReplicaSetId, In) -> PeerRequest) -> impl Handler<With<In>, Out>
where
    In: DeserializeOwned + 'static,
    Out: DeserializeOwned + 'static,
{
    move |request: Authorized, input: In| ask_owner::<Out>(request, move |set| call(set, input), Bytes::new())
}

/// Handles a call with a frame, which the owner of the replica set answers.
fn frame<Out>(call: fn(ReplicaSetId) -> PeerRequest) -> impl Handler<With<FrameBody>, Out>
where
    Out: DeserializeOwned + 'static,
{
    move |request: Authorized, frame: FrameBody| async move {
        let answer = ask_owner::<Out>(request, call, frame.bytes.clone()).await;
        // Only now may another frame take its place in memory.
        drop(frame);
        answer
    }
}

fn replica_set(request: &Authorized) -> Answer<ReplicaSetId> {
    let deployment = DeploymentName::new(request.parameter("deployment"))?;
    Ok(ReplicaSetId::new(deployment, request.parameter("set"))?)
}

async fn ask_owner<Out: DeserializeOwned>(
    request: Authorized,
    call: impl FnOnce(ReplicaSetId) -> PeerRequest,
    frame: Bytes,
) -> Answer<Out> {
    let set = replica_set(&request)?;
    Ok(request.api.ingest.call_of_agent(&set, call(set.clone()), frame).await?)
}

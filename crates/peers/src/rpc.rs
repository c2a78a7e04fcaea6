//! The requests between nodes: calls of agents for the owner of a replica set, changes of the cluster for its leader, and pings.
//!
//! | bytes of a request | |
//! |---|---|
//! | 4, little-endian | length of the JSON |
//! | … | [`PeerRequest`] as JSON |
//! | the rest | a frame, for requests that have one |
//!
//! An answer is JSON. A node may send a request again, and it may arrive late or twice, so every request must be safe to repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use headwater_backup::replica_set::catch_up::Patience;
use headwater_cluster::alerts::Directory;
use headwater_cluster::needs::Abilities;
use headwater_cluster::{NodeId, Program};
use headwater_host::{Transport, TransportError};
use headwater_model::{DeploymentName, NamespaceFilter, ReplicaSetId, Ts};
use headwater_protocol::admin::ProblemView;
use headwater_protocol::agent::{OpenRequest, OrdersRequest, PollRequest, SourceTrial, SyncEnd};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The message kind of these requests; Raft uses the lower ones.
pub const KIND: u8 = 16;
/// The message kind of the request to join, which a node sends before it belongs to a cluster. Nothing else uses it.
pub const KIND_JOIN: u8 = headwater_protocol::internal::KIND_JOIN;

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the largest, a poll, is the most frequent too")]
pub enum PeerRequest {
    /// A ping by the node with this number; answered with [`Pong`].
    Ping(NodeId),
    /// To the owner: an agent opens a stream.
    Open(ReplicaSetId, OpenRequest),
    /// To the owner, with a frame.
    SyncBegin(ReplicaSetId),
    /// To the owner, with a frame.
    SyncSlice(ReplicaSetId),
    /// To the owner.
    SyncEnd(ReplicaSetId, SyncEnd),
    /// To the owner, with a frame.
    Oplog(ReplicaSetId),
    /// To the owner, with a frame.
    Documents(ReplicaSetId),
    /// To the owner.
    Poll(ReplicaSetId, PollRequest),
    /// To the owner: the status of the replica set.
    Status(ReplicaSetId),
    /// To the leader, with the frame of the inner request: pass that on to the owner, which the caller does not reach.
    Forward(ReplicaSetId, Box<PeerRequest>),
    /// To the leader: an agent asks for orders.
    Orders(OrdersRequest),
    /// To the leader, by Headwater 0.1.0: the faults that agents report.
    Faults,
    /// To the leader: why agents cannot open streams, as a list of [`AgentProblemView`] for each deployment.
    Unopened,
    /// To the leader: the agents that cannot stream a source.
    UnableAgents,
    /// To any node, from one that has no number yet: its token and its address. The frame is its [`Program`] as JSON,
    /// or empty if it runs Headwater 0.1.0. Answered with [`JoinReply`].
    Join(u64, String),
    /// To the leader: give this node a vote.
    Enter(NodeId),
    /// To the leader: take this node's vote away and remove it.
    Expel(NodeId),
    /// To the owner: the decision about its next groom.
    GroomDecision(ReplicaSetId),
    /// To the owner: how far the backup is, and whether it goes on. Answered with [`headwater_backup::replica_set::progress::BackupPosition`].
    Standing(ReplicaSetId),
    /// To the owner of a shard: its [`headwater_backup::loss::shards::History`], if its head is open.
    CountHistory(ReplicaSetId),
    /// To the owner: wait until the backup has every confirmed write, and this position. Answered with
    /// [`headwater_backup::replica_set::catch_up::CaughtUp`].
    CatchUp(ReplicaSetId, Ts, Patience),
    /// To the owner: let the agent look for this session at the source. Answered with
    /// [`headwater_backup::replica_set::sessions::SessionSearch`].
    FindSession(ReplicaSetId, String),
    /// To the owner: the collections that would leave the backup with this filter; `None` if it does not know their names.
    Leaving(ReplicaSetId, NamespaceFilter),
    /// To any node: its [`super::shared_settings::SharedSettings`].
    Settings,
    /// To any node: the name of its current master key, if it can get that key.
    CurrentMasterKey,
    /// To the leader: let an agent try a connection string.
    TrySource(SourceTrial),
    /// To the leader: send a test notification to every channel.
    TestChannels,
    /// To any node: test its machine and its links to the others.
    Diagnose,
    /// To any node: its part of a support bundle.
    Report,
    /// To any node: its actors, without those of other deployments.
    Actors(Option<DeploymentName>),
    /// To any node: its time, in milliseconds since 1970.
    Clock,
    /// To an address of `--join`: the number of its node, and the address that it advertises.
    Identify,
    /// To a node that was removed from the cluster, which does not learn it otherwise.
    Removed,
}

/// The answer to a ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pong {
    /// Whether the process is about to end.
    pub leaving: bool,
    /// The program that it runs; `None` from Headwater 0.1.0.
    #[serde(default)]
    pub program: Option<Program>,
    /// The directories that it writes to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<Directory>,
    /// Its auxiliary actors that keep failing, with the last error of each.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<String, String>,
    /// The nodes whose ports refuse its connections; Headwater 0.1.0 names none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusing: Vec<NodeId>,
    /// The time on its clock; `None` before Headwater 0.3.0.
    #[serde(default)]
    pub clock_ms: Option<i64>,
    /// Whether it has what the work of a daemon needs. This and the following fields are missing before Headwater 0.6.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub abilities: Abilities,
    /// Whether it exchanges pings with a majority of the voters.
    #[serde(default)]
    pub reaches_majority: bool,
    /// See [`headwater_cluster::succession::Candidate::able_peers`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub able_peers: BTreeSet<NodeId>,
    /// Milliseconds since it last checked all backups as the leader, and recorded their alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts_checked_ms: Option<u64>,
}

/// Why an agent cannot open a stream. A daemon before Headwater 0.6.0 reads and sends only the problem.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AgentProblemView {
    /// The member of a sharded cluster that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The problem.
    #[serde(flatten)]
    pub problem: ProblemView,
}

/// The answer to a node that joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinReply {
    /// The id of the cluster.
    pub cluster: String,
    /// The number of the new node.
    pub node: NodeId,
    /// The addresses of all nodes.
    pub nodes: BTreeMap<NodeId, String>,
}

/// The answer to any request.
#[derive(Serialize, Deserialize)]
pub enum Answer<T> {
    /// It was carried out.
    Done(T),
    /// It was rejected.
    Refused(RequestError),
}

/// Sends a request to `peer` and waits at most `patience` for the answer.
pub async fn ask<T: DeserializeOwned>(
    transport: &dyn Transport,
    peer: NodeId,
    request: &PeerRequest,
    frame: &[u8],
    patience: Duration,
) -> Result<T, RequestError> {
    let kind = if matches!(request, PeerRequest::Join(..)) {
        KIND_JOIN
    } else {
        KIND
    };

    let answer = tokio::time::timeout(patience, transport.call(peer.0, kind, encode(request, frame)?)).await;
    let answer = answer
        .map_err(|_| unavailable(format!("node {peer} does not answer in time")))?
        .map_err(|error| unavailable(error.to_string()))?;
    decode(peer, &answer)
}

/// What a ping has shown.
pub enum Pinged {
    /// The node answered.
    Answered(Pong),
    /// The node's port refused the connection.
    Refused,
}

/// Pings `peer`; `None` if that shows nothing within `patience`.
pub async fn ping(transport: &dyn Transport, own: NodeId, peer: NodeId, patience: Duration) -> Option<Pinged> {
    let call = transport.call(peer.0, KIND, encode(&PeerRequest::Ping(own), &[]).ok()?);
    match tokio::time::timeout(patience, call).await.ok()? {
        Ok(answer) => decode(peer, &answer).ok().map(Pinged::Answered),
        Err(TransportError::Refused(_)) => Some(Pinged::Refused),
        Err(_) => None,
    }
}

fn unavailable(reason: String) -> RequestError {
    RequestError::new(RequestErrorKind::Unavailable, reason)
}

fn encode(request: &PeerRequest, frame: &[u8]) -> Result<Vec<u8>, RequestError> {
    let json = serde_json::to_vec(request).map_err(RequestError::internal)?;
    Ok([&(json.len() as u32).to_le_bytes()[..], &json[..], frame].concat())
}

/// Reads an [`Answer`].
pub fn decode<T: DeserializeOwned>(peer: NodeId, answer: &[u8]) -> Result<T, RequestError> {
    match serde_json::from_slice(answer) {
        Ok(Answer::Done(done)) => Ok(done),
        Ok(Answer::Refused(error)) => Err(error),
        Err(error) => Err(unavailable(format!(
            "the answer of node {peer} cannot be read: {error}"
        ))),
    }
}

/// Asks a node of a cluster for a number. `token` identifies the node that joins; it is chosen once.
pub async fn join(
    transport: &dyn Transport,
    peer: NodeId,
    token: u64,
    address: &str,
    program: Program,
) -> Result<JoinReply, RequestError> {
    let program = serde_json::to_vec(&program).unwrap_or_default();
    let request = PeerRequest::Join(token, address.to_owned());
    ask(transport, peer, &request, &program, Duration::from_secs(15)).await
}

/// Splits a request from its frame; `None` if it cannot be read.
pub fn parse(body: Vec<u8>) -> Option<(PeerRequest, Bytes)> {
    let body = Bytes::from(body);
    let (length, rest) = body.split_first_chunk::<4>()?;
    let json = rest.get(..u32::from_le_bytes(*length) as usize)?;
    let request = serde_json::from_slice(json).ok()?;
    Some((request, body.slice(4 + json.len()..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_from_the_network_may_be_anything() {
        for body in [
            vec![],
            vec![1, 0, 0],
            vec![255; 4],
            vec![255, 255, 255, 255, b'"'],
            b"\x02\0\0\0{}".to_vec(),
        ] {
            assert!(parse(body.clone()).is_none(), "{body:?}");
        }
        let (question, frame) = parse(b"\x08\0\0\0\"Faults\"frame".to_vec()).unwrap();
        assert!(matches!(question, PeerRequest::Faults));
        assert_eq!(&frame[..], b"frame");
    }
}

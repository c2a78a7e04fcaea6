//! Raft's calls to its peers, over the host's [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::{Transport, TransportError};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{BasicNode, OptionalSend};

use super::activity::FLUSH_PATIENCE;
use super::keep_alive::KeepAlive;
use super::records::VoteRecord;
use super::wire::{self, Answer, AppendAnswer, AppendCall, ImageCall, Kind, VoteAnswer, VoteCall};
use super::{Snapshot, TypeConfig, Vote};
use crate::codec::{CodecError, Stored};

/// How long to wait before an unreachable peer is called again.
const BACKOFF: Duration = Duration::from_millis(250);

/// Makes a [`Link`] to every member.
pub(crate) struct Network {
    pub transport: Arc<dyn Transport>,
    pub keep_alive: Arc<KeepAlive>,
}

/// The way by which Raft calls a peer. Each call gives the peer time to flush it: openraft allows an append one
/// heartbeat and a vote one election timeout, but leaves it to us to end a call.
pub(crate) struct Link {
    peer: Peer,
    keep_alive: Arc<KeepAlive>,
}

/// Another member, which this one calls.
pub(crate) struct Peer {
    transport: Arc<dyn Transport>,
    id: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("peer {0} did not answer in time")]
    Late(u64),
    #[error("peer {peer} rejected the request: {reason}")]
    Refused { peer: u64, reason: String },
    #[error("the answer of peer {0} does not fit the request")]
    Unfitting(u64),
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, id: u64, _: &BasicNode) -> Link {
        Link {
            peer: Peer::new(self.transport.clone(), id),
            keep_alive: self.keep_alive.clone(),
        }
    }
}

impl Peer {
    pub(crate) fn new(transport: Arc<dyn Transport>, id: u64) -> Self {
        Peer { transport, id }
    }

    /// Makes one call and returns its answer.
    pub(crate) async fn call<A: Stored>(
        &self,
        kind: Kind,
        call: &impl Stored,
        patience: Duration,
    ) -> Result<A, CallError> {
        let answer = self.transport.call(self.id, kind as u8, wire::pack(kind, call)?);
        let answer = tokio::time::timeout(patience, answer)
            .await
            .map_err(|_| CallError::Late(self.id))??;
        let answer: Answer<A> = wire::unpack(kind, &answer)?;
        answer.map_err(|reason| CallError::Refused { peer: self.id, reason })
    }
}

impl From<CallError> for RPCError<TypeConfig> {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Transport(_) => RPCError::Unreachable(Unreachable::new(&error)),
            _ => RPCError::Network(NetworkError::new(&error)),
        }
    }
}

impl From<CallError> for StreamingError<TypeConfig> {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Transport(_) => StreamingError::Unreachable(Unreachable::new(&error)),
            _ => StreamingError::Network(NetworkError::new(&error)),
        }
    }
}

impl Link {
    async fn call<A: Stored>(&self, kind: Kind, call: &impl Stored, option: RPCOption) -> Result<A, CallError> {
        self.peer.call(kind, call, option.hard_ttl() + FLUSH_PATIENCE).await
    }
}

/// `pre_vote` and `transfer_leader` keep their defaults, which send nothing.
impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        call: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.keep_alive.is_silent(call.vote) {
            return Err(RPCError::Unreachable(Unreachable::new(&CallError::Late(self.peer.id))));
        }

        let append = AppendCall::from(&call);
        let answer: AppendAnswer = tokio::select! {
            biased;
            answer = self.call(Kind::Append, &append, option) => answer?,
            () = self.keep_alive.until_lost(self.peer.id, call.vote) => return Err(CallError::Late(self.peer.id).into()),
        };
        Ok(answer.result_of(&call).ok_or(CallError::Unfitting(self.peer.id))?)
    }

    async fn vote(
        &mut self,
        call: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer: VoteAnswer = self.call(Kind::Vote, &VoteCall::from(&call), option).await?;
        Ok(answer.into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let meta = (&snapshot.meta).into();
        let call = ImageCall {
            vote: (&vote).into(),
            meta,
            data: snapshot.snapshot,
        };
        let answer: VoteRecord = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = self.call(Kind::Image, &call, option) => answer?,
            () = self.keep_alive.while_leading(self.peer.id, vote) => return Err(CallError::Late(self.peer.id).into()),
        };
        Ok(SnapshotResponse::new(answer.into()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

//! Messages between nodes: our own types for Raft's calls, framed like stored records.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};

use super::records::{EntryRecord, LogIdRecord, MetaRecord, VoteRecord};
use super::{Entry, LogId, TypeConfig, Vote, no_vote};
use crate::codec::format_1::raft_shapes as shapes;
use crate::codec::{self, CodecError, Shape, Stored};
use crate::records::response::Response;

/// The number of a call in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Append = 1,
    Vote = 2,
    Image = 3,
    Submit = 4,
    Elect = 5,
}

impl Kind {
    pub(crate) fn from_number(number: u8) -> Option<Kind> {
        [Kind::Append, Kind::Vote, Kind::Image, Kind::Submit, Kind::Elect]
            .into_iter()
            .find(|kind| *kind as u8 == number)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendCall {
    pub vote: VoteRecord,
    pub previous: Option<LogIdRecord>,
    pub entries: Vec<EntryRecord>,
    pub committed: Option<LogIdRecord>,
}

impl AppendCall {
    /// An append that says only that the leader of `vote` lives.
    pub(crate) fn keep_alive(vote: &Vote) -> Self {
        AppendCall {
            vote: vote.into(),
            previous: None,
            entries: Vec::new(),
            committed: None,
        }
    }

    pub(crate) fn is_keep_alive(&self) -> bool {
        self.previous.is_none() && self.entries.is_empty() && self.committed.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    Partial(Option<LogIdRecord>),
    Conflict,
    HigherVote(VoteRecord),
}

impl AppendAnswer {
    /// The answer to a keep-alive from a follower that waits for its disk. To openraft it says that nothing was appended.
    pub(crate) const WAITS_FOR_DISK: AppendAnswer = AppendAnswer::Partial(None);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    pub vote: VoteRecord,
    pub last: Option<LogIdRecord>,
}

impl VoteCall {
    /// Asks for a vote in term 0, which changes nothing and which every release knows.
    pub(crate) fn probe() -> Self {
        VoteCall {
            vote: (&no_vote()).into(),
            last: None,
        }
    }
}

/// The reason with which a voter refuses a probe while it flushes a vote, or awaits its successor.
pub(crate) const KNOWS_OF_ELECTION: &str = "an election is under way";
/// The same while its leader calls it. The number of that leader follows.
pub(crate) const HEARS_LEADER: &str = "it hears leader ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteAnswer {
    pub vote: VoteRecord,
    pub granted: bool,
    pub last: Option<LogIdRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageCall {
    pub vote: VoteRecord,
    pub meta: MetaRecord,
    pub data: Vec<u8>,
}

/// The result of a command that was forwarded to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SubmitAnswer {
    /// The answer, and the index of the log entry that has the command.
    Done(Response, u64),
    /// Nothing was done.
    NotLeader(Option<u64>),
    /// It may have been carried out or not.
    Unknown,
}

/// An answer, or the reason why the peer's Raft gives none.
pub(crate) type Answer<T> = Result<T, String>;

pub(crate) fn pack<T: Stored>(kind: Kind, message: &T) -> Result<Vec<u8>, CodecError> {
    Ok(codec::frame(&[kind as u8], &codec::encode(message)?))
}

pub(crate) fn unpack<T: Stored>(kind: Kind, bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(codec::unframe(T::WHAT, &[kind as u8], bytes)?)
}

const WHAT: &str = "message of a peer";

/// Encoded as the answer, or the reason why there is none.
impl<T: Stored> Stored for Answer<T> {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &Shape::Enum(&[("Ok", T::SHAPE), ("Err", &Shape::Str)]);
}

impl Stored for AppendCall {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::APPEND_CALL;
}

impl Stored for AppendAnswer {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::APPEND_ANSWER;
}

impl Stored for VoteCall {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::VOTE_CALL;
}

impl Stored for VoteAnswer {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::VOTE_ANSWER;
}

impl Stored for ImageCall {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::IMAGE_CALL;
}

impl Stored for SubmitAnswer {
    const WHAT: &'static str = WHAT;
    const SHAPE: &'static Shape = &shapes::SUBMIT_ANSWER;
}

impl From<&AppendEntriesRequest<TypeConfig>> for AppendCall {
    fn from(call: &AppendEntriesRequest<TypeConfig>) -> Self {
        AppendCall {
            vote: (&call.vote).into(),
            previous: call.prev_log_id.map(LogIdRecord::from),
            entries: call.entries.iter().map(EntryRecord::from).collect(),
            committed: call.leader_commit.map(LogIdRecord::from),
        }
    }
}

impl From<AppendCall> for AppendEntriesRequest<TypeConfig> {
    fn from(call: AppendCall) -> Self {
        AppendEntriesRequest {
            vote: call.vote.into(),
            prev_log_id: call.previous.map(LogId::from),
            entries: call.entries.into_iter().map(Entry::from).collect(),
            leader_commit: call.committed.map(LogId::from),
        }
    }
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            // A follower accepts all entries of a call, or none.
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote((&vote).into()),
        }
    }
}

impl AppendAnswer {
    /// What this answer says about `call`, or `None` if it cannot be an answer to that.
    pub(crate) fn result_of(self, call: &AppendEntriesRequest<TypeConfig>) -> Option<AppendResult<TypeConfig>> {
        match self {
            AppendAnswer::Success => Some(Ok(call.last_log_id())),
            AppendAnswer::Partial(id) => {
                let id = id.map(LogId::from);
                (call.prev_log_id..=call.last_log_id()).contains(&id).then_some(Ok(id))
            }
            AppendAnswer::Conflict => call
                .prev_log_id
                .map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            AppendAnswer::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote.into()))),
        }
    }
}

impl From<&VoteRequest<TypeConfig>> for VoteCall {
    fn from(call: &VoteRequest<TypeConfig>) -> Self {
        VoteCall {
            vote: (&call.vote).into(),
            last: call.last_log_id.map(LogIdRecord::from),
        }
    }
}

impl From<VoteCall> for VoteRequest<TypeConfig> {
    fn from(call: VoteCall) -> Self {
        VoteRequest::new(call.vote.into(), call.last.map(LogId::from))
    }
}

impl From<VoteResponse<TypeConfig>> for VoteAnswer {
    fn from(answer: VoteResponse<TypeConfig>) -> Self {
        let last = answer.last_log_id.map(LogIdRecord::from);
        VoteAnswer {
            vote: (&answer.vote).into(),
            granted: answer.vote_granted,
            last,
        }
    }
}

impl From<VoteAnswer> for VoteResponse<TypeConfig> {
    fn from(answer: VoteAnswer) -> Self {
        let last_log_id = answer.last.map(LogId::from);
        VoteResponse {
            vote: answer.vote.into(),
            vote_granted: answer.granted,
            last_log_id,
        }
    }
}

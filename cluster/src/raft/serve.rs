//! Answers calls of peers, by passing them to our Raft. Probes and keep-alives are answered here while Raft waits for the disk.

use std::future::ready;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use headwater_host::{Host, Serve};
use headwater_model::limits;
use tokio::sync::{mpsc, oneshot};

use super::activity::Activity;
use super::elections::Elections;
use super::error::ControlError;
use super::mail::{ProposerMessage, Written};
use super::records::VoteRecord;
use super::runtime;
use super::wire::{self, Answer, AppendAnswer, AppendCall, ImageCall, Kind, SubmitAnswer, VoteAnswer, VoteCall};
use super::{Raft, Snapshot, Vote};
use crate::codec::{self, CodecError};
use crate::command::Command;
use crate::state::State;

/// Answers peers. An unreadable call gets an empty answer, which no peer accepts.
#[derive(Clone)]
pub(crate) struct Server {
    pub raft: Raft,
    pub host: Host,
    pub activity: Arc<Activity>,
    pub elections: Arc<Elections>,
    pub mailbox: mpsc::WeakSender<ProposerMessage>,
}

impl Server {
    async fn answer(&self, kind: u8, body: &[u8]) -> Result<Vec<u8>, CodecError> {
        match Kind::from_number(kind) {
            Some(Kind::Append) => wire::pack(Kind::Append, &self.append(wire::unpack(Kind::Append, body)?).await),
            Some(Kind::Vote) => wire::pack(Kind::Vote, &self.vote(wire::unpack(Kind::Vote, body)?).await),
            Some(Kind::Image) => wire::pack(Kind::Image, &self.image(wire::unpack(Kind::Image, body)?).await),
            Some(Kind::Submit) => wire::pack(Kind::Submit, &self.submit(wire::unpack(Kind::Submit, body)?).await),
            Some(Kind::Elect) => {
                let () = wire::unpack(Kind::Elect, body)?;
                let stood = self.elections.stand_against(self.activity.vote()).await;
                let elected: Answer<()> = stood.map_err(|error| error.to_string());
                wire::pack(Kind::Elect, &elected)
            }
            None => {
                let reason = format!("there is no call of kind {kind}");
                Err(CodecError::Decode {
                    what: "message of a peer",
                    reason,
                })
            }
        }
    }

    async fn append(&self, call: AppendCall) -> Answer<AppendAnswer> {
        let leader = Vote::from(call.vote);
        self.elections.hear(leader);

        let is_keep_alive = call.is_keep_alive() && leader >= self.activity.vote();
        if is_keep_alive {
            self.activity.note_slow_disk();
        }

        // Raft gets the call in either case, since it renews the leader's lease.
        tokio::select! {
            biased;
            answer = self.raft.append_entries(call.into()) => {
                answer.map(AppendAnswer::from).map_err(|error| error.to_string())
            }
            () = ready(()), if is_keep_alive && self.activity.waits_for_disk() => Ok(AppendAnswer::WAITS_FOR_DISK),
        }
    }

    async fn vote(&self, call: VoteCall) -> Answer<VoteAnswer> {
        if call == VoteCall::probe()
            && let Some(objection) = self.elections.objection()
        {
            return Err(objection);
        }

        self.raft
            .vote(call.into())
            .await
            .map(VoteAnswer::from)
            .map_err(|error| error.to_string())
    }

    async fn submit(&self, command: Command) -> Answer<SubmitAnswer> {
        Ok(match submit(self.mailbox.upgrade().as_ref(), command).await {
            Ok((response, index)) => SubmitAnswer::Done(response, index),
            Err(ControlError::NotLeader { leader }) => SubmitAnswer::NotLeader(leader.map(|id| id.0)),
            Err(ControlError::Unknown) => SubmitAnswer::Unknown,
            Err(other) => return Err(other.to_string()),
        })
    }

    async fn image(&self, call: ImageCall) -> Answer<VoteRecord> {
        self.elections.hear(call.vote.into());

        // The state is decoded here first: within Raft, an unreadable image would end this process.
        codec::decode::<State>(&call.data).map_err(|error| error.to_string())?;

        let snapshot = Snapshot {
            meta: call.meta.into(),
            snapshot: call.data,
        };
        let answer = self.raft.install_full_snapshot(call.vote.into(), snapshot).await;
        answer
            .map(|answer| (&answer.vote).into())
            .map_err(|error| error.to_string())
    }
}

/// Puts a command into the mailbox and waits for its answer.
pub(crate) async fn submit(
    mailbox: Option<&mpsc::Sender<ProposerMessage>>,
    command: Command,
) -> Result<Written, ControlError> {
    let max = limits::COMMAND_MAX_BYTES;
    let bytes = codec::encode(&command).map_or(usize::MAX, |encoded| encoded.len());
    if bytes > max {
        return Err(ControlError::TooLarge { bytes, max });
    }

    let mailbox = mailbox.ok_or(ControlError::Stopped)?;
    let (answer, answered) = oneshot::channel();
    let mail = ProposerMessage::Submit {
        bytes: bytes.max(codec::newest_size(&command)),
        command,
        answer,
    };
    mailbox.send(mail).await.map_err(|_| ControlError::Stopped)?;
    answered.await.unwrap_or(Err(ControlError::Unknown))
}

impl Serve for Server {
    fn serve(&self, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        let server = self.clone();
        let answer = async move {
            server.answer(kind, &body).await.unwrap_or_else(|error| {
                tracing::warn!(%error, kind, "a message of a peer cannot be read");
                Vec::new()
            })
        };
        runtime::within(&self.host, answer).boxed()
    }
}

//! Messages to the task that submits commands to Raft.

use tokio::sync::oneshot;

use super::error::ControlError;
use crate::command::Command;
use crate::records::response::Response;

/// A message to that task.
#[expect(
    clippy::large_enum_variant,
    reason = "a mailbox holds few, and nearly all are the large one"
)]
pub(crate) enum ProposerMessage {
    Submit {
        command: Command,
        bytes: usize,
        /// The format of the encoded command. A log entry has one format for all its commands, so only commands of the same
        /// format share one: in a later format, a command would be larger than its `bytes`.
        format: u8,
        answer: ReplySender,
    },
    Shutdown {
        done: oneshot::Sender<()>,
    },
}

/// The answer to a command, and the index of the log entry that has it.
pub(crate) type Written = (Response, u64);

pub(crate) type ReplySender = oneshot::Sender<Result<Written, ControlError>>;

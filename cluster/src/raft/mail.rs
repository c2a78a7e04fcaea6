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
        /// The most bytes that the command takes in a log entry, whose format also depends on the other commands.
        bytes: usize,
        answer: ReplySender,
    },
    Shutdown {
        done: oneshot::Sender<()>,
    },
}

/// The answer to a command, and the index of the log entry that has it.
pub(crate) type Written = (Response, u64);

pub(crate) type ReplySender = oneshot::Sender<Result<Written, ControlError>>;

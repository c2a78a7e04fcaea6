//! What the cluster answers to a command.

use headwater_model::{Epoch, Incarnation};
use serde::{Deserialize, Serialize};

use super::nodes::NodeId;

/// Why a command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RefusalKind")]
pub enum RejectionKind {
    /// There is no such deployment, replica set, snapshot or restore.
    NotFound,
    /// Something that exists contradicts it, such as another object with the same name.
    Conflict,
    /// The sender's epoch or incarnation has ended; it must stop what it is doing.
    Stale,
    /// The present state does not allow this step.
    OutOfOrder,
    /// Not possible yet; the message says when.
    NotReady,
    /// Too large, too many, or malformed.
    Limit,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Applied, or already in effect.
    Done,
    /// Applied, or already in effect; with the present assignment of the replica set.
    Assigned {
        /// The owner.
        node: NodeId,
        /// Its epoch.
        epoch: Epoch,
        /// The present incarnation.
        incarnation: Incarnation,
    },
    /// The restore was created.
    RestoreCreated {
        /// Its number.
        id: u64,
    },
    /// The command changed nothing.
    Refused {
        /// The reason, for programs.
        kind: RejectionKind,
        /// The reason, for people, with what to do.
        message: String,
    },
    /// The node was added.
    NodeAdded {
        /// Its number.
        id: NodeId,
    },
    /// The process of a node may begin its work.
    Started {
        /// Epochs above this one belong to this process, all others to former processes of the node.
        floor: Epoch,
    },
    /// The check was requested.
    CheckAsked {
        /// Its number among those of its replica set.
        number: u64,
    },
}

impl Response {
    /// Whether the command did not take effect.
    pub fn is_refused(&self) -> bool {
        matches!(self, Response::Refused { .. })
    }

    /// The rejection's kind, if it is one.
    pub fn rejection(&self) -> Option<RejectionKind> {
        match self {
            Response::Refused { kind, .. } => Some(*kind),
            _ => None,
        }
    }

    pub(crate) fn refused(kind: RejectionKind, message: impl Into<String>) -> Response {
        Response::Refused {
            kind,
            message: message.into(),
        }
    }
}

/// `Err` is a rejection. Both have the same type because a rejection is an answer like any other.
pub(crate) type Answer = Result<Response, Response>;

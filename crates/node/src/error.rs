//! What an error means for a child: whether it is retried. What it means for an agent or a user is a [`Refusal`].

use headwater_head::{HeadError, HeadFault};
use headwater_host::TaskEnded;
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_store::objects::StoreError;

use crate::work::Fault;

impl From<StoreError> for Fault {
    fn from(e: StoreError) -> Self {
        let text = e.to_string();
        match e {
            StoreError::Fenced { .. } => Fault::Fenced(text),
            StoreError::Damaged { .. } => Fault::Blocked(text),
            _ => Fault::Retry(text),
        }
    }
}

/// Errors of the store may pass, damage needs the user.
impl From<HeadError> for Fault {
    fn from(e: HeadError) -> Self {
        match e {
            HeadError::Store(e) => e.into(),
            HeadError::Broken => Fault::Retry(e.to_string()),
            other => Fault::Blocked(other.to_string()),
        }
    }
}

/// An oplog entry is never skipped: the head waits for the user, or for a newer program that knows the entry.
impl From<HeadFault> for Fault {
    fn from(e: HeadFault) -> Self {
        match e {
            HeadFault::Broken => Fault::Retry(e.to_string()),
            other => Fault::Blocked(other.to_string()),
        }
    }
}

impl From<TaskEnded> for Fault {
    fn from(e: TaskEnded) -> Self {
        Fault::Retry(e.to_string())
    }
}

/// A command that is refused because of a stale epoch or incarnation ends the child: its replica set has a new owner or
/// begins again.
impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        match refusal.kind {
            RefusalKind::Stale => Fault::Fenced(refusal.message),
            _ => Fault::Retry(refusal.message),
        }
    }
}

/// The error for a thing that does not exist.
pub fn not_found(what: &str, which: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalKind::NotFound, format!("there is no {what} {which}"))
}

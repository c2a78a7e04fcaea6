//! What an error means for an actor: whether it is retried. What it means for an agent or a user is a [`RequestError`].

use headwater_head::{ApplyError, HeadError};
use headwater_host::TaskEnded;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::objects::StoreError;

use crate::work::WorkError;

impl From<StoreError> for WorkError {
    fn from(error: StoreError) -> Self {
        let text = error.to_string();
        match error {
            StoreError::Fenced { .. } => WorkError::Fenced(text),
            StoreError::Damaged { .. } => WorkError::Blocked(text),
            _ => WorkError::Retry(text),
        }
    }
}

/// An error of the store may be transient, while damage needs the user.
impl From<HeadError> for WorkError {
    fn from(error: HeadError) -> Self {
        match error {
            HeadError::Store(error) => error.into(),
            HeadError::Broken => WorkError::Retry(error.to_string()),
            other => WorkError::Blocked(other.to_string()),
        }
    }
}

/// An oplog entry is never skipped: the head waits for the user, or for a newer program that knows the entry.
impl From<ApplyError> for WorkError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Broken => WorkError::Retry(error.to_string()),
            other => WorkError::Blocked(other.to_string()),
        }
    }
}

impl From<TaskEnded> for WorkError {
    fn from(error: TaskEnded) -> Self {
        WorkError::Retry(error.to_string())
    }
}

/// A command that is rejected because of a stale epoch or incarnation ends the actor: its replica set has a new owner or
/// begins again.
impl From<RequestError> for WorkError {
    fn from(error: RequestError) -> Self {
        match error.kind {
            RequestErrorKind::Stale => WorkError::Fenced(error.message),
            _ => WorkError::Retry(error.message),
        }
    }
}

/// The error for a thing that does not exist.
pub fn not_found(what: &str, which: impl std::fmt::Display) -> RequestError {
    RequestError::new(RequestErrorKind::NotFound, format!("there is no {what} {which}"))
}

//! What an error means for a child: whether it is retried. What it means for an agent or a user is a [`RequestError`].

use headwater_head::{ApplyError, HeadError};
use headwater_host::TaskEnded;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::objects::StoreError;

use crate::work::WorkError;

impl From<StoreError> for WorkError {
    fn from(e: StoreError) -> Self {
        let text = e.to_string();
        match e {
            StoreError::Fenced { .. } => WorkError::Fenced(text),
            StoreError::Damaged { .. } => WorkError::Blocked(text),
            _ => WorkError::Retry(text),
        }
    }
}

/// Errors of the store may pass, damage needs the user.
impl From<HeadError> for WorkError {
    fn from(e: HeadError) -> Self {
        match e {
            HeadError::Store(e) => e.into(),
            HeadError::Broken => WorkError::Retry(e.to_string()),
            other => WorkError::Blocked(other.to_string()),
        }
    }
}

/// An oplog entry is never skipped: the head waits for the user, or for a newer program that knows the entry.
impl From<ApplyError> for WorkError {
    fn from(e: ApplyError) -> Self {
        match e {
            ApplyError::Broken => WorkError::Retry(e.to_string()),
            other => WorkError::Blocked(other.to_string()),
        }
    }
}

impl From<TaskEnded> for WorkError {
    fn from(e: TaskEnded) -> Self {
        WorkError::Retry(e.to_string())
    }
}

/// A command that is refused because of a stale epoch or incarnation ends the child: its replica set has a new owner or
/// begins again.
impl From<RequestError> for WorkError {
    fn from(refusal: RequestError) -> Self {
        match refusal.kind {
            RequestErrorKind::Stale => WorkError::Fenced(refusal.message),
            _ => WorkError::Retry(refusal.message),
        }
    }
}

/// The error for a thing that does not exist.
pub fn not_found(what: &str, which: impl std::fmt::Display) -> RequestError {
    RequestError::new(RequestErrorKind::NotFound, format!("there is no {what} {which}"))
}

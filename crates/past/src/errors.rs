//! The errors that all kinds of requests share.

use headwater_head::HeadError;
use headwater_model::{Namespace, limits, readable};
use headwater_protocol::error::{RequestError, RequestErrorKind};

/// Parses the name of one collection.
pub fn namespace(text: &str) -> Result<Namespace, RequestError> {
    Namespace::parse(text)
        .ok_or_else(|| RequestError::invalid(format!("{text:?} is not a collection name; write db.collection")))
}

pub(crate) fn unreadable(error: HeadError) -> RequestError {
    match error {
        HeadError::Store(error) => error.into(),
        lost @ (HeadError::Lost { .. } | HeadError::Partial(_)) => {
            RequestError::new(RequestErrorKind::NotRestorable, lost.to_string())
        }
        other => RequestError::internal(other),
    }
}

/// Rejects a request that holds too much in memory.
pub(crate) fn check_memory(bytes: usize, what: &str, advice: &str) -> Result<(), RequestError> {
    if bytes <= limits::PAST_MEMORY_MAX_BYTES {
        return Ok(());
    }
    let limit = readable::bytes(limits::PAST_MEMORY_MAX_BYTES as u64);
    Err(RequestError::invalid(format!(
        "{what} need more than {limit} of memory; {advice}"
    )))
}

//! What agents and users get when the store fails: a [`RequestError`].

use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::objects::StoreError;
use crate::slice_error::SliceError;

impl From<StoreError> for RequestError {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::NotFound(_) => RequestErrorKind::NotFound,
            StoreError::Full(_) => RequestErrorKind::StoreFull,
            StoreError::Damaged { .. } => RequestErrorKind::Internal,
            _ => RequestErrorKind::Unavailable,
        };
        RequestError::new(kind, error.to_string())
    }
}

impl From<SliceError> for RequestError {
    fn from(error: SliceError) -> Self {
        let message = error.to_string();
        match error {
            SliceError::Store(error) => error.into(),
            SliceError::Gap { tail } => RequestError {
                tail: Some(tail),
                ..RequestError::new(RequestErrorKind::Gap, message)
            },
            SliceError::OutOfOrder { .. } => {
                RequestError::new(RequestErrorKind::Conflict, format!("{message}: open the stream again"))
            }
            SliceError::Stale { .. } => RequestError::new(RequestErrorKind::Stale, message),
            SliceError::Invalid { .. } => RequestError::new(RequestErrorKind::Invalid, message),
        }
    }
}

//! What agents and users get when the store fails: a [`Refusal`].

use headwater_protocol::agent::{Refusal, RefusalKind};

use crate::objects::StoreError;
use crate::slice_error::SliceError;

impl From<StoreError> for Refusal {
    fn from(e: StoreError) -> Self {
        let kind = match &e {
            StoreError::NotFound(_) => RefusalKind::NotFound,
            StoreError::Full(_) => RefusalKind::StoreFull,
            StoreError::Damaged { .. } => RefusalKind::Internal,
            _ => RefusalKind::Unavailable,
        };
        Refusal::new(kind, e.to_string())
    }
}

impl From<SliceError> for Refusal {
    fn from(e: SliceError) -> Self {
        let message = e.to_string();
        match e {
            SliceError::Store(e) => e.into(),
            SliceError::Gap { tail } => Refusal {
                tail: Some(tail),
                ..Refusal::new(RefusalKind::Gap, message)
            },
            SliceError::OutOfOrder { .. } => {
                Refusal::new(RefusalKind::Conflict, format!("{message}: open the stream again"))
            }
            SliceError::Stale { .. } => Refusal::new(RefusalKind::Stale, message),
            SliceError::Invalid { .. } => Refusal::new(RefusalKind::Invalid, message),
        }
    }
}

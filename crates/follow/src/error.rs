//! Why a follower has stopped, by what its caller does next.

use headwater_backup::loss::Loss;
use headwater_point_in_time::source::SourceError;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::{ErrorClass, LoadError};
use headwater_store::objects::StoreError;

/// Why a step or a promotion has failed. After any error but `NotYet` and `Loss`, only a new follower can go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    /// The point in time cannot be restored at present. Nothing was written.
    #[error("{0}")]
    NotYet(String),
    /// The step would repeat a loss that nobody has accepted. Nothing was written.
    #[error("{}", .0.reason)]
    Loss(Loss),
    /// The target or the store does not answer.
    #[error("{0}")]
    Interrupted(String),
    /// The target answers with an error of unknown cause, or with one whose cause may go away, such as a full disk.
    #[error("{0}")]
    Failing(String),
    /// The backup lacks documents, or has some that no replica set can hold together.
    #[error("{0}")]
    Backup(String),
    /// The target or the request needs a change by a person.
    #[error("{0}")]
    Rejected(String),
    /// Another process has claimed the mark, or the target was set back.
    #[error("another process has taken over the target, or the target was set back")]
    Fenced,
    /// A promotion has begun.
    #[error("a promotion of the target has begun; if it was interrupted, repeat it")]
    Promoting,
    /// The target has no mark of this follower.
    #[error("the target does not follow this backup: it was promoted or emptied, or it is another server")]
    NoMark,
}

impl FollowError {
    /// For an error of the target that is not about the content.
    pub(crate) fn of_class(class: ErrorClass, message: String) -> FollowError {
        if class.is_transient() {
            FollowError::Interrupted(message)
        } else {
            FollowError::Failing(message)
        }
    }

    /// For stored data that cannot be read.
    pub(crate) fn unreadable(cause: impl std::fmt::Display) -> FollowError {
        FollowError::Backup(format!(
            "the backup cannot be read: {cause}; `verify data` finds the damage"
        ))
    }
}

impl From<RequestError> for FollowError {
    fn from(error: RequestError) -> FollowError {
        match error.kind {
            RequestErrorKind::NotRestorable | RequestErrorKind::NotFound | RequestErrorKind::Internal => {
                FollowError::Backup(error.message)
            }
            RequestErrorKind::Invalid => FollowError::Rejected(error.message),
            _ => FollowError::Interrupted(error.message),
        }
    }
}

impl From<SourceError> for FollowError {
    fn from(error: SourceError) -> FollowError {
        RequestError::from(error).into()
    }
}

impl From<StoreError> for FollowError {
    fn from(error: StoreError) -> FollowError {
        RequestError::from(error).into()
    }
}

impl From<LoadError> for FollowError {
    fn from(error: LoadError) -> FollowError {
        match error.cause() {
            LoadError::Source(cause) => cause.clone().into(),
            cause @ LoadError::Guard {
                is_transient: false, ..
            } => FollowError::Failing(cause.to_string()),
            LoadError::Unreachable { .. } | LoadError::Guard { .. } | LoadError::ProgressNotSaved(_) => {
                FollowError::Interrupted(error.to_string())
            }
            cause @ LoadError::Unauthorized { .. } => FollowError::Failing(cause.to_string()),
            cause @ LoadError::Refused { class, .. } if *class != ErrorClass::Content => {
                FollowError::Failing(cause.to_string())
            }
            cause => FollowError::Rejected(cause.for_follower()),
        }
    }
}

impl From<FollowError> for RequestError {
    fn from(error: FollowError) -> RequestError {
        let kind = match error {
            FollowError::NotYet(_) | FollowError::Backup(_) => RequestErrorKind::NotRestorable,
            FollowError::Interrupted(_) => RequestErrorKind::Unavailable,
            FollowError::Rejected(_)
            | FollowError::Failing(_)
            | FollowError::Loss(_)
            | FollowError::Fenced
            | FollowError::Promoting => RequestErrorKind::Conflict,
            FollowError::NoMark => RequestErrorKind::NotFound,
        };
        RequestError::new(kind, error.to_string())
    }
}

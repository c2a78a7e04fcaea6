//! What a follower makes of the errors of its target. Pure.

use bson::{Bson, Document};
use headwater_restore::load::target::error_code;
use headwater_restore::load::{ErrorClass, Target};
use mongodb::error::{Error, ErrorKind};

use super::commands::Command;
use crate::error::FollowError;

/// Whether a target has taken a write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict {
    Accepted,
    /// The content does not fit, as with a duplicate key. The reason quotes no document.
    Rejected(String),
}

/// Why a write has not succeeded.
pub(super) enum Failure {
    /// A command has matched too few documents.
    Unmatched,
    /// The target does not take these documents or this definition. The reason quotes no document.
    Content(String),
    /// The target has answered with another error.
    Answer(ErrorClass, String),
    Other(FollowError),
}

impl From<FollowError> for Failure {
    fn from(error: FollowError) -> Failure {
        Failure::Other(error)
    }
}

/// The error of a command, for users.
pub(super) fn error_of(target: &Target, what: &str, error: &Error) -> FollowError {
    target.error(what, error).into()
}

impl Failure {
    pub fn of_error(target: &Target, what: &str, error: &Error) -> Failure {
        let is_too_large = matches!(*error.kind, ErrorKind::InvalidArgument { .. });
        match (ErrorClass::of(error), error_code(error)) {
            (ErrorClass::Content, Some(code)) => Failure::Content(format!("error {code}")),
            (class, None) if class == ErrorClass::Content || is_too_large => {
                Failure::Content("a duplicate key, or a command that is too large".to_owned())
            }
            (ErrorClass::Unavailable | ErrorClass::OfServer, _) | (_, None) => error_of(target, what, error).into(),
            (class, Some(_)) => Failure::Answer(class, format!("{what}: {}", target.message(error))),
        }
    }

    /// The failure that the reply to a write reports; `None` if the write has succeeded.
    pub fn of_reply(reply: &Document, command: &Command) -> Option<Failure> {
        let mut errors = reply.get_array("writeErrors").into_iter().flatten();
        let Some(error) = errors.find_map(Bson::as_document) else {
            return (count_in(reply) < command.documents as u64).then_some(Failure::Unmatched);
        };

        let code = error.get_i32("code").unwrap_or_default();
        let message = error.get_str("errmsg").unwrap_or_default();
        let message = format!("a write to {}: error {code}: {message}", command.db);
        Some(match ErrorClass::of_write_error(reply, error) {
            ErrorClass::Content => Failure::Content(format!("error {code}")),
            class @ (ErrorClass::Unavailable | ErrorClass::OfServer) => error_of_class(class, &message).into(),
            class => Failure::Answer(class, message),
        })
    }

    /// Whether another process may have changed the mark meanwhile, or holds it in a transaction.
    pub fn may_be_race(&self) -> bool {
        match self {
            Failure::Unmatched | Failure::Content(_) => true,
            Failure::Answer(class, _) => matches!(class, ErrorClass::Conflict | ErrorClass::Aborted),
            Failure::Other(error) => *error == FollowError::Fenced,
        }
    }

    /// The result of a write that is not tried again.
    pub fn verdict(self) -> Result<Verdict, FollowError> {
        match self {
            Failure::Unmatched => Ok(Verdict::Rejected("a document is missing".to_owned())),
            Failure::Content(reason) => Ok(Verdict::Rejected(reason)),
            Failure::Answer(class, message) => Err(error_of_class(class, &message)),
            Failure::Other(error) => Err(error),
        }
    }
}

fn error_of_class(class: ErrorClass, message: &str) -> FollowError {
    FollowError::of_class(class, format!("the target has failed {message}"))
}

/// The field `n` of a reply.
pub(super) fn count_in(reply: &Document) -> u64 {
    let count = reply.get_i32("n").map(i64::from).or_else(|_| reply.get_i64("n"));
    count.unwrap_or_default().unsigned_abs()
}

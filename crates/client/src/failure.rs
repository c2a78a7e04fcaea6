//! Errors as users see them: what failed, why, and what to do.

use std::fmt;

use headwater_config::SettingsError;
use headwater_model::InvalidName;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::exit::Exit;

/// Why a command ends without success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandError {
    /// The exit code.
    pub exit: Exit,
    /// One sentence: what failed, and why.
    pub message: String,
    /// What the user can do.
    pub help: Option<String>,
    /// Whether the answer was lost, so that the request may have been carried out.
    pub is_unanswered: bool,
    /// Whether the service goes on working for the request, which should be repeated at once.
    pub still_planning: bool,
}

/// The result of a command.
pub type Outcome<T = ()> = Result<T, CommandError>;

impl CommandError {
    /// An error without advice.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        CommandError {
            exit,
            message: message.into(),
            help: None,
            is_unanswered: false,
            still_planning: false,
        }
    }

    /// Adds advice.
    pub fn help(self, help: impl Into<String>) -> Self {
        CommandError {
            help: Some(help.into()),
            ..self
        }
    }

    /// The message with its advice, for an error of another type that has only one text.
    pub fn one_line(&self) -> String {
        match &self.help {
            Some(help) => format!("{}; {help}", self.message),
            None => self.message.clone(),
        }
    }

    /// As one JSON document.
    pub fn json(&self) -> serde_json::Value {
        serde_json::json!({ "error": {
            "exit": self.exit.code(),
            "kind": self.exit.name(),
            "message": self.message,
            "help": self.help,
        } })
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.message)?;
        match &self.help {
            Some(help) => write!(f, "\nhelp: {help}"),
            None => Ok(()),
        }
    }
}

/// The cause at the bottom of an error. In errors of the HTTP client it is the only informative one, and it contains no
/// address.
pub fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// The exit code for an error that the service returned.
pub fn exit_of(kind: RequestErrorKind) -> Exit {
    match kind {
        RequestErrorKind::Unauthorized | RequestErrorKind::Forbidden => Exit::Auth,
        RequestErrorKind::NotFound => Exit::NotFound,
        RequestErrorKind::Invalid => Exit::Usage,
        RequestErrorKind::Gap | RequestErrorKind::Stale | RequestErrorKind::Conflict => Exit::Conflict,
        RequestErrorKind::NotRestorable => Exit::NotRestorable,
        RequestErrorKind::Unavailable | RequestErrorKind::StoreFull | RequestErrorKind::ImageExpired => Exit::Retry,
        RequestErrorKind::Internal => Exit::Failed,
    }
}

impl From<RequestError> for CommandError {
    fn from(error: RequestError) -> Self {
        let kind = error.kind;
        let command_error = CommandError {
            still_planning: error.still_planning,
            ..CommandError::new(exit_of(kind), error.message)
        };
        match command_error.exit {
            Exit::Auth if kind == RequestErrorKind::Forbidden => command_error
                .help("use a key that has this permission; `headwater access create NAME --role ROLE` creates one"),
            Exit::Auth => command_error.help("pass the key with --key-file or HEADWATER_KEY_FILE"),
            Exit::NotRestorable => command_error.help("`headwater timeline NAME` shows what can be restored"),
            Exit::Retry => command_error.help("run the same command again later"),
            Exit::Failed => command_error.help("see the daemon's log for details"),
            _ => command_error,
        }
    }
}

impl From<InvalidName> for CommandError {
    fn from(error: InvalidName) -> Self {
        CommandError::new(Exit::Usage, error.to_string())
    }
}

impl From<SettingsError> for CommandError {
    fn from(error: SettingsError) -> Self {
        CommandError::new(Exit::Usage, error.to_string())
    }
}

/// The error for a file operation. `doing` is a verb, such as "read".
pub fn file_error(doing: &str, path: &std::path::Path, error: &std::io::Error) -> CommandError {
    CommandError::new(Exit::Failed, format!("cannot {doing} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_refusal_has_its_exit_code() {
        for (kind, exit) in [
            (RequestErrorKind::Unauthorized, 6),
            (RequestErrorKind::Forbidden, 6),
            (RequestErrorKind::NotFound, 4),
            (RequestErrorKind::Invalid, 2),
            (RequestErrorKind::Gap, 5),
            (RequestErrorKind::Stale, 5),
            (RequestErrorKind::Conflict, 5),
            (RequestErrorKind::NotRestorable, 8),
            (RequestErrorKind::Unavailable, 75),
            (RequestErrorKind::StoreFull, 75),
            (RequestErrorKind::Internal, 1),
        ] {
            assert_eq!(
                CommandError::from(RequestError::new(kind, "reason")).exit.code(),
                exit,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_failure_says_what_and_how_to_go_on() {
        let failure =
            CommandError::new(Exit::NotFound, "there is no deployment shop").help("see headwater deployment list");
        let text = "error: there is no deployment shop\nhelp: see headwater deployment list";
        assert_eq!(failure.to_string(), text);
        assert_eq!(failure.json()["error"]["exit"], 4);
        assert_eq!(failure.json()["error"]["kind"], "not_found");
    }
}

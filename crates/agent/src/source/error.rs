//! Errors of the source, in classes that decide what the rest of the agent does about them.

use headwater_model::limits::OPEN_FILES_CURE;
use headwater_model::redact::Redactor;
use headwater_mongo::message;
use headwater_mongo::provider::SHARED_TIER_ERROR;
use headwater_protocol::agent::StreamProblem;
use mongodb::error::{Error, ErrorKind};

/// A command or a cursor at the source failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// The server answered with an error.
    #[error("the source answered {name} ({code}): {message}")]
    Server {
        /// The server's error code.
        code: i32,
        /// Its name.
        name: String,
        /// Its message, redacted.
        message: String,
    },
    /// User name and password were rejected.
    #[error("authentication to the source failed: {0}")]
    Login(String),
    /// The connection string cannot be used.
    #[error("the connection string cannot be used: {0}")]
    Uri(String),
    /// The server is overloaded and rejects work for a while.
    #[error("the source is overloaded and rejects requests for now: {0}")]
    Overloaded(String),
    /// No answer, or no connection.
    #[error("{0}")]
    Lost(String),
    /// The primary is needed, and the only server that may be asked is another member.
    #[error(
        "cannot reach a primary: the agent reads only {0}; specify the whole replica set with `headwater deployment \
         update NAME --uri URI`"
    )]
    NoPrimary(String),
    /// An answer that cannot be interpreted.
    #[error("unexpected response from the source: {0}")]
    Answer(String),
}

const FAILED_TO_PARSE: i32 = 9;
const UNKNOWN_FIELD: i32 = 40415;
const UNAUTHORIZED: i32 = 13;
const NAMESPACE_NOT_FOUND: i32 = 26;
const INVALID_REPLICA_SET_CONFIG: i32 = 93;
const NOT_YET_INITIALIZED: i32 = 94;
const MAJORITY_READS_OFF: i32 = 148;
const MAX_TIME_EXPIRED: i32 = 50;
const CAPPED_POSITION_LOST: i32 = 136;
const QUERY_PLAN_KILLED: i32 = 175;
/// `ShutdownInProgress` and `InterruptedAtShutdown`.
const SHUTTING_DOWN: [i32; 2] = [91, 11600];
const KEY_NOT_FOUND: i32 = 211;
const REJECTED_BY_QUERY_SETTINGS: i32 = 411;
/// `IngressRequestRateLimitExceeded`, of MongoDB 8.2 and later.
const TOO_MANY_REQUESTS: i32 = 462;
/// With this label a server asks for a pause, whatever the error.
const OVERLOADED: &str = "SystemOverloadedError";
/// A newer server was given a resume token of another server.
const FOREIGN_TOKEN: i32 = 8_132_701;
/// How `EMFILE` ends the text of an error.
const OUT_OF_FILES: &str = "(os error 24)";

impl SourceError {
    pub(super) fn of_driver(error: &Error, redactor: &Redactor) -> Self {
        let message = redactor.clean(&message::plain(&error.kind.to_string()));
        match error.kind.as_ref() {
            // The driver has the errors of its monitors only as text, and labels a failed connection as overload.
            _ if error.kind.to_string().contains(OUT_OF_FILES) => SourceError::Lost(format!(
                "the agent has reached its limit of open files: {OPEN_FILES_CURE}"
            )),
            _ if error.contains_label(OVERLOADED) => SourceError::Overloaded(message),
            ErrorKind::Command(command) if command.code == TOO_MANY_REQUESTS => SourceError::Overloaded(message),
            ErrorKind::Command(command) if is_atlas_login_failure(command.code, &command.message) => {
                SourceError::Login(message)
            }
            ErrorKind::Command(command) => SourceError::Server {
                code: command.code,
                name: command.code_name.clone(),
                message: redactor.clean(&command.message),
            },
            ErrorKind::Authentication { .. } => SourceError::Login(message),
            ErrorKind::InvalidArgument { .. } | ErrorKind::InvalidTlsConfig { .. } => SourceError::Uri(message),
            ErrorKind::InvalidResponse { .. } | ErrorKind::Bson(_) => SourceError::Answer(message),
            _ => SourceError::Lost(message),
        }
    }

    pub(crate) fn answer(error: impl std::fmt::Display) -> Self {
        SourceError::Answer(error.to_string())
    }

    fn has_code(&self, wanted: i32) -> bool {
        matches!(self, SourceError::Server { code, .. } if *code == wanted)
    }

    /// Whether the login lacks a privilege.
    pub fn is_unauthorized(&self) -> bool {
        self.has_code(UNAUTHORIZED)
    }

    /// Whether the server's replica set has no configuration yet.
    pub fn is_not_initiated(&self) -> bool {
        self.has_code(NOT_YET_INITIALIZED)
    }

    /// Whether the configuration of the server's replica set does not list it.
    pub fn is_not_listed(&self) -> bool {
        self.has_code(INVALID_REPLICA_SET_CONFIG)
    }

    /// Whether the server asks for a pause.
    pub fn is_overloaded(&self) -> bool {
        matches!(self, SourceError::Overloaded(_))
    }

    /// Whether the server does not answer, or shuts down.
    pub fn is_server_gone(&self) -> bool {
        matches!(self, SourceError::Lost(_)) || SHUTTING_DOWN.into_iter().any(|code| self.has_code(code))
    }

    /// Whether query settings reject every command of this shape.
    pub fn is_rejected_by_query_settings(&self) -> bool {
        self.has_code(REJECTED_BY_QUERY_SETTINGS)
    }

    /// Whether the collection no longer exists.
    pub fn is_dropped(&self) -> bool {
        self.has_code(NAMESPACE_NOT_FOUND)
    }

    /// Whether the server is too old for an option of the command.
    pub fn is_unknown_option(&self) -> bool {
        self.has_code(UNKNOWN_FIELD) || self.has_code(FAILED_TO_PARSE)
    }

    /// Whether the command reached its own time limit.
    pub fn is_time_limit(&self) -> bool {
        self.has_code(MAX_TIME_EXPIRED)
    }

    /// Whether the collection was renamed or dropped while a cursor was open.
    pub fn is_plan_killed(&self) -> bool {
        self.has_code(QUERY_PLAN_KILLED)
    }

    /// Whether the position at which a scan should continue is gone, so that it must start again.
    pub fn is_position_lost(&self) -> bool {
        self.has_code(KEY_NOT_FOUND) || self.has_code(CAPPED_POSITION_LOST) || self.has_code(FOREIGN_TOKEN)
    }

    /// The problem to report when retries did not help.
    pub fn to_problem(&self) -> StreamProblem {
        match self {
            SourceError::Login(_) => StreamProblem::Refused {
                detail: self.to_string(),
                cure: "check user, password and authSource in the deployment's connection string".to_owned(),
            },
            SourceError::Uri(_) => StreamProblem::Refused {
                detail: self.to_string(),
                cure: "correct the deployment's connection string".to_owned(),
            },
            _ if self.has_code(SHARED_TIER_ERROR) => StreamProblem::Refused {
                detail: "the source is a free or Flex cluster of Atlas, which is not supported: it forbids reading \
                         the database admin"
                    .to_owned(),
                cure: "move to a dedicated cluster (M10 or larger), or use mongodump".to_owned(),
            },
            _ if self.has_code(MAJORITY_READS_OFF) => StreamProblem::Refused {
                detail: "the source does not support majority reads: it was started with \
                         enableMajorityReadConcern: false"
                    .to_owned(),
                cure: "start its members without that setting".to_owned(),
            },
            _ if self.is_unauthorized() => StreamProblem::Refused {
                detail: self.to_string(),
                cure: "grant the user of the deployment's connection string the roles backup and clusterMonitor, and \
                       on shards of MongoDB 8.0 and later directShardOperations as well. For a replica set, \
                       readAnyDatabase can replace backup"
                    .to_owned(),
            },
            _ => StreamProblem::Unreachable {
                detail: self.to_string(),
            },
        }
    }
}

/// Atlas rejects a login with the same code as a forbidden command.
fn is_atlas_login_failure(code: i32, message: &str) -> bool {
    let message = message.to_lowercase();
    code == SHARED_TIER_ERROR && (message.contains("bad auth") || message.contains("authentication failed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_password_on_atlas_is_told_from_a_forbidden_command() {
        assert!(is_atlas_login_failure(8000, "bad auth : authentication failed"));
        assert!(is_atlas_login_failure(8000, "Authentication failed."));
        assert!(!is_atlas_login_failure(8000, "CMD_NOT_ALLOWED: getParameter"));
    }

    #[tokio::test]
    async fn no_piece_of_a_password_survives_whatever_signs_it_holds() {
        for password in [
            "Hush?99secret",
            "Hush/99secret",
            "Hush@99secret",
            "Hush:99secret",
            "Hush%99secret",
            "Hush%zzsecret",
            "Hush,99secret",
            "H%75sh?99secret",
            "Hush@h/99?secret=1",
            "Hush@o/s$99?secret",
            "/Hush?99@secret",
            "Hush&99=secret?@:,",
        ] {
            for uri in [
                format!("mongodb://admin:{password}@h/"),
                format!("mongodb://admin:{password}@h:x/db?unheardOf=1"),
                format!("admin:{password}@h"),
            ] {
                let Err(error) = mongodb::options::ClientOptions::parse(&uri).await else {
                    continue;
                };
                let redactor = Redactor::of_uri(&uri);
                for message in [error.kind.to_string(), error.to_string()] {
                    let clean = redactor.clean(&message).to_lowercase();
                    let pieces = ["hush", "h%75sh", "99", "secret", "zz", "$"];
                    assert!(!pieces.iter().any(|piece| clean.contains(piece)), "{uri}: {clean}");
                }
            }
        }
    }

    #[test]
    fn a_lack_of_files_is_reported_with_its_cure() {
        let error = Error::from(std::io::Error::from_raw_os_error(24));
        let fault = SourceError::of_driver(&error, &Redactor::of_uri("mongodb://h")).to_problem();
        assert!(fault.to_string().contains("LimitNOFILE"), "{fault}");
    }
}

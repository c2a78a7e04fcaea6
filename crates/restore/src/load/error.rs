//! Why a load ended early, in messages for people.

use headwater_model::Namespace;
use headwater_point_in_time::source::SourceError;

use super::ErrorClass;

/// Why a load ended. With its cursor it can be resumed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoadError {
    /// The connection string is invalid.
    #[error("the target's connection string cannot be used: {detail}")]
    Uri {
        /// What is wrong with it, without secrets.
        detail: String,
    },
    /// The target did not answer for half a minute, or too few members confirmed a write.
    #[error("the target {target} cannot be written to: {detail}; what was written stays")]
    Unreachable {
        /// The target, without secrets.
        target: String,
        /// The message of the driver.
        detail: String,
    },
    /// The user may not run a command.
    #[error("the target does not allow {what}: {detail}; {advice}")]
    Unauthorized {
        /// The command.
        what: String,
        /// The message of the server.
        detail: String,
        /// What to do about this cause.
        advice: String,
    },
    /// The target is not suitable.
    #[error("cannot restore to the target {target}: {why}")]
    Unfit {
        /// The target, without secrets.
        target: String,
        /// What is wrong with it, and how to correct it.
        why: String,
    },
    /// Collections exist at the target already.
    #[error("{} already at the target: {}; restore under other names with --ns-rename, or replace them with --drop", count(.names), list_some(.names))]
    Exists {
        /// Their names.
        names: Vec<Namespace>,
    },
    /// Another client created the collection during the load.
    #[error(
        "{what}: another client has created it at the target, and it is left as it is; restore under \
         other names with --ns-rename, or stop that client and restore again with --drop"
    )]
    Taken {
        /// The command and the collection.
        what: String,
    },
    /// The server rejects something, and does not say that this will pass.
    #[error("the target rejected {what}: {detail}")]
    Refused {
        /// What that says about the request.
        class: ErrorClass,
        /// The command or the collection.
        what: String,
        /// The message of the server.
        detail: String,
    },
    /// The server rejects a definition. It can be left out, and the restore continues.
    #[error("the target rejected {what}: {detail}")]
    Definition {
        /// The definition.
        what: String,
        /// The message of the server.
        detail: String,
    },
    /// A collection has another number of documents than was written.
    #[error(
        "{to} holds {found} documents, {expected} were written: another client writes to the target; stop it, \
         and drop that collection"
    )]
    Count {
        /// The collection.
        to: Namespace,
        /// Documents written.
        expected: u64,
        /// Documents counted.
        found: u64,
    },
    /// A collection that was read back does not have the documents that were sent.
    #[error("{to} differs at the target: {difference}")]
    Differs {
        /// The collection.
        to: Namespace,
        /// How it differs, for people.
        difference: String,
    },
    /// A collection that was loaded is gone, empty, or another one.
    #[error("{to} was lost at the target during the restore: {how}; find out why, and restore it again")]
    Lost {
        /// The collection.
        to: Namespace,
        /// What the target has instead, for people.
        how: String,
    },
    /// An index is missing after it was built.
    #[error(
        "{to} lacks the indexes {missing}: another client changes the target; create them or restore again with --drop"
    )]
    Indexes {
        /// The collection.
        to: Namespace,
        /// The names of the missing indexes.
        missing: String,
    },
    /// The backup cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The guard of a follower lets no write pass at present.
    #[error("{reason}")]
    Guard {
        /// Whether that is expected to pass by itself.
        is_transient: bool,
        /// Why, for people.
        reason: String,
    },
    /// The cursor could not be saved.
    #[error("progress of the restore could not be saved: {0}")]
    ProgressNotSaved(String),
    /// A part failed, and the load has restored what it could without that part.
    #[error("{:.CAUSE_CHARACTERS$}. {states}", .first.to_string())]
    Partial {
        /// The first error.
        first: Box<LoadError>,
        /// The state of each collection at the target, for people.
        states: String,
    },
}

/// How much of the first error is shown. The control state keeps 2 KiB of an error, and the states need more than half of that.
const CAUSE_CHARACTERS: usize = 700;

impl LoadError {
    /// The message for a follower, which replaces nothing, and whose names cannot change.
    pub fn for_follower(&self) -> String {
        match self {
            LoadError::Exists { names } => format!(
                "{} already at the target: {}; a follower replaces nothing, so rename or drop them there",
                count(names),
                list_some(names)
            ),
            LoadError::Taken { what } => {
                format!(
                    "{what}: another client has created it at the target, and it is left as it is; rename or drop it there"
                )
            }
            LoadError::Indexes { to, missing } => {
                format!("{to} lacks the indexes {missing}: another client changes the target; stop that client")
            }
            other => other.to_string(),
        }
    }

    /// The error for content that the server does not take.
    pub fn of_content(what: String, detail: String) -> LoadError {
        let class = ErrorClass::Content;
        LoadError::Refused { class, what, detail }
    }

    /// What [`LoadError::Unauthorized`] names in place of a command if the server rejects the credentials themselves.
    pub const LOGIN: &str = "the login";

    /// The error itself, or the first one of several.
    pub fn cause(&self) -> &LoadError {
        match self {
            LoadError::Partial { first, .. } => first,
            other => other,
        }
    }

    /// Whether it would stop every other collection too, and may pass by itself.
    pub(super) fn is_general(&self) -> bool {
        matches!(
            self,
            LoadError::Unreachable { .. }
                | LoadError::Guard { .. }
                | LoadError::ProgressNotSaved(_)
                | LoadError::Source(SourceError::Away(_))
        )
    }
}

fn count(names: &[Namespace]) -> String {
    if names.len() == 1 {
        "1 collection is".to_owned()
    } else {
        format!("{} collections are", names.len())
    }
}

/// The first five names, for a message.
pub(super) fn list_some(names: &[Namespace]) -> String {
    let cited: Vec<_> = names.iter().take(5).map(Namespace::to_string).collect();
    if names.len() > cited.len() {
        format!("{}, …", cited.join(", "))
    } else {
        cited.join(", ")
    }
}

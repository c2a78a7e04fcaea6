//! Why a data directory is not written.

use std::path::PathBuf;

use headwater_oplog::raw::BsonError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a data directory is not written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The path cannot become a data directory.
    #[error("{} {why}", path.display())]
    Occupied {
        /// The path.
        path: PathBuf,
        /// The rest of the sentence, with the fix.
        why: &'static str,
    },
    /// No test covers this feature compatibility version.
    #[error("the feature compatibility version is {found}, and data directories are written only for {tested}")]
    Version {
        /// That of the source.
        found: String,
        /// Those that are accepted.
        tested: String,
    },
    /// Only a server can store this collection.
    #[error("{namespace} cannot be written without a server: {why}")]
    Collection {
        /// The collection.
        namespace: String,
        /// The reason.
        why: String,
    },
    /// The input is damaged or incomplete.
    #[error("the stream of the restore {0}")]
    Stream(&'static str),
    /// A document or a definition is malformed.
    #[error("the restore has a document that cannot be read: {0}")]
    Bson(String),
    /// The caller has set [`crate::Watch::cancel`].
    #[error("the restore was cancelled")]
    Cancelled,
    /// A file cannot be written.
    #[error(transparent)]
    File(#[from] std::io::Error),
}

impl From<BsonError> for Error {
    fn from(error: BsonError) -> Error {
        Error::Bson(error.to_string())
    }
}

impl From<bson::error::Error> for Error {
    fn from(error: bson::error::Error) -> Error {
        Error::Bson(error.to_string())
    }
}

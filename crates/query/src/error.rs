//! Why a query has no answer.

use headwater_oplog::raw::BsonError;

pub(crate) type Result<T> = std::result::Result<T, QueryError>;

/// How every rejection of a valid query ends.
pub const REAL_SERVER: &str = "`headwater open NAME --mongod` starts a real server with the backup";

/// Why a query has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// A text is not a value in the syntax of mongosh.
    #[error("at character {position}: {problem}")]
    Syntax {
        /// The position in the text, from 1.
        position: usize,
        /// What is wrong there.
        problem: String,
    },
    /// The query is wrong: MongoDB rejects it too.
    #[error("{0}")]
    Invalid(String),
    /// The query uses something that this crate does not evaluate.
    #[error("{what} is not supported: {cure}; {REAL_SERVER}")]
    Unsupported {
        /// The operator or option.
        what: String,
        /// What the user can do instead.
        cure: &'static str,
    },
    /// The query exceeds a limit.
    #[error("{0}")]
    Limit(String),
    /// The query or a document is not valid BSON.
    #[error(transparent)]
    Bson(#[from] BsonError),
}

/// The advice for what only a server evaluates.
pub(crate) const ON_A_SERVER: &str = "only a server evaluates it";

pub(crate) fn invalid(problem: impl Into<String>) -> QueryError {
    QueryError::Invalid(problem.into())
}

pub(crate) fn unsupported(what: impl Into<String>, cure: &'static str) -> QueryError {
    let what = what.into();
    QueryError::Unsupported { what, cure }
}

/// Rejects a `count` above `limit`. `what` names the counted things, such as "fields in a sort".
pub(crate) fn check_limit(count: usize, limit: usize, what: &str) -> Result<()> {
    if count > limit {
        return Err(QueryError::Limit(format!(
            "there are more than {limit} {what}: use a smaller query"
        )));
    }
    Ok(())
}

/// A user's text for a message: in quotes, with control characters escaped, and short enough for a line.
pub(crate) fn quoted(text: impl AsRef<[u8]>) -> String {
    const SHOWN_CHARACTERS: usize = 80;
    let text = String::from_utf8_lossy(text.as_ref());
    match text.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

//! Indexes. One is written only if each of its keys is certain; after the first [`IndexKeyError`], a server has to build it.

mod key_string;
mod keys;
mod number;
pub(crate) mod record_id;
mod sort;
mod spec;

use bson::RawDocument;
use headwater_oplog::raw::BsonError;

pub(crate) use key_string::KeyString;
pub(crate) use keys::{Generator, Keys};
pub(crate) use sort::{Sorter, Stretch};
pub(crate) use spec::{Multikey, Pattern, Spec};

/// Why an index is not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexKeyError {
    /// It is a text, geospatial or wildcard index.
    #[error("only a server computes the keys of a {0} index")]
    Kind(String),
    /// Its definition has something rare.
    #[error("it has {0}")]
    Definition(&'static str),
    /// The keys would have to be those of the server's own ICU.
    #[error("it sorts text by a collation")]
    Collation,
    /// The key needs more than a double.
    #[error("a value is a decimal with more than 15 digits or an extreme exponent")]
    Decimal,
    /// The keys would break the limit of memory.
    #[error("its keys are too long or too many for one document")]
    Size,
    /// The source should have rejected the document.
    #[error("a document has arrays or values that such an index does not support")]
    Malformed,
    /// No server can build it either.
    #[error("it is unique, but two documents have the same key")]
    Duplicate,
}

impl From<BsonError> for IndexKeyError {
    fn from(_: BsonError) -> IndexKeyError {
        IndexKeyError::Malformed
    }
}

/// Why an index will probably not be written, if its definition alone shows that.
pub fn foreseen_doubt(index: &RawDocument) -> Option<IndexKeyError> {
    match Spec(index).pattern() {
        Ok(pattern) => pattern.opaque.map(|opaque| opaque.error),
        Err(error) => Some(error),
    }
}

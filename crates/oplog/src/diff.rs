//! Applying update entries to documents, with exactly the bytes that the server would produce.

pub mod v1;
pub mod v2;

pub use v1::NameOrder;

use crate::raw::BsonError;

/// An update cannot be applied. The server did apply it, so the backup differs from the source and needs a new initial sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiffError {
    /// The diff or the document is not valid BSON, or the result would be larger than a document may be.
    #[error(transparent)]
    Bson(#[from] BsonError),
    /// The diff has an invalid structure.
    #[error("malformed update: {0}")]
    Grammar(&'static str),
    /// An operator whose result is not in the entry, such as `$inc` in an `applyOps` of a user.
    #[error("the update cannot be replayed: it has an operator other than $set and $unset")]
    NotReplayable,
    /// The update would change the document's `_id`.
    #[error("the update changes _id")]
    Id,
}

//! Lets the chunks of GridFS follow their files. No filter could do that, since a chunk has only the id of its file.

use headwater_model::CollectionUuid;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::{BsonError, Element};

use crate::naming::Item;
use crate::source::PointInTimeCollection;

/// The field of a chunk that names its file.
pub(super) const FILES_ID: &str = "files_id";

/// The collection with the files, if an item has their chunks.
pub fn files_of<'a>(item: &Item, all: &'a [PointInTimeCollection]) -> Option<&'a PointInTimeCollection> {
    let name = item.from.gridfs_files()?;
    all.iter().find(|collection| collection.namespace == name)
}

/// How a collection of chunks is filtered.
#[derive(Clone, Copy)]
pub(super) struct Following {
    pub files: CollectionUuid,
    /// Whether the filter of its rule applies too. One that was written for many collections does not.
    pub has_own_filter: bool,
}

/// The id of a file as a hash, so that ten million of any type take 160 MB.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId([u8; 16]);

impl FileId {
    pub fn of(id: Element<'_>) -> Result<FileId, BsonError> {
        let hash = blake3::hash(DocumentKey::of_id(id.kind, id.value)?.as_bytes());
        Ok(FileId(std::array::from_fn(|n| hash.as_bytes()[n])))
    }
}

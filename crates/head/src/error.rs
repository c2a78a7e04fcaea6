//! The errors of a head.

use bytes::Bytes;
use headwater_model::{BlockId, CollectionUuid, Namespace, Optime};
use headwater_oplog::diff::DiffError;
use headwater_oplog::interpret::EntryError;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::BsonError;
use headwater_oplog::record::RecordError;
use headwater_oplog::version::InvalidVersion;
use headwater_store::objects::StoreError;

use crate::loss::LostRange;
use crate::tree::{Hole, NodeError};

/// Reading or writing a head failed. The head itself is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum HeadError {
    /// The blockstore failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A block with documents is damaged or missing.
    #[error("{range} are lost, since the backup is damaged ({cause})")]
    Lost {
        /// The documents.
        range: Box<LostRange>,
        /// What is wrong with the block.
        cause: String,
    },
    /// A block is intact but is not a node of a tree: another program wrote it, or Headwater has a bug.
    #[error("block {id} is not a tree node: {fault}; restore from another image and report this")]
    Node {
        /// The block.
        id: BlockId,
        /// What is wrong.
        fault: NodeError,
    },
    /// A node and its parent disagree about the number of records.
    #[error(
        "block {id} leads to {found} records, but {expected} are recorded; restore from another image and report this"
    )]
    Count {
        /// The block.
        id: BlockId,
        /// The count in the parent node, or in the catalog.
        expected: u64,
        /// The count in the node.
        found: u64,
    },
    /// A node's value does not decode.
    #[error(
        "a record of collection {collection} cannot be decoded: {fault}; restore from another image and report this"
    )]
    Record {
        /// The collection.
        collection: CollectionUuid,
        /// What is wrong.
        fault: RecordError,
    },
    /// A pending change cannot be applied to its document, so this collection differs from that of the source.
    #[error("a change of {key:?} in collection {collection} cannot be applied: {fault}; resync the replica set")]
    Change {
        /// The collection.
        collection: CollectionUuid,
        /// The document.
        key: DocumentKey,
        /// What is wrong.
        fault: DiffError,
    },
    /// The version of the source cannot be parsed.
    #[error(transparent)]
    Version(#[from] InvalidVersion),
    /// An open transaction of the image cannot be resumed.
    #[error("the image's open transactions cannot be resumed: {0}")]
    Transactions(#[from] EntryError),
    /// An entry failed half-way, so the contents of this head no longer belong to one optime.
    #[error("this head failed while it applied an entry: open it again from its last image")]
    Broken,
    /// Records were to be written out of order: a bug, caught before a block was written.
    #[error("records reached a tree out of order; report this")]
    Order,
    /// One record is larger than a block may be.
    #[error("a record of {0} bytes is too large for a block")]
    TooLarge(usize),
    /// The catalog of an image does not decode.
    #[error("the catalog of the image cannot be read: {0}; restore from another image and report this")]
    Catalog(String),
    /// The image manifest does not decode, or is of another format.
    #[error("the image cannot be read: {0}")]
    Image(String),
    /// The head was opened for some collections only, and this is not one of them.
    #[error("the documents of {0} were not read; report this")]
    OnlyCounted(Namespace),
    /// See [`crate::Collection::is_partial`].
    #[error(
        "the backup lacks the documents of {0} at that time: its filter left them out, the agent was not allowed to read them, or they were not copied yet. Choose another time; `headwater deployment show NAME` has the present filter"
    )]
    Partial(Namespace),
    /// The head has no such collection.
    #[error("collection {0} is not in this head")]
    UnknownCollection(CollectionUuid),
    /// A document of an initial sync or of a fetch has no usable `_id`.
    #[error("a document of collection {collection} cannot be stored: {detail}")]
    Document {
        /// The collection.
        collection: CollectionUuid,
        /// What is wrong.
        detail: String,
    },
}

impl HeadError {
    pub(crate) fn change(collection: CollectionUuid, key: &Bytes, error: DiffError) -> HeadError {
        let key = DocumentKey(key.clone());
        HeadError::Change {
            collection,
            key,
            fault: error,
        }
    }

    pub(crate) fn document(collection: CollectionUuid, detail: impl ToString) -> HeadError {
        let detail = detail.to_string();
        HeadError::Document { collection, detail }
    }

    /// Whether a block is damaged or missing.
    pub fn is_loss(&self) -> bool {
        matches!(
            self,
            HeadError::Lost { .. } | HeadError::Store(StoreError::Damaged { .. } | StoreError::NotFound(_))
        )
    }

    /// Names the documents of this collection that were to be read, if the error is the loss of the block at `hole`.
    pub(crate) fn with_lost_range(
        self,
        collection: CollectionUuid,
        namespace: &Namespace,
        hole: Option<&Hole>,
    ) -> HeadError {
        let (cause, hole) = match (&self, hole) {
            (HeadError::Store(StoreError::Damaged { key, detail }), Some(hole)) => (format!("{key}: {detail}"), hole),
            (HeadError::Store(StoreError::NotFound(key)), Some(hole)) => (format!("{key} is missing"), hole),
            _ => return self,
        };
        let range = Box::new(LostRange::of(collection, namespace, hole));
        HeadError::Lost { range, cause }
    }
}

/// An entry was not applied.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The entry cannot be interpreted. The head is unchanged.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The entry is not valid BSON, or has no position. The head is unchanged.
    #[error("an oplog entry cannot be read: {0}")]
    Unreadable(BsonError),
    /// An effect of the entry does not fit the head's data. The head is broken: open it again from its last image.
    #[error("the oplog entry at {at} does not fit collection {collection}: {fault}; resync the replica set")]
    Effect {
        /// The entry.
        at: Optime,
        /// The collection.
        collection: CollectionUuid,
        /// What is wrong.
        fault: DiffError,
    },
    /// The head failed at an earlier entry: open it again from its last image.
    #[error("this head failed while it applied an entry: open it again from its last image")]
    Broken,
    /// The entry has the timestamp of the last one applied but another term, so it is of another incarnation. The head
    /// is unchanged.
    #[error(
        "entry {found} belongs to another incarnation than the last applied entry, {applied}: start a new incarnation"
    )]
    OtherIncarnation {
        /// The last entry applied.
        applied: Optime,
        /// The entry offered.
        found: Optime,
    },
}

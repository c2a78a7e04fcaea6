//! The comparison of a backup with its source. The owner of a replica set orders the agent to read documents or
//! definitions at the source. The agent sends what was asked for in frames of kind `Documents`, under the number of the
//! order, and then reports the outcome with its next poll.

use bson::RawDocument;
use headwater_model::{CollectionUuid, Ts, limits};
use serde::{Deserialize, Serialize};

/// A digest of documents. With [`ContentDigest::add`] it does not depend on their order, which
/// differs between the members of a replica set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentDigest {
    /// The number of documents.
    pub documents: u64,
    /// The sum of their fingerprints. Two different sets have the same sum once in 2⁶⁴ times.
    pub sum: u64,
}

impl ContentDigest {
    /// Adds a document by its [`Layout::fingerprint`].
    pub fn add(&mut self, fingerprint: u64) {
        self.documents += 1;
        self.sum = self.sum.wrapping_add(fingerprint);
    }

    /// Adds a document so that the digest depends on its position too.
    pub fn append(&mut self, fingerprint: u64) {
        self.sum = twox_hash::XxHash3_64::oneshot(&self.sum.to_le_bytes());
        self.add(fingerprint);
    }
}

/// How the documents of a collection are read at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    /// By the index on `_id`.
    Indexed,
    /// By a filter: the buckets of a time series have no such index, and every `_id` is an ObjectId.
    Buckets,
    /// From the listing of the database, since the agent's role may not read `system.views`.
    Views,
}

impl Layout {
    /// A hash that is the same for equal documents at the source and in the backup.
    pub fn fingerprint(self, document: &[u8]) -> u64 {
        // A listing does not show the pipeline of a time series, which follows from the options of its buckets.
        // So all such views get the same fingerprint.
        if self == Layout::Views && is_view_of_buckets(document) {
            return 1;
        }
        // BLAKE3 is slow for inputs as short as documents, and 64 bits of it would not stop a forger either.
        twox_hash::XxHash3_64::oneshot(document)
    }
}

/// Whether a document of `system.views` belongs to a time series.
pub fn is_view_of_buckets(view: &[u8]) -> bool {
    let view_on = RawDocument::from_bytes(view).and_then(|view| view.get_str("viewOn"));
    view_on.is_ok_and(|view_on| view_on.starts_with("system.buckets."))
}

/// Documents in the order of the index on `_id`. Each bound is `{_id: …}` as hexadecimal BSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The first `_id` that belongs to the range; `None` for the beginning of the collection.
    pub from: Option<String>,
    /// The first `_id` after the range; `None` for the end of the collection.
    pub to: Option<String>,
}

/// An order to read something at the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareOrder {
    /// The number of the order, which the report repeats.
    pub number: u64,
    /// The position of the head. No older state is read.
    pub at: Ts,
    /// The member to read.
    pub member: ComparedMember,
    /// What to read.
    pub read: CompareRead,
}

impl CompareOrder {
    /// Whether it belongs to the periodic comparison of definitions, which takes a few such orders if nothing differs.
    pub fn is_routine(&self) -> bool {
        let reads_documents = matches!(&self.read, CompareRead::Documents(read) if read.layout != Layout::Views);
        self.member == ComparedMember::Secondary && !reads_documents
    }
}

/// Which member of the source is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComparedMember {
    /// The member that an initial sync would read: a secondary, if there is one.
    Secondary,
    /// The primary.
    Primary,
}

/// What the agent reads for a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareRead {
    /// The definitions of all collections: the agent sends a [`crate::agent::CollectionMeta`] for each.
    Definitions,
    /// Documents of one collection.
    Documents(DocumentsRead),
}

/// A read of documents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentsRead {
    /// The database of the collection.
    pub db: String,
    /// The collection.
    pub collection: CollectionUuid,
    /// How it is read.
    pub layout: Layout,
    /// Which documents, and what is sent of them.
    pub wanted: Wanted,
    /// Whether the server may be able to read exactly the state at [`CompareOrder::at`].
    pub has_snapshots: bool,
}

/// Which documents are read, and what is sent of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    /// Nothing but the digest in the report.
    Digest(IdRange),
    /// For each document its `_id`, [`FINGERPRINT`] and [`LENGTH`].
    Fingerprints(IdRange),
    /// The documents with these `{_id: …}`, which are hexadecimal BSON. Others may be sent with them.
    Copies(Vec<String>),
    /// The next documents of a collection that enters the backup, until [`is_page_full`].
    Page {
        /// `{_id: …}` of the last document of the page before, as hexadecimal BSON. That one may come again.
        after: Option<String>,
        /// Whether the documents come in the order of insertion, and not in that of `_id`.
        is_capped: bool,
    },
}

/// Whether a page ends here. One that is not full is the last. It needs two documents, since the first may be a repetition.
pub fn is_page_full(documents: u64, bytes: u64) -> bool {
    let has_enough_bytes = documents > 1 && bytes >= limits::COMPARED_RANGE_BYTES;
    documents >= limits::COMPARED_RANGE_DOCUMENTS as u64 || has_enough_bytes
}

/// The name of the field with a document's fingerprint, as a 64-bit integer.
pub const FINGERPRINT: &str = "f";
/// The name of the field with a document's length in bytes, as a 64-bit integer.
pub const LENGTH: &str = "l";

/// The report about an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareReport {
    /// The number of the order.
    pub number: u64,
    /// What was found.
    pub outcome: CompareOutcome,
}

/// What the agent found at the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum CompareOutcome {
    /// The agent is still reading.
    Reading,
    /// Everything was read and sent.
    Read {
        /// The digest of the documents that were read.
        digest: ContentDigest,
        /// No later entry of the oplog had an effect on what was read.
        until: Ts,
    },
    /// The collection does not exist.
    Gone,
    /// The source could not be read.
    Failed {
        /// The reason, for people.
        why: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_depends_on_the_documents_and_not_on_their_order() {
        let digest = |documents: &[&[u8]]| {
            let mut digest = ContentDigest::default();
            documents
                .iter()
                .for_each(|document| digest.add(Layout::Indexed.fingerprint(document)));
            digest
        };
        let both = digest(&[b"one", b"two"]);
        assert_eq!(both, digest(&[b"two", b"one"]));
        assert_ne!(both, digest(&[b"one", b"twO"]));
        assert_ne!(digest(&[b"one", b"one"]), digest(&[b"two", b"two"]));
        assert_eq!(both.documents, 2);
    }
}

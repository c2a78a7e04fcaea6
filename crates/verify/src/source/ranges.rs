//! Reads a collection of the head in ranges of `_id` that the source can read too.
//!
//! Each side computes a digest of a range, so equal ranges need no transfer of documents. The ranges cover all possible `_id`s,
//! so a document that only the source has falls into one too:
//!
//! ```text
//! from: None, to: 500      from: 500, to: 900      from: 900, to: None      (`from` is included, `to` is not)
//! ```
//!
//! A range is *full* at [`limits::COMPARED_RANGE_BYTES`] or [`limits::COMPARED_RANGE_DOCUMENTS`]. But it can end only at an `_id`
//! that both sides sort alike ([`Order`]), so it may grow to the whole collection. Its digest always covers all its documents,
//! while its list of them stops at the much larger [`limits::COMPARED_RANGE_MAX_DOCUMENTS`].

use std::collections::VecDeque;

use headwater_head::{Collection, Head, HeadError, Scan, Scanned, loss};
use headwater_model::{CollectionUuid, Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, kind};
use headwater_protocol::comparison::{CompareRead, ContentDigest, DocumentsRead, IdRange, Layout, Wanted};

use super::sides::HeadPosition;

/// The longest `_id` at which a range ends: it is part of a command that reports the progress.
const COMPARED_BOUND_MAX_BYTES: usize = 1024;

/// A collection that is compared.
#[derive(Clone)]
pub(super) struct ComparedCollection {
    pub uuid: CollectionUuid,
    pub namespace: Namespace,
    pub layout: Layout,
    /// Whether the head may have documents that the source has removed from a capped collection without an entry.
    pub awaits_trim: bool,
    /// Whether the source can read this collection as it was at an earlier cluster time.
    can_read_past: bool,
    order: Order,
}

/// How far the source orders `_id`s as the head does.
#[derive(Clone, Copy)]
enum Order {
    Same,
    /// Values that can contain text are in the order of a collation; the order of types is the same.
    Collated,
    /// The source has no index on `_id`.
    Unknown,
}

impl ComparedCollection {
    pub fn of(head: &Head, collection: &Collection) -> ComparedCollection {
        let option = |name: &str| raw::find(collection.options(), name).ok().flatten();
        let (layout, order) = if has_views(collection) {
            (Layout::Views, Order::Unknown)
        } else if option("timeseries").is_some() {
            (Layout::Buckets, Order::Same)
        } else if option("autoIndexId").is_some_and(|option| !option.is_true()) {
            (Layout::Indexed, Order::Unknown)
        } else if option("collation").is_some() {
            (Layout::Indexed, Order::Collated)
        } else {
            (Layout::Indexed, Order::Same)
        };
        ComparedCollection {
            uuid: collection.uuid(),
            namespace: collection.namespace().clone(),
            layout,
            awaits_trim: head.awaits_trim(collection),
            can_read_past: head.source_reads_the_past() && !collection.is_capped(),
            order,
        }
    }

    /// `{_id: …}` with this key as a bound of an [`IdRange`]; `None` if the source cannot read from there or up to there.
    pub fn bound(&self, key: &DocumentKey) -> Option<String> {
        loss::id_of(key)
            .filter(|id| may_begin_range(self.order, id))
            .map(hex::encode)
    }

    /// Builds the request to read some of its documents.
    pub fn read_request(&self, wanted: Wanted) -> CompareRead {
        CompareRead::Documents(DocumentsRead {
            db: self.namespace.db.clone(),
            collection: self.uuid,
            layout: self.layout,
            wanted,
            has_snapshots: self.can_read_past,
        })
    }
}

/// Whether this collection has the views of its database.
pub(super) fn has_views(collection: &Collection) -> bool {
    collection.namespace().coll == "system.views"
}

/// Whether a range may begin with this document: both sides must agree on which documents come before it.
fn may_begin_range(order: Order, document: &[u8]) -> bool {
    raw::id_of(document).is_ok_and(|id| {
        let has_text = matches!(
            id.kind,
            kind::STRING | kind::SYMBOL | kind::DOCUMENT | kind::CODE_WITH_SCOPE
        );
        let is_ordered = match order {
            Order::Same => true,
            Order::Collated => !has_text,
            Order::Unknown => false,
        };
        // Servers reject the greatest value as a lower bound.
        is_ordered && id.kind != kind::MAX_KEY && id.value.len() <= COMPARED_BOUND_MAX_BYTES
    })
}

/// What is kept of a document while its range is compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// `{_id: …}`.
    pub id: Vec<u8>,
    pub fingerprint: u64,
    pub length: u64,
}

/// The BSON document `{_id: …}` of a document. It is empty if there is no `_id`, but every stored document has one.
pub(super) fn id_document(document: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let writer = raw::Writer::begin(&mut out);
    let written = raw::id_of(document).map(|id| raw::element(&mut out, id));
    match written.and_then(|()| writer.end(&mut out)) {
        Ok(()) => out,
        Err(_) => Vec::new(),
    }
}

/// Successive documents of the head.
#[derive(Default)]
pub(super) struct Range {
    pub bounds: IdRange,
    pub digest: ContentDigest,
    pub bytes: u64,
    /// The first documents, at most [`limits::COMPARED_RANGE_MAX_DOCUMENTS`].
    pub documents: Vec<Summary>,
}

/// The ranges of a collection at one position of the head.
pub(super) struct Ranges {
    pub collection: ComparedCollection,
    pub at: HeadPosition,
    /// The lower bound of the next range. `None` at the start of the collection, and again after the last range.
    from: Option<String>,
    /// The key before which the last range ends; `None` for the end of the collection.
    end: Option<DocumentKey>,
    scan: Scan,
    /// Documents that were read and belong to the next range.
    ahead: VecDeque<Scanned>,
}

impl Ranges {
    /// Begins at `from`, which is `{_id: …}` in hexadecimal, or at the first document if it is missing or cannot be decoded.
    pub fn open(head: &Head, collection: &Collection, from: Option<String>) -> Result<Ranges, HeadError> {
        let id = from.as_ref().and_then(|id| hex::decode(id).ok());
        let key = id.and_then(|id| DocumentKey::of_document(&id).ok());
        Ok(Ranges {
            collection: ComparedCollection::of(head, collection),
            at: HeadPosition::of(head),
            from,
            end: None,
            scan: head.scan(collection.uuid(), key)?,
            ahead: VecDeque::new(),
        })
    }

    /// Ends before this key, which must be a [`ComparedCollection::bound`].
    pub fn ending(self, end: Option<DocumentKey>) -> Ranges {
        Ranges { end, ..self }
    }

    /// Whether the range that [`Ranges::next`] has just returned was the last. Meaningless before the first call.
    pub fn was_last(&self) -> bool {
        self.from.is_none()
    }

    /// The next range. Without an end, the last one has no upper bound.
    pub async fn next(&mut self) -> Result<Range, HeadError> {
        let mut range = Range::default();
        range.bounds.from = self.from.take();
        loop {
            if self.ahead.is_empty() {
                self.ahead = self.scan.next_batch().await?.into();
            }
            let is_before_end = |key: &DocumentKey| self.end.as_ref().is_none_or(|end| key < end);
            let Some((_, document, _)) = self.ahead.front().filter(|(key, ..)| is_before_end(key)) else {
                // No document is left, so this is the last range, and `self.from` stays `None`.
                range.bounds.to = self.end.as_ref().and_then(|end| self.collection.bound(end));
                return Ok(range);
            };

            let is_full = range.bytes >= limits::COMPARED_RANGE_BYTES
                || range.documents.len() >= limits::COMPARED_RANGE_DOCUMENTS;
            if is_full && may_begin_range(self.collection.order, document) {
                self.from = Some(hex::encode(id_document(document)));
                range.bounds.to.clone_from(&self.from);
                return Ok(range);
            }

            let fingerprint = self.collection.layout.fingerprint(document);
            let length = document.len() as u64;
            range.digest.add(fingerprint);
            range.bytes += length;
            if range.documents.len() < limits::COMPARED_RANGE_MAX_DOCUMENTS {
                let id = id_document(document);
                range.documents.push(Summary {
                    id,
                    fingerprint,
                    length,
                });
            }
            self.ahead.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::{RawBson, rawdoc};

    use super::*;

    #[test]
    fn a_range_begins_only_where_both_sides_have_the_same_order() {
        for (order, document, may) in [
            (Order::Same, rawdoc! { "_id": "a" }, true),
            (Order::Same, rawdoc! { "_id": "a".repeat(2000) }, false),
            (Order::Same, rawdoc! { "_id": RawBson::MaxKey }, false),
            (Order::Collated, rawdoc! { "_id": 5 }, true),
            (Order::Collated, rawdoc! { "_id": "a" }, false),
            (Order::Collated, rawdoc! { "_id": { "a": 1 } }, false),
            (Order::Unknown, rawdoc! { "_id": 5 }, false),
        ] {
            assert_eq!(may_begin_range(order, document.as_bytes()), may, "{document:?}");
        }
    }
}

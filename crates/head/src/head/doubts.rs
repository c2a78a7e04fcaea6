//! Documents whose fields may be in the wrong order after an initial sync.
//!
//! The scan reads a document at an unknown position, so entries are replayed on a document that may contain them already.
//! A server's deltas allow that: they move a field that they insert to the end. `$set` leaves an existing field in place, so
//! its result depends on when the document was read as soon as anything else moves fields. Such a document is read again.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{CollectionUuid, Optime, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_oplog::record::{Change, ChangeBody};
use headwater_oplog::source::Source;

use super::Head;
use crate::compact::MissingDocument;
use crate::identity;

type Document = (CollectionUuid, DocumentKey);

#[derive(Debug, Default)]
pub(super) struct UncertainDocuments {
    /// Any document may contain the entries up to here.
    scanned_until: Option<Optime>,
    /// The documents that were fetched, each with the last entry that it may contain.
    fetched_until: BTreeMap<Document, Optime>,
    /// The documents that became doubtful since the last [`Head::take_doubtful`].
    found: BTreeSet<Document>,
    /// The documents that a fetched copy replaces.
    requested: BTreeSet<Document>,
    has_overflowed: bool,
}

impl UncertainDocuments {
    /// Follows a change that the entry at `at` makes.
    pub fn follow(&mut self, at: Optime, uuid: CollectionUuid, key: &DocumentKey, change: &Change, source: Source) {
        let Some(scanned_until) = self.scanned_until else {
            return;
        };
        if can_be_repeated(change, source.has_deltas()) {
            return;
        }

        let document = (uuid, key.clone());
        let may_contain_it = at <= *self.fetched_until.get(&document).unwrap_or(&scanned_until);
        if !may_contain_it || self.found.contains(&document) {
            return;
        }
        if limits::DOUBTFUL_DOCUMENTS_MAX.is_reached_by(self.found.len()) {
            self.has_overflowed = true;
        } else {
            self.found.insert(document);
        }
    }

    /// Whether this document was requested as doubtful, so that a fetched copy replaces it. The request is then forgotten.
    pub fn take_requested(&mut self, uuid: CollectionUuid, key: &DocumentKey) -> bool {
        self.requested.remove(&(uuid, key.clone()))
    }

    /// Records that a document was fetched, and may contain the entries up to `observed`.
    pub fn record_fetch(&mut self, uuid: CollectionUuid, key: DocumentKey, observed: Optime) {
        self.fetched_until.insert((uuid, key), observed);
    }
}

/// Whether a replay gives the right result on a document that contains this change and later ones.
fn can_be_repeated(change: &Change, has_deltas: bool) -> bool {
    match &change.body {
        // Only a user's `applyOps` upserts, and its delta need not be one that a server would write.
        _ if change.upsert.is_some() => false,
        ChangeBody::V2(_) | ChangeBody::ReplaceExceptId(_) => true,
        // Without deltas, a field moves only if it is removed first.
        ChangeBody::V1 { modifiers, .. } => !has_deltas && matches!(raw::find(modifiers, "$unset"), Ok(None)),
    }
}

impl Head {
    /// Declares that the documents of this head were scanned, and may contain the entries up to `stop`.
    pub fn scanned_until(&mut self, stop: Optime) {
        self.doubts.scanned_until = Some(stop);
    }

    /// The documents that a replay may have put out of order since the last call. [`Head::put_document`] replaces them.
    pub fn take_doubtful(&mut self) -> Vec<MissingDocument> {
        self.doubts.fetched_until.clear();
        self.doubts.requested = std::mem::take(&mut self.doubts.found);

        let known = self
            .doubts
            .requested
            .iter()
            .filter(|(uuid, _)| self.collections.contains_key(uuid));
        let doubtful = |(collection, key): &Document| MissingDocument {
            collection: *collection,
            key: key.clone(),
            id: identity::of_key(key),
        };
        known.map(doubtful).collect()
    }

    /// Whether [`Head::take_doubtful`] left documents out, because there were too many.
    pub fn has_unlisted_doubts(&self) -> bool {
        self.doubts.has_overflowed
    }
}

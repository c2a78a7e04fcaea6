//! Counts of the users' data at the source, updated with each oplog entry, so that a mass deletion is noticed.

use std::collections::BTreeMap;

use headwater_model::Namespace;
use headwater_model::owner::BUCKETS;

use crate::collection::Collection;

/// Databases, collections and documents that users made.
///
/// The count of documents starts from what the image stores. In an image from before feature level 3, a document that
/// was changed since the last compaction counts twice at first. Documents of capped collections are not counted, since the
/// server removes them by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Live {
    /// Documents.
    pub documents: u64,
    /// Collections.
    pub collections: u64,
    /// Databases, each with its number of collections.
    pub databases: BTreeMap<String, u64>,
}

/// Numbers of documents, collections and databases.
pub type Counts = [i64; 3];

impl Live {
    /// The three numbers.
    pub fn counts(&self) -> Counts {
        [
            self.documents as i64,
            self.collections as i64,
            self.databases.len() as i64,
        ]
    }

    /// Counts a document that was inserted (`true`) or deleted.
    pub(crate) fn count(&mut self, collection: &mut Collection, is_insert: bool) {
        let before = documents_of(collection);
        collection.estimated_documents = if is_insert {
            collection.estimated_documents.saturating_add(1)
        } else {
            collection.estimated_documents.saturating_sub(1)
        };
        if collection.is_live {
            self.documents = (self.documents + documents_of(collection)).saturating_sub(before);
        }
    }

    /// Adds a collection that now exists.
    pub(crate) fn add(&mut self, collection: &Collection) {
        if !collection.is_live {
            return;
        }
        self.documents += documents_of(collection);
        self.collections += 1;
        *self.databases.entry(collection.namespace().db.clone()).or_default() += 1;
    }

    /// Subtracts a collection.
    pub(crate) fn remove(&mut self, collection: &Collection) {
        if !collection.is_live {
            return;
        }
        self.documents = self.documents.saturating_sub(documents_of(collection));
        self.collections = self.collections.saturating_sub(1);

        let db = &collection.namespace().db;
        if let Some(collections) = self.databases.get_mut(db) {
            *collections -= 1;
            if *collections == 0 {
                self.databases.remove(db);
            }
        }
    }
}

impl Collection {
    /// Its share of [`Live::documents`].
    pub fn live_documents(&self) -> u64 {
        if self.is_live { documents_of(self) } else { 0 }
    }
}

/// The documents that count: none of a capped collection, where the server removes documents by itself.
fn documents_of(collection: &Collection) -> u64 {
    if collection.is_capped() {
        0
    } else {
        collection.estimated_documents
    }
}

/// Whether a namespace holds data of users, not the server's own. Only the name counts, so that it can be asked for a
/// collection that the head does not have.
pub fn is_users(namespace: &Namespace) -> bool {
    let is_system = namespace.coll.starts_with("system.") && !namespace.coll.starts_with(BUCKETS);
    !matches!(namespace.db.as_str(), "admin" | "config" | "local") && !is_system && !namespace.is_internal()
}

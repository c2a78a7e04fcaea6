//! Collections at one instant, as dumps and loads read them.

use std::sync::Arc;

use async_trait::async_trait;
use bson::{Bson, Document, doc};
use bytes::Bytes;
use headwater_head::LostRange;
use headwater_model::owner::BUCKETS;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::definitions;
use crate::routing::Sharding;

pub use headwater_head::loss::shown_id;

/// One collection of the backup at the instant that is restored.
#[derive(Clone, Debug, PartialEq)]
pub struct PointInTimeCollection {
    /// Its name in the backup.
    pub namespace: Namespace,
    /// Its UUID in the backup. A restore gives it a new one, except into a new sharded cluster.
    pub uuid: CollectionUuid,
    /// `options` as listCollections gives them.
    pub options: Document,
    /// Index specifications as listIndexes gives them, `_id_` or the clustered index included. Decoded, each takes
    /// over a kilobyte, so copies of a collection share them.
    pub indexes: Arc<Vec<Document>>,
    /// Number of documents; exact unless [`PointInTimeCollection::is_estimate`], and always exact for a capped collection.
    pub documents: u64,
    /// Approximate size in bytes of BSON; exact for a capped collection that is read.
    pub bytes: u64,
    /// Whether `documents` is an estimate: so much changed since the collection was last written in one piece that its documents
    /// were not counted.
    pub is_estimate: bool,
    /// Whether the backup lacks its documents; see [`headwater_head::Collection::is_partial`].
    pub is_partial: bool,
    /// How it is sharded, if it is read from a whole cluster.
    pub sharding: Option<Arc<Sharding>>,
}

impl PointInTimeCollection {
    /// A collection without documents.
    pub fn empty(namespace: Namespace, uuid: CollectionUuid, options: Document, indexes: Vec<Document>) -> Self {
        PointInTimeCollection {
            namespace,
            uuid,
            options,
            indexes: indexes.into(),
            documents: 0,
            bytes: 0,
            is_estimate: false,
            is_partial: false,
            sharding: None,
        }
    }

    /// A collection without documents and indexes, whose UUID is the beginning of its name.
    #[cfg(test)]
    pub(crate) fn example(name: &str, options: Document) -> Self {
        let mut uuid = [0; 16];
        uuid[..name.len().min(16)].copy_from_slice(&name.as_bytes()[..name.len().min(16)]);
        Self::empty(
            Namespace::parse(name).unwrap(),
            CollectionUuid(uuid),
            options,
            Vec::new(),
        )
    }

    /// The number of its documents, unless that is an estimate.
    pub fn exact_count(&self) -> Option<u64> {
        (!self.is_estimate).then_some(self.documents)
    }

    /// Whether the order of its documents is part of its data.
    pub fn is_capped(&self) -> bool {
        truthy(&self.options, "capped")
    }

    /// Whether the server may drop the collection whenever it starts. Such collections are not restored.
    pub fn is_temporary(&self) -> bool {
        truthy(&self.options, "temp")
    }

    /// Whether the collection is clustered, that is, stores its documents in the order of `_id`.
    pub fn is_clustered(&self) -> bool {
        self.options.contains_key("clusteredIndex")
    }

    /// Changes the indexes. They stay shared with other collections if the change leaves them as they are.
    pub fn change_indexes(&mut self, change: impl FnOnce(&mut Vec<Document>)) {
        let mut changed = self.indexes.to_vec();
        change(&mut changed);
        if changed != *self.indexes {
            self.indexes = changed.into();
        }
    }
}

/// Reads a boolean option as the server does, which also accepts numbers.
pub(crate) fn truthy(options: &Document, name: &str) -> bool {
    match options.get(name) {
        Some(Bson::Boolean(b)) => *b,
        Some(Bson::Int32(n)) => *n != 0,
        Some(Bson::Int64(n)) => *n != 0,
        Some(Bson::Double(n)) => *n != 0.0,
        _ => false,
    }
}

/// A view, from a document of `system.views`.
#[derive(Clone, Debug, PartialEq)]
pub struct PointInTimeView {
    /// Its name.
    pub namespace: Namespace,
    /// The collection or view that it reads, in the same database.
    pub view_on: String,
    /// Its aggregation pipeline.
    pub pipeline: Vec<Bson>,
    /// Its collation, if it has one.
    pub collation: Option<Document>,
}

impl PointInTimeView {
    /// Reads a document of `system.views`; `None` if it does not define a view.
    pub fn read(document: &Document) -> Option<Self> {
        Some(PointInTimeView {
            namespace: Namespace::parse(document.get_str("_id").ok()?)?,
            view_on: document.get_str("viewOn").ok()?.to_owned(),
            pipeline: document.get_array("pipeline").ok()?.clone(),
            collation: document.get_document("collation").ok().cloned(),
        })
    }

    /// Its definition, as `create` takes it and `system.views` stores it.
    pub fn options(&self) -> Document {
        let mut options = doc! { "viewOn": &self.view_on, "pipeline": &self.pipeline };
        if let Some(collation) = &self.collation {
            options.insert("collation", collation.clone());
        }
        options
    }

    /// Whether the server made it for a time series. Users may define other views on the same buckets.
    pub fn is_of_series(&self) -> bool {
        self.view_on.strip_prefix(BUCKETS) == Some(&self.namespace.coll)
    }
}

/// One document as it is read from a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its position in the order of documents. Pass it to [`Source::rows`] to continue after this document. Opaque.
    pub key: Bytes,
    /// The raw document.
    pub doc: Bytes,
}

/// Why data of the backup cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// The collection is not in the backup at this instant.
    #[error("collection {0} is not in the backup at this point in time")]
    Unknown(CollectionUuid),
    /// A stored document is malformed.
    #[error("{namespace} holds a document that cannot be read: {detail}; run `headwater verify data NAME`")]
    Document {
        /// The collection.
        namespace: Namespace,
        /// What is wrong with the document.
        detail: String,
    },
    /// A block with documents is damaged or missing.
    #[error("{range} are lost, since the backup is damaged ({cause}); `restore --skip-damaged` restores the rest")]
    Lost {
        /// The documents.
        range: Box<LostRange>,
        /// What is wrong with the block.
        cause: String,
    },
    /// Another number of documents was read than the backup has counted.
    #[error(
        "{sent} documents of {namespace} were sent, but the backup has {expected}. This is damage, or a bug to report: run \
         `headwater verify data NAME --full`, and try another point in time"
    )]
    Miscounted {
        /// The collection.
        namespace: Namespace,
        /// How many documents were sent.
        sent: u64,
        /// How many the backup has, without those that were left out on purpose.
        expected: u64,
    },
    /// The store does not answer or is full. Reading can continue once that has changed.
    #[error("the backup cannot be read at present: {0}")]
    Away(String),
    /// A rule of the restore cannot be applied. The text has no value of a document.
    #[error("{0}")]
    Rule(String),
    /// The store or the head failed.
    #[error("the backup cannot be read: {0}")]
    Backup(String),
}

impl SourceError {
    /// A collection has a document that cannot be read.
    pub fn malformed(namespace: &Namespace, detail: impl ToString) -> SourceError {
        SourceError::Document {
            namespace: namespace.clone(),
            detail: detail.to_string(),
        }
    }
}

impl From<SourceError> for RequestError {
    fn from(error: SourceError) -> RequestError {
        let kind = match error {
            SourceError::Away(_) => RequestErrorKind::Unavailable,
            SourceError::Lost { .. } => RequestErrorKind::NotRestorable,
            SourceError::Rule(_) => RequestErrorKind::Invalid,
            _ => RequestErrorKind::Internal,
        };
        RequestError::new(kind, error.to_string())
    }
}

/// Reads the documents of one collection in batches.
#[async_trait]
pub trait Rows: Send {
    /// The next documents. An empty batch means the end of the collection. After [`SourceError::Lost`], the rows of one
    /// replica set go on behind that range.
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError>;

    /// How many stored documents it has left out on purpose so far, such as orphans or those that a filter rejects. `None` once
    /// it has skipped a lost range, whose size is unknown.
    fn passed_over(&self) -> Option<u64> {
        Some(0)
    }
}

/// All collections at one instant.
///
/// Implementations promise that the same instant gives the same rows in the same order every time. A capped collection gives its
/// documents in the order of insertion, any other collection in the order of keys.
#[async_trait]
pub trait Source: Send + Sync {
    /// All collections, internal ones included; views are documents in `system.views`.
    fn collections(&self) -> Vec<PointInTimeCollection>;

    /// What the backup was meant to have at this instant.
    fn filter(&self) -> NamespaceFilter {
        NamespaceFilter::default()
    }

    /// How many documents of a collection are stored, with those that its reader passes over; `None` without an exact count.
    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError>;

    /// The documents of a collection after the given key, or from the first.
    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError>;

    /// About one document for every `stride` bytes of a collection, as [`Source::rows`] would give it, but in any order and without
    /// a key to continue at. A source that cannot skip gives all.
    async fn sample<'a>(&'a self, uuid: CollectionUuid, _stride: u64) -> Result<Box<dyn Rows + 'a>, SourceError> {
        self.rows(uuid, None).await
    }
}

/// All documents of the collection with a name; `None` if there is none.
pub async fn rows_by_name<'a>(
    source: &'a (impl Source + ?Sized),
    name: &Namespace,
) -> Result<Option<Box<dyn Rows + 'a>>, SourceError> {
    match source
        .collections()
        .into_iter()
        .find(|collection| collection.namespace == *name)
    {
        Some(found) => source.rows(found.uuid, None).await.map(Some),
        None => Ok(None),
    }
}

/// All documents of a collection that is known to be small, such as accounts or settings.
pub async fn all_documents(source: &dyn Source, uuid: CollectionUuid) -> Result<Vec<Bytes>, SourceError> {
    let mut rows = source.rows(uuid, None).await?;
    let mut all = Vec::new();
    loop {
        let batch = rows.next_batch().await?;
        if batch.is_empty() {
            return Ok(all);
        }
        all.extend(batch.into_iter().map(|row| row.doc));
    }
}

/// The most views that are read, to bound memory; each is a document of some hundred bytes.
const VIEWS_MAX: usize = 100_000;

/// The views of all databases.
#[derive(Clone, Debug, Default)]
pub struct Views {
    /// The views that can be read.
    pub views: Vec<PointInTimeView>,
    /// The views whose definition is malformed, by their `_id`.
    pub unreadable: Vec<Namespace>,
    /// The databases of which some views are lost, each with its [`SourceError::Lost`].
    pub lost: Vec<(String, SourceError)>,
}

/// Reads the views of all databases.
pub async fn views(source: &dyn Source) -> Result<Views, SourceError> {
    let mut found = Views::default();
    for collection in source
        .collections()
        .iter()
        .filter(|collection| collection.namespace.coll == "system.views")
    {
        let damaged = |detail: String| SourceError::malformed(&collection.namespace, detail);
        let mut rows = source.rows(collection.uuid, None).await?;
        loop {
            let batch = match rows.next_batch().await {
                Err(lost @ SourceError::Lost { .. }) => {
                    found.lost.push((collection.namespace.db.clone(), lost));
                    break;
                }
                batch => batch?,
            };
            if batch.is_empty() {
                break;
            }

            for row in batch {
                let document = definitions::decode(&row.doc).map_err(damaged)?;
                match PointInTimeView::read(&document) {
                    Some(view) => found.views.push(view),
                    None => {
                        let name = document.get_str("_id").ok().and_then(Namespace::parse);
                        found
                            .unreadable
                            .push(name.unwrap_or_else(|| collection.namespace.clone()));
                    }
                }
            }

            if found.views.len() > VIEWS_MAX {
                return Err(damaged(format!("there are more than {VIEWS_MAX} views")));
            }
        }
    }
    Ok(found)
}

/// A source that holds all collections in memory: small ones, read from a file or built by the caller.
#[derive(Clone, Debug, Default)]
pub struct InMemoryCollections {
    collections: Vec<(PointInTimeCollection, Vec<Bytes>)>,
}

impl InMemoryCollections {
    const BATCH: usize = 100;

    /// Adds a collection with its documents in their order.
    pub fn with(self, mut collection: PointInTimeCollection, documents: Vec<Bytes>) -> Self {
        collection.documents = documents.len() as u64;
        collection.is_partial = false;
        collection.bytes = documents.iter().map(|document| document.len() as u64).sum();
        self.with_described(collection, documents)
    }

    /// The same for a collection that has its count and size already.
    pub fn with_described(mut self, collection: PointInTimeCollection, documents: Vec<Bytes>) -> Self {
        self.collections.push((collection, documents));
        self
    }
}

struct InMemoryRows<'a> {
    documents: &'a [Bytes],
    next: usize,
}

#[async_trait]
impl Rows for InMemoryRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let end = self.documents.len().min(self.next + InMemoryCollections::BATCH);
        let batch = (self.next..end)
            .map(|n| Row {
                key: Bytes::copy_from_slice(&(n as u64).to_be_bytes()),
                doc: self.documents[n].clone(),
            })
            .collect();
        self.next = end;
        Ok(batch)
    }
}

#[async_trait]
impl Source for InMemoryCollections {
    fn collections(&self) -> Vec<PointInTimeCollection> {
        self.collections
            .iter()
            .map(|(collection, _)| collection.clone())
            .collect()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        let mut all = self.collections.iter().map(|(collection, _)| collection);
        let collection = all.find(|collection| collection.uuid == uuid);
        Ok(collection.ok_or(SourceError::Unknown(uuid))?.exact_count())
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let (_, documents) = self
            .collections
            .iter()
            .find(|(collection, _)| collection.uuid == uuid)
            .ok_or(SourceError::Unknown(uuid))?;
        let next = match after.as_deref().and_then(|key| key.first_chunk::<8>()) {
            Some(key) => u64::from_be_bytes(*key) as usize + 1,
            None => 0,
        };
        Ok(Box::new(InMemoryRows {
            documents,
            next: next.min(documents.len()),
        }))
    }
}

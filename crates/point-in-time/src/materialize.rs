//! A source of collections at one instant, built from an image and the oplog after it.
//!
//! An [`Extent`] selects the collections whose documents are built. An *outline* has names, definitions and counts, but no
//! documents of user collections. Plans and name patterns use it, and a restore of some collections learns from it for which
//! UUIDs it has to replay the oplog.

mod advance;
mod detached;
mod parallel;
mod rows;
mod stand_in;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bson::{Bson, Document};
use bytes::Bytes;
use futures::future::BoxFuture;
use headwater_head::{ApplyError, CompactionJob, Count, Head, HeadError, Image, Keep, LostRange};
use headwater_host::Host;
use headwater_model::{BlockId, CollectionUuid, Namespace, NamespaceFilter, Optime, Ts, limits};
use headwater_oplog::interpret::Lookahead;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::touched;
use headwater_store::blocks::{Blocks, Fetched, ReadPattern, Reading};
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::{OplogReader, OplogStore, Selection, Skips};

use crate::definitions;
use crate::naming::Namespaces;
use crate::source::{PointInTimeCollection, Rows, Source, SourceError};
use rows::{CappedRows, KeyedRows, PickedRows, source_error};

pub use detached::{Detached, Recorder};
pub use stand_in::{Rebuilt, StandIn};

/// Why an instant cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum MaterializeError {
    /// The image shows a state from the middle of an initial sync.
    #[error("the image at {0} is not consistent and must not be restored; choose a later point in time")]
    Inconsistent(Optime),
    /// The oplog ends before the instant.
    #[error("the stored oplog ends at {tip}, before {until}; choose an earlier point in time")]
    OplogEnds {
        /// The last stored entry.
        tip: Ts,
        /// The requested instant.
        until: Ts,
    },
    /// The image is newer than the instant.
    #[error("the image at {at} lies after {until}; this is a bug in the plan, report it")]
    ImageTooNew {
        /// The optime of the image.
        at: Optime,
        /// The requested instant.
        until: Ts,
    },
    /// A stored entry cannot be read.
    #[error("the oplog after {after} cannot be read: {detail}; run `headwater verify data NAME`")]
    Entry {
        /// The last entry that was applied.
        after: Optime,
        /// What is wrong with the entry.
        detail: String,
    },
    /// An entry cannot be applied.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The head failed.
    #[error(transparent)]
    Head(#[from] HeadError),
    /// The oplog store failed.
    #[error(transparent)]
    Oplog(#[from] StoreError),
    /// A definition in the image is not valid BSON.
    #[error("the definition of {namespace} cannot be read: {detail}; run `headwater verify data NAME`")]
    Definition {
        /// The collection.
        namespace: Namespace,
        /// What is wrong with the definition.
        detail: String,
    },
}

/// Reads blocks from the repository, and writes new ones to scratch storage: nothing that a restore builds gets into the
/// repository.
struct Overlay {
    repository: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
}

impl Overlay {
    /// Reads each block from the store that has it.
    fn read_from_both<Block: Send + Sync + 'static>(
        &self,
        ids: Vec<BlockId>,
        read: impl Fn(&dyn Blocks, Vec<BlockId>) -> Reading<Block>,
    ) -> Reading<Block> {
        let is_in_scratch: Vec<bool> = ids.iter().map(|id| self.scratch.contains(*id)).collect();
        let ids_where = |wanted: bool| {
            Vec::from_iter(
                ids.iter()
                    .zip(&is_in_scratch)
                    .filter(|(_, is_new)| **is_new == wanted)
                    .map(|(id, _)| *id),
            )
        };

        let new = read(&*self.scratch, ids_where(true));
        let old = read(&*self.repository, ids_where(false));
        Box::pin(async move {
            let mut new = new.await.into_iter();
            let mut old = old.await.into_iter();
            is_in_scratch
                .into_iter()
                .map(|is_new| if is_new { new.next()? } else { old.next()? })
                .collect()
        })
    }
}

#[async_trait]
impl Blocks for Overlay {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        self.scratch.put(raw).await
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        if self.scratch.contains(id) {
            self.scratch.get(id).await
        } else {
            self.repository.get(id).await
        }
    }

    fn read_ahead(&self, ids: Vec<BlockId>, pattern: ReadPattern) -> Reading {
        self.read_from_both(ids, |blocks, ids| blocks.read_ahead(ids, pattern))
    }

    fn fetch_ahead(&self, ids: Vec<BlockId>) -> Reading<Fetched> {
        self.read_from_both(ids, |blocks, ids| blocks.fetch_ahead(ids))
    }

    fn contains(&self, id: BlockId) -> bool {
        self.scratch.contains(id) || self.repository.contains(id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        // Scratch blocks need not outlive the restore.
        Ok(())
    }
}

/// Which instant shows a transaction that was prepared before the instant and committed after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prepared {
    /// The transaction belongs to the instant of its commit entry. Used when an instant is a position in one oplog.
    AtEntry,
    /// The transaction belongs to its `commitTimestamp`. Used when an instant is a cluster time, so that all members of a sharded
    /// cluster agree.
    AtCommitTime,
}

/// All collections at one instant.
pub struct PointInTimeData {
    head: Head,
    collections: Vec<PointInTimeCollection>,
    source_version: String,
    undecided: Option<Undecided>,
    host: Option<Host>,
    stand_in: Option<StandIn>,
    /// Whether the readers of capped collections may write to scratch storage.
    sorts_in_scratch: bool,
}

/// Transactions of a sharded cluster that were prepared by an instant and whose outcome is not in the stored oplog. The
/// collections that were built contain none of them, but another shard may have committed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undecided {
    /// The number of transactions.
    pub count: usize,
    /// The entry that prepared the first of them. They do not affect any earlier instant.
    pub from: Ts,
}

impl Undecided {
    fn of(lookahead: &Lookahead) -> Option<Undecided> {
        let count = lookahead.undecided();
        lookahead.undecided_from().map(|from| Undecided { count, from })
    }
}

/// The collections whose documents are built.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Extent {
    /// All collections.
    #[default]
    Everything,
    /// Like `Everything`, but no collection is counted.
    Uncounted,
    /// These collections, and those whose documents define something: views, accounts, settings, routing tables, search
    /// indexes. All others are only counted, which takes no memory and a fraction of the time; their documents cannot
    /// be read.
    Only(BTreeSet<CollectionUuid>),
    /// Like `Only`, for readers that take only the first rows. Nothing is sorted for later ones, so scratch storage may be small.
    Sampled(BTreeSet<CollectionUuid>),
    /// Like `Only`, and also the collections that have one of these names in the image or when they are created. No collection
    /// is counted, since that reads every block that changed.
    Named(Namespaces, BTreeSet<CollectionUuid>),
    /// The documents with these keys in every collection, and those that define something. The replay leaves out the slices
    /// that [`select`] found for these keys. A capped collection may still have a document that its server had removed.
    Keys(BTreeSet<DocumentKey>, Skips),
    /// Like `Keys` without any: only names and definitions are right, and most slices stay unread.
    Definitions,
}

impl Extent {
    /// No user collection: only names, definitions and counts.
    pub fn outline() -> Extent {
        Extent::Only(BTreeSet::new())
    }
}

/// Selects the slices that a replay of the documents with these keys needs.
pub async fn select(
    oplog: &Arc<OplogStore>,
    after: Optime,
    until: Ts,
    keys: &BTreeSet<DocumentKey>,
) -> Result<Selection, StoreError> {
    let keys: Vec<&[u8]> = keys
        .iter()
        .map(DocumentKey::as_bytes)
        .chain([touched::EVERY_DOCUMENT])
        .collect();
    oplog.select(after, until, &keys, touched::keys).await
}

/// An instant, and what it is built from.
pub struct PointInTime<'a> {
    /// The image to start from.
    pub image: Image,
    /// The oplog to apply; may be `None` when `until` is the instant of the image itself.
    pub oplog: Option<&'a Arc<OplogStore>>,
    /// The last entry to apply.
    pub until: Ts,
    /// With [`Prepared::AtCommitTime`] the oplog is read beyond `until`, until the outcome of all transactions prepared by then
    /// is known.
    pub prepared: Prepared,
    /// The collections whose documents are built.
    pub extent: Extent,
}

/// Builds the collections at an instant. Data that do not fit into memory are written to `scratch`.
pub fn materialize(
    repository: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
    instant: PointInTime<'_>,
) -> BoxFuture<'_, Result<PointInTimeData, MaterializeError>> {
    Box::pin(materialize_unboxed(repository, scratch, instant))
}

async fn materialize_unboxed(
    repository: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
    instant: PointInTime<'_>,
) -> Result<PointInTimeData, MaterializeError> {
    let PointInTime {
        image,
        oplog,
        until,
        prepared,
        extent,
    } = instant;
    if image.consistent_from.is_none_or(|from| image.applied < from) {
        return Err(MaterializeError::Inconsistent(image.applied));
    }
    if image.applied.ts > until {
        return Err(MaterializeError::ImageTooNew {
            at: image.applied,
            until,
        });
    }

    let source_version = image.source_version.clone();
    let image_at = image.applied;
    let blocks: Arc<dyn Blocks> = Arc::new(Overlay { repository, scratch });
    let is_counted = matches!(extent, Extent::Everything | Extent::Only(_) | Extent::Sampled(_));
    let sorts_in_scratch = !matches!(extent, Extent::Sampled(_));

    let mut skips = Skips::default();
    let mut head = match extent {
        Extent::Everything | Extent::Uncounted => Head::open(blocks.clone(), image).await?,
        Extent::Keys(keys, unneeded) => {
            skips = unneeded;
            let mut head = Head::open(blocks.clone(), image).await?;
            head.follow_only(keys);
            head
        }
        Extent::Definitions => {
            if let Some(oplog) = oplog
                && image_at.ts < until
            {
                skips = select(oplog, image_at, until, &BTreeSet::new()).await?.skips;
            }
            let mut head = Head::open(blocks.clone(), image).await?;
            head.follow_only(BTreeSet::new());
            head
        }
        Extent::Only(wanted) | Extent::Sampled(wanted) => {
            let keep: Keep = Box::new(move |uuid, name| {
                wanted.contains(&uuid) || name.holds_definitions() || name.is_search_catalog()
            });
            Head::open_part(blocks.clone(), image, keep).await?
        }
        Extent::Named(names, wanted) => {
            let keep: Keep =
                Box::new(move |uuid, name| names.contains(name) || wanted.contains(&uuid) || name.holds_definitions());
            Head::open_part(blocks.clone(), image, keep).await?
        }
    };

    if image_at.ts < until {
        let oplog = oplog.ok_or(MaterializeError::OplogEnds {
            tip: image_at.ts,
            until,
        })?;
        let tip = oplog.range().map_or(image_at.ts, |(_, tip)| tip.ts);
        if tip < until {
            return Err(MaterializeError::OplogEnds { tip, until });
        }
        apply(&mut head, oplog.read(image_at).skipping(skips), until).await?;
    }

    let undecided = match (prepared, oplog) {
        (Prepared::AtCommitTime, Some(oplog)) => apply_prepared_transactions(&mut head, oplog, until).await?,
        (Prepared::AtCommitTime, None) => Undecided::of(&head.lookahead(until)),
        (Prepared::AtEntry, _) => None,
    };

    // Remove all that capped collections hold beyond their limits, with no slack.
    head.trim_capped(0).await?;
    // A scan refers to the changes in memory until it ends. Flush them first, so that long scans hold little.
    flush_memtable(&mut head, &blocks).await?;
    let collections = describe_all(&head, is_counted).await?;
    Ok(PointInTimeData {
        head,
        collections,
        source_version,
        undecided,
        host: None,
        stand_in: None,
        sorts_in_scratch,
    })
}

async fn describe_all(head: &Head, is_counted: bool) -> Result<Vec<PointInTimeCollection>, MaterializeError> {
    let mut collections = Vec::new();
    let mut known_indexes = BTreeMap::new();
    for collection in head.collections() {
        let count = if is_counted {
            head.count(collection.uuid()).await?
        } else {
            Count::default()
        };
        let mut description = described(collection, count)?;
        // Where there are thousands of collections, most have the same indexes, so they share one copy.
        let key = (description.is_clustered(), collection.indexes());
        description.indexes = Arc::clone(known_indexes.entry(key).or_insert(description.indexes));
        collections.push(description);
    }
    Ok(collections)
}

async fn apply(head: &mut Head, reader: OplogReader, until: Ts) -> Result<(), MaterializeError> {
    let mut entries = reader.entries(head.applied().ts, until);
    while let Some(slice) = entries.next().await? {
        for entry in slice {
            head.apply(entry)?;
        }
        limit_memtable(head).await?;
    }
    match entries.early_end() {
        Some(tip) => Err(MaterializeError::OplogEnds { tip, until }),
        None => Ok(()),
    }
}

/// Reads on after `until`, until every transaction that was prepared by then is decided, or the stored oplog ends.
pub async fn look_ahead(lookahead: &mut Lookahead, reader: OplogReader, until: Ts) -> Result<(), MaterializeError> {
    let after = reader.position();
    let mut entries = reader.entries(until, Ts::MAX);
    while lookahead.undecided() > 0
        && let Some(slice) = entries.next().await?
    {
        for entry in slice {
            lookahead.observe(&entry).map_err(|error| MaterializeError::Entry {
                after,
                detail: error.to_string(),
            })?;
        }
    }
    Ok(())
}

/// Applies the transactions that were prepared at or before `until` and have a commit timestamp up to there, wherever their
/// commit entries are in the oplog. Returns those whose outcome is not in the stored oplog; they count as not committed.
async fn apply_prepared_transactions(
    head: &mut Head,
    oplog: &Arc<OplogStore>,
    until: Ts,
) -> Result<Option<Undecided>, MaterializeError> {
    let mut lookahead = head.lookahead(until);
    match look_ahead(&mut lookahead, oplog.read(head.applied()), until).await {
        // A damaged or removed slice says as little about the outcome as a missing one.
        Err(MaterializeError::Oplog(StoreError::Damaged { .. } | StoreError::Refused { .. })) => {}
        outcome => outcome?,
    }

    let undecided = Undecided::of(&lookahead);
    head.commit_early(&lookahead.into_commits())?;
    Ok(undecided)
}

/// Flushes and compacts a head whose changes in memory have reached their budget.
pub async fn limit_memtable(head: &mut Head) -> Result<(), HeadError> {
    if head.memtable_bytes() >= limits::MEMTABLE_BUDGET_BYTES {
        flush_and_compact(head).await?;
    }
    Ok(())
}

async fn flush_and_compact(head: &mut Head) -> Result<(), HeadError> {
    let blocks = head.blocks();
    flush_memtable(head, &blocks).await?;

    // The head is read once, which merges its layers anyway. So only the compactions that cannot wait are run.
    for job in head
        .plan_compaction_of_new_layers()
        .into_iter()
        .filter(CompactionJob::must_shrink)
    {
        let done = job.run(blocks.clone()).await?;
        head.finish_compaction(done);
    }
    Ok(())
}

async fn flush_memtable(head: &mut Head, blocks: &Arc<dyn Blocks>) -> Result<(), HeadError> {
    if let Some(job) = head.begin_flush() {
        let done = job.run(blocks.clone()).await?;
        head.finish_flush(done);
    }
    Ok(())
}

/// Marks the clustered index as `listIndexes` does. The oplog has the index as the user requested it, without `clustered`.
fn mark_clustered(index: &mut Document) {
    // A hashed index on `_id` is not the clustered one.
    let ascends = |value: &Bson| value.as_i32() == Some(1) || value.as_i64() == Some(1) || value.as_f64() == Some(1.0);
    let on_id = index
        .get_document("key")
        .is_ok_and(|key| key.len() == 1 && key.get("_id").is_some_and(ascends));
    if on_id && !index.contains_key("clustered") {
        index.insert("clustered", true);
    }
}

/// A collection of a head, as a source shows it.
pub fn described(
    collection: &headwater_head::Collection,
    count: Count,
) -> Result<PointInTimeCollection, MaterializeError> {
    let namespace = collection.namespace().clone();
    let document = |raw: &Bytes| {
        definitions::decode(raw).map_err(|detail| MaterializeError::Definition {
            namespace: namespace.clone(),
            detail,
        })
    };

    let options = document(collection.options())?;
    let mut indexes = collection
        .indexes()
        .iter()
        .map(document)
        .collect::<Result<Vec<_>, _>>()?;
    if options.contains_key("clusteredIndex") {
        indexes.iter_mut().for_each(mark_clustered);
    }

    Ok(PointInTimeCollection {
        uuid: collection.uuid(),
        options,
        indexes: indexes.into(),
        documents: count.documents,
        bytes: count.bytes,
        is_estimate: !count.is_exact,
        namespace: namespace.clone(),
        is_partial: collection.is_partial(),
        sharding: None,
    })
}

impl PointInTimeData {
    /// Lets [`Source::rows`] decode large collections on all cores.
    pub fn decoding_in(self, host: Host) -> PointInTimeData {
        let host = Some(host);
        PointInTimeData { host, ..self }
    }

    /// Lets [`Source::rows`] turn to another image where this one is damaged.
    pub fn with_stand_in(self, stand_in: StandIn) -> PointInTimeData {
        let stand_in = Some(stand_in);
        PointInTimeData { stand_in, ..self }
    }

    /// What [`Source::rows`] lacks, if this image has lost the joined ranges `own`, and its stand-in the `others`.
    pub fn lost_by_both(&self, own: &[LostRange], others: &[LostRange]) -> Vec<LostRange> {
        let of_collection = |own: &[LostRange]| {
            let uuid = own[0].collection;
            let is_capped = self
                .head
                .collection(uuid)
                .is_some_and(|collection| collection.is_capped());
            let others = Vec::from_iter(others.iter().filter(|other| other.collection == uuid).cloned());
            stand_in::lost_by_both(own, &others, is_capped)
        };
        let by_collection = own.chunk_by(|range, next| range.collection == next.collection);
        by_collection.flat_map(of_collection).collect()
    }

    /// The last entry that is applied.
    pub fn at(&self) -> Optime {
        self.head.applied()
    }

    /// The transactions whose outcome is unknown at this instant.
    pub fn undecided(&self) -> Option<Undecided> {
        self.undecided
    }

    /// `buildInfo.version` of the source.
    pub fn source_version(&self) -> &str {
        &self.source_version
    }

    /// The collections with these names whose documents were not built.
    pub fn without_documents(&self, names: &Namespaces) -> BTreeSet<CollectionUuid> {
        let unbuilt = self
            .head
            .collections()
            .filter(|collection| !collection.keeps_documents());
        unbuilt
            .filter(|collection| names.contains(collection.namespace()))
            .map(|collection| collection.uuid())
            .collect()
    }

    /// Like [`Source::rows`] of a capped collection, for a reader that takes only the first of them.
    pub fn first_capped_rows(&self, uuid: CollectionUuid, after: Option<Bytes>) -> impl Rows {
        let may_spill = false;
        CappedRows::new(&self.head, uuid, after, may_spill)
    }

    /// The head, to apply more of the oplog to it.
    pub fn into_head(self) -> Head {
        self.head
    }

    /// The head itself, for callers that read it in other ways.
    pub fn head(&self) -> &Head {
        &self.head
    }
}

#[async_trait]
impl Source for PointInTimeData {
    fn filter(&self) -> NamespaceFilter {
        self.head.filter().clone()
    }

    fn collections(&self) -> Vec<PointInTimeCollection> {
        self.collections.clone()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        // The descriptions follow the order of the head, which is that of the UUIDs.
        let described = self
            .collections
            .binary_search_by_key(&uuid, |collection| collection.uuid);
        if let Some(exact) = described.ok().and_then(|index| self.collections[index].exact_count()) {
            return Ok(Some(exact));
        }

        // Some extents count nothing in advance.
        let count = self.head.count(uuid).await.map_err(source_error)?;
        Ok(count.is_exact.then_some(count.documents))
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let capped = self
            .head
            .collection(uuid)
            .ok_or(SourceError::Unknown(uuid))?
            .is_capped();
        let rows: Box<dyn Rows + 'a> = if capped {
            Box::new(CappedRows::new(&self.head, uuid, after.clone(), self.sorts_in_scratch))
        } else {
            Box::new(KeyedRows::new(&self.head, uuid, after.clone(), self.host.as_ref()).map_err(source_error)?)
        };

        Ok(match &self.stand_in {
            Some(stand_in) if capped => stand_in.replacing(rows, uuid, after),
            Some(stand_in) => stand_in.filling(rows, uuid, after),
            None => rows,
        })
    }

    async fn sample<'a>(&'a self, uuid: CollectionUuid, stride: u64) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let keys = self.head.sample_keys(uuid, stride).await.map_err(source_error)?;
        Ok(Box::new(PickedRows::new(&self.head, uuid, keys)))
    }
}

#[cfg(test)]
mod tests;

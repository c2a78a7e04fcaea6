//! Reading a collection: its stack is merged, pending changes are applied, and documents come in the order of keys.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use headwater_model::{CollectionUuid, Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_store::blocks::Blocks;

use crate::collection::Collection;
use crate::error::HeadError;
use crate::loss::LostRange;
use crate::merge::{Merge, Run, Step};
use crate::stack;
use crate::tree::{self, Cursor, Expected};
use crate::yield_budget::YieldBudget;

/// Layers in which a lookup searches at once, since each search waits for a few reads in turn.
const LOOKUP_LAYERS_AT_ONCE: usize = 16;

/// The documents of a collection as they were when the scan began; entries applied later do not show.
///
/// Holds some leaves of each layer in memory, and keeps the tables alive that existed when it began. Flush before a
/// long scan, or their memory is not freed until it ends.
pub struct Scan {
    source: Source,
    merge: Merge<Record>,
    yield_budget: YieldBudget,
}

/// What a scan needs of its collection, apart from the records.
#[derive(Clone)]
pub(crate) struct Source {
    uuid: CollectionUuid,
    namespace: Namespace,
    /// See [`Collection::lost_subtrees`].
    has_omissions: bool,
}

impl Source {
    pub(crate) fn of(collection: &Collection) -> Source {
        Source {
            uuid: collection.uuid(),
            namespace: collection.namespace().clone(),
            has_omissions: collection.lost_subtrees.is_some(),
        }
    }
}

/// A document of a scan: its key, its BSON, and its place in natural order (0 if the collection is not capped).
pub type Scanned = (DocumentKey, Bytes, u64);

/// Counts and hash of a collection, which validation compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The number of documents.
    pub documents: u64,
    /// Their bytes of BSON.
    pub bytes: u64,
    /// BLAKE3 over all documents, concatenated in the order of keys.
    pub hash: [u8; 32],
}

impl Scan {
    pub(crate) fn new(
        blocks: &Arc<dyn Blocks>,
        collection: &Collection,
        from: Option<DocumentKey>,
        expected: Expected,
    ) -> Scan {
        Scan::of_runs(Source::of(collection), runs(blocks, collection, from, expected))
    }

    pub(crate) fn of_runs(source: Source, runs: Vec<Run<Record>>) -> Scan {
        Scan {
            source,
            merge: Merge::new(runs),
            yield_budget: YieldBudget::default(),
        }
    }

    /// The next documents, about a mebibyte of them; empty at the end. All documents before a lost range are returned before
    /// its [`HeadError::Lost`].
    pub async fn next_batch(&mut self) -> Result<Vec<Scanned>, HeadError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < limits::SCAN_BATCH_BYTES {
            let step = match self.merge.next(|_, _, _| false).await {
                Ok(Some(step)) => step,
                Ok(None) => break,
                // The next call meets the loss again, and reports it.
                Err(error) if error.is_loss() && !batch.is_empty() => break,
                Err(error) => return Err(self.with_lost_range(error)),
            };
            if let Some(scanned) = self.document(step)? {
                bytes += scanned.1.len();
                batch.push(scanned);
            }
            self.yield_budget.step().await;
        }
        Ok(batch)
    }

    /// The next document up to the key `last`, without gathering a batch. After `None` the scan must not be used.
    pub async fn next_up_to(&mut self, last: Option<&DocumentKey>) -> Result<Option<Scanned>, HeadError> {
        loop {
            let next = self.merge.next(|_, _, _| false).await;
            let step = match next.map_err(|error| self.with_lost_range(error)) {
                // A loss beyond `last` does not concern this caller.
                Err(HeadError::Lost { range, .. }) if last.is_some() && range.after.as_ref() >= last => None,
                step => step?,
            };
            let is_wanted = |step: &Step<Record>| match step {
                Step::Record { key, .. } => last.is_none_or(|last| *key <= last.0),
                Step::Subtree { .. } => false,
            };
            let Some(step) = step.filter(is_wanted) else {
                return Ok(None);
            };

            self.yield_budget.step().await;
            if let Some(scanned) = self.document(step)? {
                return Ok(Some(scanned));
            }
        }
    }

    /// Continues after a range that this scan has reported as lost.
    pub fn skip(&mut self, lost: &LostRange) {
        self.merge.skip_through(&lost.until.0);
    }

    fn with_lost_range(&self, error: HeadError) -> HeadError {
        error.with_lost_range(self.source.uuid, &self.source.namespace, self.merge.hole())
    }

    /// Composes the records of one key; `None` if they give no document.
    fn document(&self, step: Step<Record>) -> Result<Option<Scanned>, HeadError> {
        let Step::Record { key, oldest, newer } = step else {
            return Ok(None);
        };

        let record = stack::compose_all(self.source.uuid, &key, oldest.1, newer);
        match record.and_then(|record| stack::resolve(self.source.uuid, &key, record)) {
            Ok(ResolvedRecord::Document { doc, place }) => Ok(Some((DocumentKey(key), doc, place))),
            Ok(_) => Ok(None),
            // An omitted subtree may have had the version that this change was made for.
            Err(HeadError::Change { .. }) if self.source.has_omissions => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads to the end and returns counts and hash.
    pub async fn digest(mut self) -> Result<Digest, HeadError> {
        let mut documents = 0;
        let mut bytes = 0;
        let mut hasher = blake3::Hasher::new();
        loop {
            let batch = self.next_batch().await?;
            if batch.is_empty() {
                return Ok(Digest {
                    documents,
                    bytes,
                    hash: *hasher.finalize().as_bytes(),
                });
            }
            for (_, doc, _) in batch {
                documents += 1;
                bytes += doc.len() as u64;
                hasher.update(&doc);
            }
        }
    }
}

/// Some documents of a collection as they were at one position; entries applied later do not show.
pub struct Lookup {
    blocks: Arc<dyn Blocks>,
    /// All layers, and of the tables only the records of these documents.
    collection: Collection,
}

impl Lookup {
    pub(crate) fn new(
        blocks: &Arc<dyn Blocks>,
        original: &Collection,
        keys: &[DocumentKey],
    ) -> Result<Lookup, HeadError> {
        let mut collection = Collection::new(original.definition(), original.generation);
        collection.lost_subtrees.clone_from(&original.lost_subtrees);
        for table in original.tables() {
            for (key, record) in keys.iter().filter_map(|key| Some((key, table.get(&key.0)?))) {
                let put = collection.put(key.0.clone(), record, None);
                put.map_err(|error| HeadError::change(original.uuid(), &key.0, error))?;
            }
        }

        let blocks = blocks.clone();
        Ok(Lookup { blocks, collection })
    }

    /// One of the documents that this lookup was made for.
    pub async fn get(&self, key: &DocumentKey) -> Result<Option<Bytes>, HeadError> {
        match document(&self.blocks, &self.collection, key).await {
            Err(HeadError::Change { .. }) if self.collection.lost_subtrees.is_some() => Ok(None),
            found => found,
        }
    }
}

/// One document, with its pending changes applied.
pub(crate) async fn document(
    blocks: &Arc<dyn Blocks>,
    collection: &Collection,
    key: &DocumentKey,
) -> Result<Option<Bytes>, HeadError> {
    let Some(record) = record_of(blocks, collection, key).await? else {
        return Ok(None);
    };
    Ok(match stack::resolve(collection.uuid(), &key.0, record)? {
        ResolvedRecord::Document { doc, .. } => Some(doc),
        ResolvedRecord::Absent | ResolvedRecord::Missing(_) => None,
    })
}

/// The stack of a collection, oldest first, starting at `from`.
pub(crate) fn runs(
    blocks: &Arc<dyn Blocks>,
    collection: &Collection,
    from: Option<DocumentKey>,
    expected: Expected,
) -> Vec<Run<Record>> {
    let from = from.map(|key| key.0);
    let roots = collection.layers.iter().map(|layer| &layer.root);
    let in_memory = collection.tables().map(|table| {
        let records = table.iter_from(from.as_ref());
        let records = records.map(|(key, held)| (Bytes::copy_from_slice(key), held.to_record()));
        Run::memory(records.collect())
    });

    let cursors = tree::cursors(blocks, roots, from.as_ref(), expected).into_iter();
    let layers = cursors.map(|cursor| Run::Tree(cursor.omitting(collection.lost_subtrees.clone())));
    layers.chain(in_memory).collect()
}

/// Everything that the stack holds for one document; `None` if nothing. What lies below its newest whole version is ignored,
/// even if it is lost.
pub(crate) async fn record_of(
    blocks: &Arc<dyn Blocks>,
    collection: &Collection,
    key: &DocumentKey,
) -> Result<Option<Record>, HeadError> {
    let uuid = collection.uuid();
    let tables = collection.tables().rev();
    let in_memory: Vec<Record> = tables.filter_map(|table| table.get(&key.0)).collect();

    let find = |at: usize| async move {
        let cursor = Cursor::new(blocks.clone(), Some(&collection.layers[at].root), Some(key.0.clone()));
        let mut cursor = cursor.omitting(collection.lost_subtrees.clone());
        let found = cursor.find(&key.0).await;
        found.map_err(|error| error.with_lost_range(uuid, collection.namespace(), cursor.hole().as_ref()))
    };
    let newest_first = stream::iter((0..collection.layers.len()).rev());
    let in_layers = newest_first.map(find).buffered(LOOKUP_LAYERS_AT_ONCE);
    stack::compose_newest(uuid, &key.0, in_memory, in_layers).await
}

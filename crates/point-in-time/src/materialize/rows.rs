//! Reads the documents of a collection in the order in which a restore gives them: by key, or in the order of insertion.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_set};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use headwater_head::{Head, HeadError, Scan, Scanned};
use headwater_host::Host;
use headwater_model::{CollectionUuid, limits};
use headwater_oplog::key::DocumentKey;
use headwater_store::objects::StoreError;

use super::parallel::ParallelRanges;
use crate::source::{Row, Rows, SourceError};
use crate::spool::{self, Spool};

pub(super) fn source_error(error: HeadError) -> SourceError {
    match error {
        HeadError::Store(error @ (StoreError::Unavailable { .. } | StoreError::Full(_) | StoreError::Archived(_))) => {
            SourceError::Away(error.to_string())
        }
        HeadError::Lost { range, cause } => SourceError::Lost { range, cause },
        other => SourceError::Backup(other.to_string()),
    }
}

/// The next documents of a scan. After a lost range, the next call goes on behind it.
async fn read_scan(scan: &mut Scan) -> Result<Vec<Scanned>, SourceError> {
    let batch = scan.next_batch().await;
    if let Err(HeadError::Lost { range, .. }) = &batch {
        scan.skip(range);
    }
    batch.map_err(source_error)
}

enum Reader<'a> {
    Parallel(ParallelRanges<'a>),
    /// Also replaces the parallel reader after an error, since only a scan names a lost range and continues after it.
    Serial(Scan),
    Ended,
}

/// Reads documents in the order of keys.
pub(super) struct KeyedRows<'a> {
    head: &'a Head,
    uuid: CollectionUuid,
    /// The first key that no range has returned.
    from: Option<DocumentKey>,
    reader: Reader<'a>,
}

impl<'a> KeyedRows<'a> {
    /// The documents after a key, or all. With a host, they are decoded on all cores.
    pub fn new(
        head: &'a Head,
        uuid: CollectionUuid,
        after: Option<Bytes>,
        host: Option<&'a Host>,
    ) -> Result<Self, HeadError> {
        let from = after.map(|after| DocumentKey(after).successor());
        let reader = match host {
            Some(host) => {
                let ranges = head.ranges(uuid, from.clone(), limits::SCAN_BATCH_BYTES as u64)?;
                Reader::Parallel(ParallelRanges::new(host, ranges))
            }
            None => Reader::Serial(head.scan_to_end(uuid, from.clone())?),
        };
        Ok(KeyedRows {
            head,
            uuid,
            from,
            reader,
        })
    }

    async fn next_documents(&mut self) -> Result<Vec<Scanned>, SourceError> {
        loop {
            let ranges = match &mut self.reader {
                Reader::Parallel(ranges) => ranges,
                Reader::Serial(scan) => return read_scan(scan).await,
                Reader::Ended => return Ok(Vec::new()),
            };
            let Some((documents, last)) = ranges.next().await else {
                self.reader = Reader::Serial(
                    self.head
                        .scan_to_end(self.uuid, self.from.clone())
                        .map_err(source_error)?,
                );
                continue;
            };

            match last {
                Some(last) => self.from = Some(last.successor()),
                None => self.reader = Reader::Ended,
            }
            if !documents.is_empty() {
                return Ok(documents);
            }
        }
    }
}

#[async_trait]
impl Rows for KeyedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let documents = self.next_documents().await?.into_iter();
        Ok(documents.map(|(key, doc, _)| Row { key: key.0, doc }).collect())
    }
}

/// Reads the documents with some keys, as far as they exist.
pub(super) struct PickedRows<'a> {
    head: &'a Head,
    uuid: CollectionUuid,
    keys: btree_set::IntoIter<DocumentKey>,
}

impl<'a> PickedRows<'a> {
    /// Each document costs a request to the store, and may have 16 MiB.
    const AT_ONCE: usize = 8;

    pub fn new(head: &'a Head, uuid: CollectionUuid, keys: BTreeSet<DocumentKey>) -> Self {
        let keys = keys.into_iter();
        PickedRows { head, uuid, keys }
    }
}

#[async_trait]
impl Rows for PickedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let mut rows = Vec::new();
        while rows.is_empty() && self.keys.len() > 0 {
            let keys = Vec::from_iter(self.keys.by_ref().take(Self::AT_ONCE));
            let reads = Vec::from_iter(keys.iter().map(|key| self.head.get(self.uuid, key)));
            let documents = try_join_all(reads).await.map_err(source_error)?;

            let found = keys.into_iter().zip(documents);
            rows.extend(found.filter_map(|(key, doc)| Some(Row { key: key.0, doc: doc? })));
        }
        Ok(rows)
    }
}

/// A document's number in the order of insertion, and its key.
type InsertionKey = (u64, Bytes);

/// Reads documents in the order of insertion, while the head stores them by key. One scan keeps the oldest documents in memory, as
/// many as fit into the budget, and sorts the others in scratch storage. Where that is full or not wanted, further scans find them.
pub(super) struct CappedRows<'a> {
    head: &'a Head,
    uuid: CollectionUuid,
    last_returned: Option<InsertionKey>,
    /// The documents that the last scan has picked, and that were not returned yet.
    waiting: BTreeMap<InsertionKey, Bytes>,
    /// The newer documents, if the scan could keep them.
    spilled: Option<spool::Rows>,
    may_spill: bool,
    /// The lost ranges that the last scan has met, and that were not reported yet.
    lost: VecDeque<SourceError>,
    /// Whether no further scan is needed once `waiting` and `spilled` are empty.
    is_last_scan: bool,
    budget: usize,
}

impl<'a> CappedRows<'a> {
    /// Documents after the one with the row key `after`, or all.
    pub fn new(head: &'a Head, uuid: CollectionUuid, after: Option<Bytes>, may_spill: bool) -> Self {
        let last_returned = after.as_deref().and_then(insertion_key);
        CappedRows {
            head,
            uuid,
            last_returned,
            waiting: BTreeMap::new(),
            spilled: None,
            may_spill,
            lost: VecDeque::new(),
            is_last_scan: false,
            budget: limits::CAPPED_SORT_BYTES.get(),
        }
    }

    #[cfg(test)]
    pub fn with_budget(self, budget: usize) -> Self {
        CappedRows { budget, ..self }
    }

    /// Fills `waiting` with the oldest documents after `last_returned` that fit into the budget.
    async fn scan_once(&mut self) -> Result<(), SourceError> {
        let mut scan = self.head.scan(self.uuid, None).map_err(source_error)?;
        let mut bytes = 0;
        // Nothing newer than this document may be kept, even if it fits: the next scan begins after the newest one that was kept.
        let mut oldest_deferred: Option<InsertionKey> = None;
        let mut deferred = self.may_spill.then(|| Spool::new(&self.head.blocks()));

        loop {
            let batch = match read_scan(&mut scan).await {
                Err(lost @ SourceError::Lost { .. }) => {
                    self.lost.push_back(lost);
                    continue;
                }
                batch => batch.inspect_err(|_| self.waiting.clear())?,
            };
            if batch.is_empty() {
                break;
            }

            for (key, doc, sequence) in batch {
                let at = (sequence, key.0);
                if self.last_returned.as_ref().is_some_and(|last| at <= *last) {
                    continue;
                }
                if oldest_deferred.as_ref().is_some_and(|oldest| at > *oldest) {
                    spill(&mut deferred, &at, &doc).await;
                    continue;
                }

                bytes += doc.len();
                self.waiting.insert(at, doc);
                while bytes > self.budget
                    && self.waiting.len() > 1
                    && let Some((newest_key, newest)) = self.waiting.pop_last()
                {
                    limits::CAPPED_SORT_BYTES.note_crossing();
                    bytes -= newest.len();
                    spill(&mut deferred, &newest_key, &newest).await;
                    oldest_deferred = Some(newest_key);
                }
            }
        }

        self.may_spill = deferred.is_some();
        self.is_last_scan = self.may_spill || oldest_deferred.is_none();
        self.spilled = deferred.map(|spool| spool.finish().read());
        Ok(())
    }

    /// The next document that the last scan has kept.
    async fn next_kept(&mut self) -> Option<(InsertionKey, Bytes)> {
        if let Some(oldest) = self.waiting.pop_first() {
            return Some(oldest);
        }
        let Ok(row) = self.spilled.as_mut()?.next().await else {
            // The backup still has what scratch storage has lost.
            (self.spilled, self.may_spill, self.is_last_scan) = (None, false, false);
            return None;
        };
        let (key, doc) = row?;
        Some((insertion_key(&key)?, doc))
    }
}

/// Adds a document to a spool, or gives the spool up.
async fn spill(spool: &mut Option<Spool>, at: &InsertionKey, doc: &[u8]) {
    if let Some(open) = spool
        && open.push(row_key(at).into(), doc.to_vec()).await.is_err()
    {
        *spool = None;
    }
}

#[async_trait]
impl Rows for CappedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        loop {
            if let Some(lost) = self.lost.pop_front() {
                return Err(lost);
            }
            while bytes < limits::MIB
                && let Some((at, doc)) = self.next_kept().await
            {
                bytes += doc.len();
                rows.push(Row { key: row_key(&at), doc });
                self.last_returned = Some(at);
            }

            if !rows.is_empty() || self.is_last_scan {
                return Ok(rows);
            }
            self.scan_once().await?;
        }
    }
}

/// The key of a row: eight bytes of its number in the order of insertion, and then the document's key.
fn row_key(at: &InsertionKey) -> Bytes {
    let (sequence, document_key) = at;
    [&sequence.to_be_bytes()[..], &document_key[..]].concat().into()
}

/// The inverse of [`row_key`].
fn insertion_key(row_key: &[u8]) -> Option<InsertionKey> {
    let (sequence, key) = row_key.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*sequence), Bytes::copy_from_slice(key)))
}

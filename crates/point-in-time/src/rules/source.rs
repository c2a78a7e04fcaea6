//! A source with rules. Rows keep the keys of the backup, so that a restore can resume.
//!
//! Each batch is filtered, reduced to the fields of `only`, and masked. Meanwhile a *tally* counts what the rule meets,
//! from which `doubts` judges the rule. No error of this file may quote a document, since the rules exist to hide its
//! values.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter, limits};
use headwater_oplog::raw;
use headwater_query::QueryError;
use parking_lot::Mutex;

use super::doubts::{RuleRun, Tally};
use super::excluded::{Paths, Watch};
use super::gridfs::{FILES_ID, FileId};
use super::set::{Action, RuleSet};
use crate::census;
use crate::source::{PointInTimeCollection, Row, Rows, Source, SourceError};

/// The message that replaces an error of the query language, since that may quote a value which the rules must hide.
const QUERY_FAILED: &str = "the rule fails on a document; `query` with the same filter shows why";

/// The documents of a source that rules keep, masked. Collections of the server itself have no rule.
pub struct Ruled {
    source: Arc<dyn Source>,
    /// The rule of each collection.
    pub rules: RuleSet,
    /// The counts of the collections that were read from their first document to their last.
    tallies: Mutex<BTreeMap<CollectionUuid, Tally>>,
    /// Where the kept documents so far have excluded ids.
    pub(super) watches: Mutex<BTreeMap<CollectionUuid, Watch>>,
}

impl Ruled {
    /// Reads the capped collections with masks once: their pseudonyms may be longer than the values, and a target must make room.
    pub async fn new(source: Arc<dyn Source>, rules: RuleSet) -> Result<Ruled, SourceError> {
        let masked = rules.masked();
        let ruled = Ruled::unmeasured(source, rules);
        for collection in ruled.source.collections() {
            if collection.is_capped() && masked.contains(&collection.uuid) {
                // This records the size after masking in `tallies`, from which `collections` reports it.
                ruled.run_to_end(collection.uuid).await?;
            }
        }
        Ok(ruled)
    }

    /// Reads nothing, so the sizes of capped collections are those before the masks.
    pub fn unmeasured(source: Arc<dyn Source>, rules: RuleSet) -> Ruled {
        Ruled {
            source,
            watches: Mutex::new(rules.watches.clone()),
            rules,
            tallies: Mutex::default(),
        }
    }

    /// Whether the rules may change or leave out a document of this collection.
    pub fn affects(&self, uuid: CollectionUuid) -> bool {
        let applied = self.rules.collections.get(&uuid);
        applied.is_some_and(|applied| !matches!(applied.action, Action::Keep))
    }

    fn empties(&self, uuid: CollectionUuid) -> bool {
        let applied = self.rules.collections.get(&uuid);
        applied.is_some_and(|applied| matches!(applied.action, Action::Empty))
    }

    /// What the rules make of one document; `None` if they leave it out. A GridFS chunk is not checked against its file.
    pub fn document(&self, uuid: CollectionUuid, doc: Bytes) -> Result<Option<Bytes>, SourceError> {
        let Some(run) = self.new_run(uuid) else {
            // The rule looks at no document: it either empties the collection, or keeps it as it is.
            return Ok(if self.affects(uuid) { None } else { Some(doc) });
        };

        // The row is passed in below, so this reader needs no rows of its own.
        let applied = run.applied;
        let mut reader = RuledRows {
            ruled: self,
            uuid,
            is_from_start: false,
            rows: Box::new(NoRows),
            kept_files: None,
            run,
        };

        let row = Row { key: Bytes::new(), doc };
        let mut kept = reader
            .filter_batch(vec![row])
            .map_err(|_| rule_error(&applied.name, QUERY_FAILED))?;
        reader
            .project_and_mask(&mut kept)
            .map_err(|reason| rule_error(&applied.name, &reason))?;
        Ok(kept.pop().map(|row| row.doc))
    }

    /// Looks for excluded ids in documents that are kept.
    fn look_at(&self, uuid: CollectionUuid, kept: &[Row], paths: Paths) {
        if let Some(watch) = self.watches.lock().get_mut(&uuid) {
            for row in kept {
                self.rules.excluded.look_at(&row.doc, paths, watch);
            }
        }
    }

    fn note_end(&self, uuid: CollectionUuid) {
        if let Some(watch) = self.watches.lock().get_mut(&uuid) {
            watch.is_whole = true;
        }
    }

    /// The rule of a collection with an empty tally; `None` if the collection is kept or emptied as a whole.
    fn new_run(&self, uuid: CollectionUuid) -> Option<RuleRun<'_>> {
        let applied = self.rules.collections.get(&uuid)?;
        let rewrite = applied.rewrite()?;
        Some(RuleRun {
            applied,
            rewrite,
            tally: Tally::new(rewrite),
        })
    }

    /// Reads a collection through its rule; `None` if that rule looks at no document.
    pub(super) async fn open(
        &self,
        uuid: CollectionUuid,
        after: Option<Bytes>,
    ) -> Result<Option<RuledRows<'_>>, SourceError> {
        let Some(run) = self.new_run(uuid) else {
            return Ok(None);
        };
        Ok(Some(RuledRows {
            ruled: self,
            uuid,
            is_from_start: after.is_none(),
            rows: self.source.rows(uuid, after).await?,
            kept_files: None,
            run,
        }))
    }

    /// The tally of a whole collection. Reads it again unless it was read from start to end, which a resumed restore has not.
    pub(super) async fn run_to_end(&self, uuid: CollectionUuid) -> Result<Option<RuleRun<'_>>, SourceError> {
        let known = self.tallies.lock().get(&uuid).cloned();
        if let Some(tally) = known {
            return Ok(self.new_run(uuid).map(|run| RuleRun { tally, ..run }));
        }

        let Some(mut rows) = self.open(uuid, None).await? else {
            return Ok(None);
        };
        while rows.read_batch().await?.is_some() {}
        Ok(Some(rows.run))
    }

    /// The sorted ids of the GridFS files that their rule keeps, before any mask.
    async fn kept_files(&self, uuid: CollectionUuid) -> Result<Vec<FileId>, SourceError> {
        let files = self.rules.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        let mut ids = Vec::new();
        if matches!(files.action, Action::Empty) {
            return Ok(ids);
        }

        let mut rows = self.source.rows(uuid, None).await?;
        loop {
            let batch = rows
                .next_batch()
                .await
                .map_err(|error| without_ids(&files.name, error))?;
            if batch.is_empty() {
                ids.sort_unstable();
                return Ok(ids);
            }

            for row in batch {
                let is_kept = files.rewrite().map_or(Ok(true), |rewrite| rewrite.keeps(&row.doc));
                if is_kept.map_err(|_| rule_error(&files.name, QUERY_FAILED))? {
                    let id = raw::id_of(&row.doc).and_then(FileId::of);
                    ids.push(id.map_err(|error| SourceError::malformed(&files.name, error))?);
                }
            }
        }
    }
}

fn rule_error(name: &Namespace, reason: &str) -> SourceError {
    SourceError::Rule(format!("{name}: {reason}"))
}

/// Replaces the text of an error, since it may name a document by an `_id` that the rules hide.
fn without_ids(name: &Namespace, error: SourceError) -> SourceError {
    match error {
        SourceError::Away(_) => error,
        SourceError::Lost { .. } => rule_error(name, "some documents are lost; --skip-damaged restores the rest"),
        _ => rule_error(name, "a document cannot be read; run `headwater verify data NAME`"),
    }
}

#[async_trait]
impl Source for Ruled {
    fn filter(&self) -> NamespaceFilter {
        self.source.filter()
    }

    fn collections(&self) -> Vec<PointInTimeCollection> {
        let mut all = self.source.collections();
        let tallies = self.tallies.lock();
        for collection in &mut all {
            let Some(applied) = self.rules.collections.get(&collection.uuid) else {
                continue;
            };
            match (&applied.action, tallies.get(&collection.uuid)) {
                (Action::Empty, _) => {
                    collection.documents = 0;
                    collection.bytes = 0;
                }
                (_, Some(tally)) => {
                    collection.documents = tally.kept;
                    collection.bytes = tally.bytes_kept;
                }
                (_, None) => collection.is_estimate |= applied.is_filtered(),
            }
        }
        all
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        if self.empties(uuid) {
            return Ok(Some(0));
        }
        self.source.stored_count(uuid).await
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        if self.empties(uuid) {
            return Ok(Box::new(NoRows));
        }
        match self.open(uuid, after.clone()).await? {
            Some(rows) => Ok(Box::new(rows)),
            None => Ok(Box::new(KeptRows {
                ruled: self,
                uuid,
                is_from_start: after.is_none(),
                rows: self.source.rows(uuid, after).await?,
            })),
        }
    }

    async fn sample<'a>(&'a self, uuid: CollectionUuid, stride: u64) -> Result<Box<dyn Rows + 'a>, SourceError> {
        if self.empties(uuid) {
            return Ok(Box::new(NoRows));
        }

        let rows = self.source.sample(uuid, stride).await?;
        let Some(run) = self.new_run(uuid) else {
            return Ok(rows);
        };
        Ok(Box::new(RuledRows {
            ruled: self,
            uuid,
            is_from_start: false,
            rows,
            kept_files: None,
            run,
        }))
    }
}

/// Reads a collection that no rule changes.
struct KeptRows<'a> {
    ruled: &'a Ruled,
    uuid: CollectionUuid,
    is_from_start: bool,
    rows: Box<dyn Rows + 'a>,
}

#[async_trait]
impl Rows for KeptRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let batch = self.rows.next_batch().await?;
        self.ruled.look_at(self.uuid, &batch, Paths::All);
        if batch.is_empty() && self.is_from_start {
            self.ruled.note_end(self.uuid);
        }
        Ok(batch)
    }

    fn passed_over(&self) -> Option<u64> {
        self.rows.passed_over()
    }
}

struct NoRows;

#[async_trait]
impl Rows for NoRows {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        Ok(Vec::new())
    }
}

/// Reads one collection, applies its rule, and counts what the rule meets.
pub(super) struct RuledRows<'a> {
    ruled: &'a Ruled,
    uuid: CollectionUuid,
    is_from_start: bool,
    rows: Box<dyn Rows + 'a>,
    /// For GridFS chunks that are kept only with their files: the sorted ids of the kept files. The first batch loads them.
    kept_files: Option<Vec<FileId>>,
    pub run: RuleRun<'a>,
}

impl RuledRows<'_> {
    /// What the rule keeps of the next batch, which may be nothing; `None` at the end.
    pub async fn read_batch(&mut self) -> Result<Option<Vec<Row>>, SourceError> {
        let applied = self.run.applied;
        if let Some(following) = applied.following
            && self.kept_files.is_none()
        {
            self.kept_files = Some(self.ruled.kept_files(following.files).await?);
        }

        let batch = self
            .rows
            .next_batch()
            .await
            .map_err(|error| without_ids(&applied.name, error))?;
        if batch.is_empty() {
            if self.is_from_start {
                self.run.tally.is_whole = true;
                self.ruled.note_end(self.uuid);
                self.ruled.tallies.lock().insert(self.uuid, self.run.tally.clone());
            }
            return Ok(None);
        }

        let mut kept = self
            .filter_batch(batch)
            .map_err(|_| rule_error(&applied.name, QUERY_FAILED))?;
        let changes_documents = self.run.rewrite.only.is_some() || !self.run.rewrite.masks.all.is_empty();
        if changes_documents {
            self.ruled.look_at(self.uuid, &kept, Paths::Forbidden);
        }
        self.project_and_mask(&mut kept)
            .map_err(|reason| rule_error(&applied.name, &reason))?;
        let paths = if changes_documents { Paths::Others } else { Paths::All };
        self.ruled.look_at(self.uuid, &kept, paths);
        Ok(Some(kept))
    }

    fn filter_batch(&mut self, batch: Vec<Row>) -> Result<Vec<Row>, QueryError> {
        let mut kept = Vec::with_capacity(batch.len());
        for row in batch {
            self.observe(&row.doc)?;
            if self.keeps(&row.doc)? {
                kept.push(row);
            }
        }
        Ok(kept)
    }

    /// Counts a document, and notes the types that it has at the paths of the rule.
    fn observe(&mut self, document: &[u8]) -> Result<(), QueryError> {
        let RuleRun { rewrite, tally, .. } = &mut self.run;
        tally.read += 1;
        tally.bytes_read += document.len() as u64;

        let document = rewrite.as_named(document)?;
        for (named, seen) in rewrite.named.iter().zip(&mut tally.seen) {
            named.observe(&document, seen);
        }
        Ok(())
    }

    fn keeps(&self, document: &[u8]) -> Result<bool, QueryError> {
        // A document without that field is no chunk, whatever its collection is called.
        if let Some(kept_files) = &self.kept_files
            && let Some(file) = raw::find(document, FILES_ID)?
        {
            let has_file = kept_files.binary_search(&FileId::of(file)?).is_ok();
            if !has_file {
                return Ok(false);
            }
            if self.run.applied.ignores_filter() {
                return Ok(true);
            }
        }
        self.run.rewrite.keeps(document)
    }

    /// Applies `only` and the masks. The results share one new buffer, with spare room for pseudonyms that are longer.
    fn project_and_mask(&mut self, kept: &mut [Row]) -> Result<(), String> {
        let RuleRun { rewrite, tally, .. } = &mut self.run;
        let size: usize = kept.iter().map(|row| row.doc.len()).sum();
        let mut out = Vec::with_capacity(size + size / 4);
        let mut ranges = Vec::with_capacity(kept.len());

        // Even unchanged documents are copied: a few of them would otherwise hold all blocks that they came from.
        for row in kept.iter() {
            let start = out.len();
            let only = rewrite.only.as_ref().map(|only| only.apply(&row.doc));
            let only = only.transpose().map_err(|_| QUERY_FAILED)?;
            let document = only.as_deref().unwrap_or(&row.doc);

            if rewrite.masks.all.is_empty() {
                out.extend_from_slice(document);
            } else {
                let is_spared = rewrite.spares(&row.doc).map_err(|_| QUERY_FAILED)?;
                tally.spared += u64::from(is_spared);
                let written = rewrite.masks.write(&mut out, document, is_spared, &mut tally.matches);
                written.map_err(|error| rewrite.masks.explain(&error))?;
            }

            if out.len() - start > limits::DOCUMENT_MAX_BYTES.max(row.doc.len()) {
                return Err("a document would exceed 16 MiB with its masks; use remove".to_owned());
            }
            ranges.push(start..out.len());
        }

        tally.kept += kept.len() as u64;
        tally.bytes_kept += out.len() as u64;
        let out = Bytes::from(out);
        for (row, range) in kept.iter_mut().zip(ranges) {
            row.doc = out.slice(range);
        }
        Ok(())
    }
}

#[async_trait]
impl Rows for RuledRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        while let Some(kept) = self.read_batch().await? {
            if !kept.is_empty() {
                return Ok(kept);
            }
        }
        Ok(Vec::new())
    }

    fn passed_over(&self) -> Option<u64> {
        let rejected = self.run.tally.read - self.run.tally.kept;
        census::add(self.rows.passed_over(), Some(rejected))
    }
}

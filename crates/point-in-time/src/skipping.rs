//! What a restore finds only while it reads, and a source that goes on behind lost ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_head::LostRange;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter};
use headwater_protocol::admin::RestoreRequest;
use parking_lot::Mutex;

use crate::naming::Selection;
use crate::rules::Filters;
use crate::source::{PointInTimeCollection, Row, Rows, Source, SourceError};

/// What a restore leaves out, and what it warns of. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Skipped(Arc<Mutex<Found>>);

#[derive(Debug, Default)]
struct Found {
    /// The lost ranges by shard; a replica set has the empty name.
    ranges: BTreeMap<String, Vec<LostRange>>,
    left_out: BTreeMap<Namespace, String>,
    warnings: BTreeMap<Namespace, String>,
    hides_ids: bool,
    filters: Filters,
}

impl Skipped {
    /// An empty list for a request; see [`Skipped::follow`].
    pub fn of(request: &RestoreRequest) -> Skipped {
        let skipped = Skipped::default();
        skipped.follow(request);
        skipped
    }

    /// From now on no line quotes an `_id`, if the request has rules: it may be masked, or belong to a document that they leave out.
    pub fn follow(&self, request: &RestoreRequest) {
        self.0.lock().hides_ids = request.rules.is_some();
    }

    /// From now on a document that these filters leave out is no repeat of another one.
    pub fn ignore_filtered(&self, filters: Filters) {
        self.0.lock().filters = filters;
    }

    pub(crate) fn is_filtered_out(&self, name: &Namespace, document: &[u8]) -> bool {
        self.0.lock().filters.leave_out(name, document)
    }

    pub(crate) fn hides_ids(&self) -> bool {
        self.0.lock().hides_ids
    }

    /// The source of one replica set, without the ranges that it has lost. The views of every database are read, so a loss
    /// among those that the selection cannot include is passed on and not listed.
    pub fn skipping(&self, shard: &str, source: Arc<dyn Source>, selection: &Selection) -> Arc<dyn Source> {
        let collections = source.collections();
        let names: Vec<_> = collections
            .iter()
            .map(|collection| collection.namespace.clone())
            .collect();
        let views = collections
            .iter()
            .filter(|collection| collection.namespace.coll == "system.views");
        let unneeded = views.filter(|collection| !selection.may_include_views_of(&collection.namespace.db, &names));

        Arc::new(Skipping {
            unneeded: unneeded.map(|collection| collection.uuid).collect(),
            source,
            shard: shard.to_owned(),
            skipped: self.clone(),
        })
    }

    /// Adds a range.
    pub fn add(&self, shard: &str, range: LostRange) {
        let mut found = self.0.lock();
        let ranges = found.ranges.entry(shard.to_owned()).or_default();
        ranges.push(range);
        *ranges = LostRange::joined(std::mem::take(ranges));
    }

    /// Lists other documents of a collection as left out, unless some are listed already.
    pub(crate) fn leave_out_once(&self, name: &Namespace, line: impl FnOnce() -> String) {
        self.0.lock().left_out.entry(name.clone()).or_insert_with(line);
    }

    /// Adds a warning about a collection, unless it has one.
    pub(crate) fn warn_once(&self, name: &Namespace, line: impl FnOnce() -> String) {
        self.0.lock().warnings.entry(name.clone()).or_insert_with(line);
    }

    /// The warnings, for people.
    pub fn warnings(&self) -> Vec<String> {
        self.0.lock().warnings.values().cloned().collect()
    }

    /// What is left out, for people.
    pub fn lines(&self) -> Vec<String> {
        let found = self.0.lock();
        let line = |shard: &str, range: &LostRange| {
            let what = if found.hides_ids {
                format!("{}: some documents", range.namespace)
            } else {
                range.to_string()
            };
            match shard {
                "" => format!("{what} are lost"),
                shard => format!("{what} on shard {shard} are lost"),
            }
        };

        let lines = found
            .ranges
            .iter()
            .flat_map(|(shard, ranges)| ranges.iter().map(|range| line(shard, range)));
        lines.chain(found.left_out.values().cloned()).collect()
    }
}

struct Skipping {
    source: Arc<dyn Source>,
    shard: String,
    skipped: Skipped,
    unneeded: BTreeSet<CollectionUuid>,
}

#[async_trait]
impl Source for Skipping {
    fn filter(&self) -> NamespaceFilter {
        self.source.filter()
    }

    fn collections(&self) -> Vec<PointInTimeCollection> {
        self.source.collections()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        self.source.stored_count(uuid).await
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let rows = self.source.rows(uuid, after).await?;
        Ok(if self.unneeded.contains(&uuid) {
            rows
        } else {
            Box::new(SkippingRows {
                rows,
                source: self,
                has_skipped: false,
            })
        })
    }

    async fn sample<'a>(&'a self, uuid: CollectionUuid, stride: u64) -> Result<Box<dyn Rows + 'a>, SourceError> {
        self.source.sample(uuid, stride).await
    }
}

struct SkippingRows<'a> {
    rows: Box<dyn Rows + 'a>,
    source: &'a Skipping,
    has_skipped: bool,
}

#[async_trait]
impl Rows for SkippingRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        loop {
            match self.rows.next_batch().await {
                Err(SourceError::Lost { range, .. }) => {
                    self.has_skipped = true;
                    self.source.skipped.add(&self.source.shard, *range);
                }
                batch => return batch,
            }
        }
    }

    fn passed_over(&self) -> Option<u64> {
        if self.has_skipped {
            None
        } else {
            self.rows.passed_over()
        }
    }
}

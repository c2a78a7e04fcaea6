//! Gives a scan the documents that its image has lost, from the same point in time as another image gives it.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::lock::Mutex;
use headwater_head::LostRange;
use headwater_model::CollectionUuid;

use crate::source::{Row, Rows, Source, SourceError};

/// The instant from another image; `None` if no other one gives it. After an error it is tried again.
pub type Rebuilt = Result<Option<Arc<dyn Source>>, SourceError>;

/// The same instant from another image. That takes a long replay, so it is built only when damage is met, and only once.
pub struct StandIn {
    build: Box<dyn Fn() -> BoxFuture<'static, Rebuilt> + Send + Sync>,
    building: Mutex<()>,
    built: OnceLock<Option<Arc<dyn Source>>>,
}

impl StandIn {
    /// A stand-in that calls `build` when a scan first meets damage.
    pub fn new(build: impl Fn() -> BoxFuture<'static, Rebuilt> + Send + Sync + 'static) -> StandIn {
        StandIn {
            build: Box::new(build),
            building: Mutex::new(()),
            built: OnceLock::new(),
        }
    }

    async fn source(&self) -> Result<Option<&Arc<dyn Source>>, SourceError> {
        let _one_at_a_time = self.building.lock().await;
        if let Some(built) = self.built.get() {
            return Ok(built.as_ref());
        }
        let built = (self.build)().await?;
        Ok(self.built.get_or_init(|| built).as_ref())
    }

    /// The `rows` of a collection in the order of keys, which begin after the key `after`. The stand-in fills their lost ranges, so
    /// only what both lack is lost.
    pub(super) fn filling<'a>(
        &'a self,
        rows: Box<dyn Rows + 'a>,
        uuid: CollectionUuid,
        after: Option<Bytes>,
    ) -> Box<dyn Rows + 'a> {
        Box::new(FilledRows {
            own: rows,
            uuid,
            after,
            stand_in: self,
            gap: None,
            filler: None,
        })
    }

    /// The same for a capped collection. Its lost documents lie anywhere in the order of insertion, so the stand-in takes over, and
    /// only if it lacks nothing that `rows` have.
    pub(super) fn replacing<'a>(
        &'a self,
        rows: Box<dyn Rows + 'a>,
        uuid: CollectionUuid,
        after: Option<Bytes>,
    ) -> Box<dyn Rows + 'a> {
        Box::new(ReplacedRows {
            rows: CappedScan::of(rows),
            uuid,
            after,
            stand_in: Some(self),
            is_replaced: false,
        })
    }
}

/// What one call of [`Rows::next_batch`] gives.
type Batch = Result<Vec<Row>, SourceError>;

/// A lost range that a scan has skipped.
#[derive(Clone)]
struct Gap {
    range: LostRange,
    cause: String,
}

impl Gap {
    fn loss(&self, range: LostRange) -> SourceError {
        SourceError::Lost {
            range: Box::new(range),
            cause: self.cause.clone(),
        }
    }
}

/// The rows of the stand-in from the first gap on. One scan serves all gaps, since a lost pack causes thousands.
struct Filler<'a> {
    rows: Box<dyn Rows + 'a>,
    /// What it has read beyond the last gap.
    ahead: Option<Batch>,
}

impl Filler<'_> {
    /// The next rows or the next loss within a gap; `None` at its end. The rows may be none.
    async fn next_within(&mut self, gap: &Gap) -> Result<Option<Vec<Row>>, SourceError> {
        let batch = match self.ahead.take() {
            Some(batch) => batch,
            None => self.rows.next_batch().await,
        };
        let until = &gap.range.until;

        match batch {
            Ok(mut rows) if rows.first().is_some_and(|first| first.key <= until.0) => {
                let beyond = rows.split_off(rows.partition_point(|row| row.key <= until.0));
                self.ahead = (!beyond.is_empty()).then_some(Ok(beyond));
                Ok(Some(rows))
            }
            Err(SourceError::Lost { range, cause }) if range.after.as_ref() < Some(until) => {
                let shared = range.shared_with(&gap.range);
                if range.until > *until {
                    let after = Some(until.clone());
                    let range = Box::new(LostRange { after, ..*range });
                    self.ahead = Some(Err(SourceError::Lost { range, cause }));
                }
                shared.map_or(Ok(Some(Vec::new())), |shared| Err(gap.loss(shared)))
            }
            beyond @ (Ok(_) | Err(SourceError::Lost { .. })) => {
                self.ahead = Some(beyond);
                Ok(None)
            }
            Err(other) => Err(other),
        }
    }
}

struct FilledRows<'a> {
    own: Box<dyn Rows + 'a>,
    uuid: CollectionUuid,
    /// The key of the last row that was returned.
    after: Option<Bytes>,
    stand_in: &'a StandIn,
    /// The gap that is being filled. It stays if the stand-in cannot be built at present, so that a repeated call skips nothing.
    gap: Option<Gap>,
    filler: Option<Filler<'a>>,
}

impl FilledRows<'_> {
    /// The next rows of a gap, which may be none. It closes the gap at its end.
    async fn fill(&mut self, gap: Gap) -> Batch {
        let before_gap = gap.range.after.clone().map(|key| key.0);
        let after = before_gap.max(self.after.clone());
        let filler = match &mut self.filler {
            Some(filler) => filler,
            None => {
                let Some(source) = self.stand_in.source().await? else {
                    self.gap = None;
                    return Err(gap.loss(gap.range.clone()));
                };
                let rows = source.rows(self.uuid, after.clone()).await?;
                self.filler.insert(Filler { rows, ahead: None })
            }
        };

        let Some(mut rows) = filler.next_within(&gap).await? else {
            self.gap = None;
            return Ok(Vec::new());
        };
        rows.retain(|row| after.as_ref() < Some(&row.key));
        Ok(rows)
    }

    async fn next_rows(&mut self) -> Batch {
        loop {
            while let Some(gap) = self.gap.clone() {
                let rows = self.fill(gap).await?;
                if !rows.is_empty() {
                    return Ok(rows);
                }
            }

            match self.own.next_batch().await {
                Err(SourceError::Lost { range, cause }) => self.gap = Some(Gap { range: *range, cause }),
                batch => return batch,
            }
        }
    }
}

#[async_trait]
impl Rows for FilledRows<'_> {
    async fn next_batch(&mut self) -> Batch {
        let rows = self.next_rows().await?;
        if let Some(last) = rows.last() {
            self.after = Some(last.key.clone());
        }
        Ok(rows)
    }
}

/// The rows of a capped collection, which report their losses before the first document.
struct CappedScan<'a> {
    rows: Box<dyn Rows + 'a>,
    /// What was read to learn of the losses, and is not returned yet.
    waiting: VecDeque<Batch>,
}

impl<'a> CappedScan<'a> {
    fn of(rows: Box<dyn Rows + 'a>) -> CappedScan<'a> {
        let waiting = VecDeque::new();
        CappedScan { rows, waiting }
    }

    /// The lost ranges. Call it before anything is returned.
    async fn losses(&mut self) -> Result<Vec<LostRange>, SourceError> {
        while self.waiting.back().is_none_or(Result::is_err) {
            match self.rows.next_batch().await {
                batch @ (Ok(_) | Err(SourceError::Lost { .. })) => self.waiting.push_back(batch),
                Err(other) => return Err(other),
            }
        }

        let ranges = self.waiting.iter().filter_map(|batch| match batch {
            Err(SourceError::Lost { range, .. }) => Some(LostRange::clone(range)),
            _ => None,
        });
        Ok(LostRange::joined(ranges.collect()))
    }
}

struct ReplacedRows<'a> {
    rows: CappedScan<'a>,
    uuid: CollectionUuid,
    /// The key after which the rows begin.
    after: Option<Bytes>,
    /// `None` once it is decided whether the stand-in takes over.
    stand_in: Option<&'a StandIn>,
    is_replaced: bool,
}

#[async_trait]
impl Rows for ReplacedRows<'_> {
    async fn next_batch(&mut self) -> Batch {
        if let Some(stand_in) = self.stand_in {
            let own_losses = self.rows.losses().await?;
            if !own_losses.is_empty()
                && let Some(source) = stand_in.source().await?
            {
                let mut other = CappedScan::of(source.rows(self.uuid, self.after.clone()).await?);
                self.is_replaced = are_within(&other.losses().await?, &own_losses);
                if self.is_replaced {
                    self.rows = other;
                }
            }
            self.stand_in = None;
        }

        match self.rows.waiting.pop_front() {
            Some(batch) => batch,
            None => self.rows.rows.next_batch().await,
        }
    }

    /// A damaged collection cannot be trimmed to its cap, so its count may include documents that the stand-in has rightly removed.
    fn passed_over(&self) -> Option<u64> {
        (!self.is_replaced).then_some(0)
    }
}

fn are_within(ranges: &[LostRange], joined: &[LostRange]) -> bool {
    let is_within = |range: &LostRange| {
        joined
            .iter()
            .any(|wider| range.shared_with(wider).as_ref() == Some(range))
    };
    ranges.iter().all(is_within)
}

/// What the rows of one collection lack, if its image has lost the joined ranges `own`, and the stand-in the `others`.
pub(super) fn lost_by_both(own: &[LostRange], others: &[LostRange], is_capped: bool) -> Vec<LostRange> {
    if is_capped && !are_within(others, own) {
        return own.to_vec();
    }
    let shared = own
        .iter()
        .flat_map(|range| others.iter().filter_map(|other| range.shared_with(other)));
    shared.collect()
}

//! Gives a scan the documents that its image has lost, from the same point in time as another image gives it.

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
            own: Scan { rows, uuid, after },
            stand_in: self,
            gap: None,
        })
    }

    /// The same for a capped collection. Its lost documents lie anywhere in the order of insertion, so the stand-in takes over, and
    /// only if it has lost none.
    pub(super) fn replacing<'a>(
        &'a self,
        rows: Box<dyn Rows + 'a>,
        uuid: CollectionUuid,
        after: Option<Bytes>,
    ) -> Box<dyn Rows + 'a> {
        Box::new(ReplacedRows {
            own: Scan { rows, uuid, after },
            stand_in: Some(self),
            loss: None,
        })
    }
}

/// The rows of a collection, and how far they are returned.
struct Scan<'a> {
    rows: Box<dyn Rows + 'a>,
    uuid: CollectionUuid,
    /// The key of the last row that was returned.
    after: Option<Bytes>,
}

impl Scan<'_> {
    fn returning(&mut self, batch: Vec<Row>) -> Vec<Row> {
        if let Some(last) = batch.last() {
            self.after = Some(last.key.clone());
        }
        batch
    }
}

/// A lost range that a scan has skipped. It is kept until it is filled, so that a call after an error skips nothing.
struct Gap<'a> {
    range: Box<LostRange>,
    cause: String,
    /// The rows of the stand-in, once they are open.
    filler: Option<Box<dyn Rows + 'a>>,
}

impl Gap<'_> {
    fn loss(&self, range: LostRange) -> SourceError {
        SourceError::Lost {
            range: Box::new(range),
            cause: self.cause.clone(),
        }
    }
}

struct FilledRows<'a> {
    own: Scan<'a>,
    stand_in: &'a StandIn,
    gap: Option<Gap<'a>>,
}

impl FilledRows<'_> {
    /// The next rows of the open gap, of which there may be none. It closes the gap at its end.
    async fn fill(&mut self) -> Result<Vec<Row>, SourceError> {
        let Some(gap) = &mut self.gap else {
            return Ok(Vec::new());
        };
        let filler = match &mut gap.filler {
            Some(filler) => filler,
            None => {
                let Some(source) = self.stand_in.source().await? else {
                    let loss = gap.loss(*gap.range.clone());
                    self.gap = None;
                    return Err(loss);
                };
                let before_gap = gap.range.after.clone().map(|key| key.0);
                let after = before_gap.max(self.own.after.clone());
                gap.filler.insert(source.rows(self.own.uuid, after).await?)
            }
        };

        let (filled, is_at_end) = match filler.next_batch().await {
            Ok(mut batch) => {
                let is_at_end = batch.last().is_none_or(|last| last.key >= gap.range.until.0);
                batch.retain(|row| row.key <= gap.range.until.0);
                (Ok(batch), is_at_end)
            }
            Err(SourceError::Lost { range, .. }) => {
                let shared = range.shared_with(&gap.range);
                let filled = shared.map_or(Ok(Vec::new()), |shared| Err(gap.loss(shared)));
                (filled, range.until >= gap.range.until)
            }
            Err(other) => return Err(other),
        };
        if is_at_end {
            self.gap = None;
        }
        filled
    }
}

#[async_trait]
impl Rows for FilledRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        loop {
            while self.gap.is_some() {
                let batch = self.fill().await?;
                if !batch.is_empty() {
                    return Ok(self.own.returning(batch));
                }
            }

            match self.own.rows.next_batch().await {
                Err(SourceError::Lost { range, cause }) => {
                    let filler = None;
                    self.gap = Some(Gap { range, cause, filler });
                }
                batch => return Ok(self.own.returning(batch?)),
            }
        }
    }
}

struct ReplacedRows<'a> {
    own: Scan<'a>,
    /// `None` once it is decided whether the stand-in takes over.
    stand_in: Option<&'a StandIn>,
    /// The first loss. It is kept if the stand-in cannot be read, so that a repeated call skips nothing.
    loss: Option<SourceError>,
}

#[async_trait]
impl Rows for ReplacedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let Some(stand_in) = self.stand_in else {
            return self.own.rows.next_batch().await;
        };

        let batch = match self.loss.take() {
            Some(loss) => Err(loss),
            None => self.own.rows.next_batch().await,
        };
        let loss = match batch {
            Err(loss @ SourceError::Lost { .. }) => loss,
            batch => return Ok(self.own.returning(batch?)),
        };

        self.loss = Some(loss.clone());
        let Some(source) = stand_in.source().await? else {
            self.stand_in = None;
            return Err(loss);
        };
        // A capped collection reports its losses before its first row.
        let mut rows = source.rows(self.own.uuid, self.own.after.clone()).await?;
        let first = match rows.next_batch().await {
            Err(SourceError::Lost { .. }) => Err(loss),
            first => {
                let first = first?;
                self.own.rows = rows;
                Ok(first)
            }
        };
        self.stand_in = None;
        first
    }
}

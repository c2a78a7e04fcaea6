//! Continues a scan that has met damage, with the same instant as another image gives it.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::lock::Mutex;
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

    /// The `rows` of a collection, which begin after the key `after`. From their first loss on, they come from the stand-in.
    pub(super) fn wrap_rows<'a>(
        &'a self,
        rows: Box<dyn Rows + 'a>,
        uuid: CollectionUuid,
        after: Option<Bytes>,
    ) -> Box<dyn Rows + 'a> {
        Box::new(ContinuedRows {
            rows,
            uuid,
            after,
            stand_in: Some(self),
            loss: None,
        })
    }
}

struct ContinuedRows<'a> {
    rows: Box<dyn Rows + 'a>,
    uuid: CollectionUuid,
    /// The key of the last row that was returned.
    after: Option<Bytes>,
    /// `None` once the stand-in has taken over.
    stand_in: Option<&'a StandIn>,
    /// The lost range that `rows` has skipped. It is kept if the stand-in cannot be built, so that a repeated call skips nothing.
    loss: Option<SourceError>,
}

#[async_trait]
impl Rows for ContinuedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let Some(stand_in) = self.stand_in else {
            return self.rows.next_batch().await;
        };

        let batch = match self.loss.take() {
            Some(loss) => Err(loss),
            None => self.rows.next_batch().await,
        };
        let loss = match batch {
            Ok(rows) => {
                if let Some(last) = rows.last() {
                    self.after = Some(last.key.clone());
                }
                return Ok(rows);
            }
            Err(loss @ SourceError::Lost { .. }) => loss,
            Err(other) => return Err(other),
        };

        self.loss = Some(loss.clone());
        let Some(source) = stand_in.source().await? else {
            self.stand_in = None;
            return Err(loss);
        };
        self.rows = source.rows(self.uuid, self.after.clone()).await?;
        self.stand_in = None;
        self.rows.next_batch().await
    }
}

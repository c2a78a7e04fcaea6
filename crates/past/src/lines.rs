//! The channel through which an answer reaches its reader.

use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{BsonBatch, PastLine};
use tokio::sync::mpsc;

/// Takes the lines of an answer.
pub struct Lines(pub mpsc::Sender<PastLine>);

impl Lines {
    /// Sends a line; waits while the reader is behind. Small documents queue up, so that threads need not switch for each. Any other
    /// line may have 16 MiB, and so waits until the queue is empty.
    pub async fn send(&self, line: PastLine) -> Result<(), RequestError> {
        const SMALL_BYTES: usize = 16 << 10;
        let is_small = matches!(&line, PastLine::Document(text) if text.len() <= SMALL_BYTES);
        let slots = if is_small { 1 } else { self.0.max_capacity() };

        let permits = self.0.reserve_many(slots).await;
        let Some(permit) = permits.ok().and_then(|mut permits| permits.next()) else {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                "the reader disconnected before the end",
            ));
        };
        permit.send(line);
        Ok(())
    }

    pub(crate) async fn batch(&self, documents: Vec<u8>, resume_token: Option<String>) -> Result<(), RequestError> {
        let batch = BsonBatch {
            bytes: documents.len() as u64,
            resume_token,
            documents: documents.into(),
        };
        self.send(PastLine::Batch(batch)).await
    }

    /// Sends a remark.
    pub async fn warn(&self, text: String) -> Result<(), RequestError> {
        self.send(PastLine::Remark(text)).await
    }
}

//! Reads the answer of a daemon: lines of JSON, and BSON after each line that announces a batch.

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use headwater_model::limits;
use headwater_oplog::raw;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::PastLine;

/// The body of an answer, as it arrives.
pub type Chunks = BoxStream<'static, Result<Bytes, RequestError>>;

/// An answer that is arriving. Dropping it stops the work of the daemon.
pub struct Answer {
    chunks: Chunks,
    unread: Bytes,
}

impl Answer {
    pub fn new(chunks: Chunks) -> Answer {
        Answer {
            chunks,
            unread: Bytes::new(),
        }
    }

    /// The next line, or `None` when the answer is complete. It must not be called again after that.
    pub async fn next(&mut self) -> Result<Option<PastLine>, RequestError> {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            let to_line_end = |unread: &[u8]| unread.iter().take_while(|byte| **byte != b'\n').count() + 1;
            self.read(&mut line, to_line_end).await?;
        }

        match serde_json::from_slice(&line).map_err(RequestError::internal)? {
            PastLine::End(_) => Ok(None),
            PastLine::Error(error) => Err(error),
            PastLine::Batch(mut batch) => {
                let length = batch.bytes as usize;
                let mut documents = Vec::with_capacity(length.min(limits::BSON_MAX_BYTES));
                while let wanted @ 1.. = length - documents.len() {
                    self.read(&mut documents, |_| wanted).await?;
                }
                batch.documents = documents.into();
                Ok(Some(PastLine::Batch(batch)))
            }
            other => Ok(Some(other)),
        }
    }

    /// Moves bytes to `out`, after waiting for a chunk if none are unread. `wanted` sees the unread bytes, and says how many at most.
    async fn read(&mut self, out: &mut Vec<u8>, wanted: impl FnOnce(&[u8]) -> usize) -> Result<(), RequestError> {
        if out.len() > limits::PAST_MEMORY_MAX_BYTES {
            return Err(RequestError::internal("a part of the daemon's answer is too large"));
        }

        if self.unread.is_empty() {
            let chunk = self.chunks.try_next().await?;
            self.unread = chunk
                .ok_or_else(|| RequestError::new(RequestErrorKind::Unavailable, "the daemon's answer is incomplete"))?;
        }

        let length = wanted(&self.unread).min(self.unread.len());
        out.extend_from_slice(&self.unread.split_to(length));
        Ok(())
    }
}

/// The documents of a batch.
pub fn split(mut batch: Bytes) -> crate::error::Result<Vec<Bytes>> {
    let mut documents = Vec::new();
    while !batch.is_empty() {
        let (document, _) = raw::split_document(&batch)?;
        let length = document.len();
        documents.push(batch.split_to(length));
    }
    Ok(documents)
}

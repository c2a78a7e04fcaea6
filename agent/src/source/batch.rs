//! Cursors that return whole raw batches: documents are never decoded.

use std::time::Duration;

use bson::{RawArray, RawDocument, RawDocumentBuf};
use headwater_oplog::raw;

use super::connect::{Replies, Reply};
use super::error::SourceError;
use super::member::Member;

/// A cursor at one server. Dropping it closes it there.
pub struct Batches {
    replies: Box<dyn Replies>,
    node: Member,
    timeout: Duration,
}

/// One reply of a cursor.
pub struct Batch {
    reply: Reply,
}

impl Batches {
    pub(super) fn new(replies: Box<dyn Replies>, node: Member, timeout: Duration) -> Self {
        Batches { replies, node, timeout }
    }

    /// The next batch, possibly empty; `None` at the end of the cursor. The future can be dropped and called again
    /// without losing anything.
    pub async fn next(&mut self) -> Result<Option<Batch>, SourceError> {
        match tokio::time::timeout(self.timeout, self.replies.next()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(reply))) => Ok(Some(Batch { reply })),
            Ok(Some(Err(error))) => Err(error),
            Err(_) => Err(SourceError::Lost(format!(
                "{} did not answer within {} s",
                self.node.address(),
                self.timeout.as_secs()
            ))),
        }
    }
}

impl Batch {
    /// The bytes of the whole reply.
    pub fn bytes(&self) -> u64 {
        self.reply.document().as_bytes().len() as u64
    }

    /// The documents, in order.
    pub fn documents(&self) -> Result<impl Iterator<Item = Result<&RawDocument, SourceError>>, SourceError> {
        Ok(raw::elements(self.slices()?.as_bytes()).map(|item| {
            let document = item.map_err(SourceError::answer)?.document();
            let document =
                document.ok_or_else(|| SourceError::answer("a batch holds something other than documents"))?;
            RawDocument::from_bytes(document).map_err(SourceError::answer)
        }))
    }

    fn slices(&self) -> Result<&RawArray, SourceError> {
        let cursor = self
            .reply
            .document()
            .get_document("cursor")
            .map_err(SourceError::answer)?;
        let batch = cursor
            .get_array("firstBatch")
            .or_else(|_| cursor.get_array("nextBatch"));
        batch.map_err(SourceError::answer)
    }

    /// The position after this batch in natural order, if the command asked for it.
    pub fn resume_token(&self) -> Option<RawDocumentBuf> {
        let cursor = self.reply.document().get_document("cursor").ok()?;
        Some(cursor.get_document("postBatchResumeToken").ok()?.to_owned())
    }
}

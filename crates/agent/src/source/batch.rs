//! Cursors that return whole raw batches: documents are never decoded.

use bson::{RawArray, RawDocument, RawDocumentBuf};
use bytes::Bytes;
use headwater_block::sort::{Span, spanned};
use headwater_oplog::raw::{self, BsonError, Element};

use super::connect::Replies;
use super::error::SourceError;
use super::member::Member;

/// A cursor at one server. Dropping it closes it there.
pub struct Batches {
    replies: Box<dyn Replies>,
    member: Member,
}

/// One reply of a cursor.
pub struct Batch {
    reply: Bytes,
}

/// Consecutive documents of one reply. They are not copied out of it.
#[derive(Debug, Default)]
pub struct Piece {
    /// The reply.
    pub reply: Bytes,
    /// Where the documents lie in it.
    pub spans: Vec<Span>,
    /// The total length of the documents.
    pub bytes: usize,
}

impl Batches {
    pub(super) fn new(replies: Box<dyn Replies>, member: Member) -> Self {
        Batches { replies, member }
    }

    /// The next batch, possibly empty; `None` at the end of the cursor. The future can be dropped and called again
    /// without losing anything.
    pub async fn next(&mut self) -> Result<Option<Batch>, SourceError> {
        match tokio::time::timeout(self.member.timeout, self.replies.next()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(reply))) => Ok(Some(Batch {
                reply: Bytes::from_owner(reply),
            })),
            Ok(Some(Err(error))) => Err(error),
            Err(_) => Err(self.member.timeout_error()),
        }
    }
}

impl Batch {
    /// The bytes of the whole reply.
    pub fn bytes(&self) -> u64 {
        self.reply.len() as u64
    }

    /// The documents, in order.
    pub fn documents(&self) -> Result<impl Iterator<Item = Result<&RawDocument, SourceError>>, SourceError> {
        let elements = raw::elements(self.array()?.as_bytes());
        Ok(elements.map(|item| RawDocument::from_bytes(document(item)?).map_err(SourceError::answer)))
    }

    /// The documents, in pieces of at most `max_bytes` bytes or a single document. No piece is empty.
    pub fn pieces(&self, max_bytes: usize) -> Result<Vec<Piece>, SourceError> {
        let mut pieces = Vec::new();
        let mut spans = Vec::new();
        let mut bytes = 0;
        let mut close = |spans: Vec<Span>, bytes: usize| {
            if bytes > 0 {
                let reply = self.reply.clone();
                pieces.push(Piece { reply, spans, bytes });
            }
        };

        for item in raw::elements(self.array()?.as_bytes()) {
            let document = document(item)?;
            if bytes + document.len() > max_bytes {
                let next = Vec::with_capacity(spans.len());
                close(std::mem::replace(&mut spans, next), bytes);
                bytes = 0;
            }
            // The document is a slice of the reply, so the difference of their addresses is its offset.
            let start = document.as_ptr().addr() - self.reply.as_ptr().addr();
            spans.push(start as u32..(start + document.len()) as u32);
            bytes += document.len();
        }

        close(spans, bytes);
        Ok(pieces)
    }

    fn cursor(&self) -> Result<&RawDocument, SourceError> {
        let reply = RawDocument::from_bytes(&self.reply).map_err(SourceError::answer)?;
        reply.get_document("cursor").map_err(SourceError::answer)
    }

    fn array(&self) -> Result<&RawArray, SourceError> {
        let cursor = self.cursor()?;
        let batch = cursor
            .get_array("firstBatch")
            .or_else(|_| cursor.get_array("nextBatch"));
        batch.map_err(SourceError::answer)
    }

    /// The position after this batch in natural order, if the command asked for it.
    pub fn resume_token(&self) -> Option<RawDocumentBuf> {
        let token = self.cursor().ok()?.get_document("postBatchResumeToken");
        token.ok().map(ToOwned::to_owned)
    }
}

#[inline(always)]
fn document<'a>(item: Result<Element<'a>, BsonError>) -> Result<&'a [u8], SourceError> {
    let document = item.map_err(SourceError::answer)?.document();
    document.ok_or_else(|| SourceError::answer("a batch holds something other than documents"))
}

impl Piece {
    /// A copy of these documents.
    pub fn of(documents: impl IntoIterator<Item = RawDocumentBuf>) -> Piece {
        let mut reply = Vec::new();
        let mut spans = Vec::new();
        for document in documents {
            let start = reply.len() as u32;
            reply.extend_from_slice(document.as_bytes());
            spans.push(start..reply.len() as u32);
        }

        let bytes = reply.len();
        let reply = reply.into();
        Piece { reply, spans, bytes }
    }

    /// The documents, in order.
    pub fn documents(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.spans.iter().map(|span| spanned(&self.reply, span))
    }
}

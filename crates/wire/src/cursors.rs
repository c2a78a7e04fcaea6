//! The results that clients have not fetched yet.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};
use futures::stream::Peekable;
use futures::{FutureExt, TryStreamExt};
use headwater_model::{limits, readable};
use headwater_oplog::raw::{self, Writer, kind};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::error::{Code, Result};
use crate::memory::MemoryTracker;
use crate::remote::Documents;

/// A reply with several documents stays below this size, so that the next one is read while the client decodes it.
const BATCH_BYTES: usize = 4 * limits::MIB;

pub struct Cursor {
    pub id: i64,
    pub namespace: String,
    pub documents: Peekable<Documents>,
    /// The `lsid` of the command that opened it.
    pub session: Option<RawDocumentBuf>,
    /// What is left of `maxTimeMS`.
    pub time_left: Duration,
    /// False with `noCursorTimeout`.
    pub expires: bool,
}

/// The idle cursors by their ids, each with the time of its last use. A command takes its cursor out while it reads. If the
/// command fails or is cancelled, the cursor is dropped, so a later `getMore` fails instead of skipping the lost batch.
#[derive(Default)]
pub struct Cursors(Mutex<BTreeMap<i64, (Cursor, Instant)>>);

impl Cursors {
    /// Answers with up to `count` documents in `field`, and keeps the cursor if it may have more.
    pub async fn reply(
        &self,
        mut cursor: Cursor,
        field: &str,
        count: u64,
        memory: &MemoryTracker,
    ) -> Result<RawDocumentBuf> {
        let began = Instant::now();
        let mut out = Vec::new();
        let reply = Writer::begin(&mut out);
        raw::name(&mut out, kind::DOCUMENT, b"cursor");
        let inner = Writer::begin(&mut out);
        raw::name(&mut out, kind::ARRAY, field.as_bytes());

        with_time_limit(
            cursor.time_left,
            write_batch(&mut out, Pin::new(&mut cursor.documents), count, memory),
        )
        .await?;
        cursor.time_left = cursor.time_left.saturating_sub(began.elapsed());

        // If the end is known without waiting, the id 0 saves the client another `getMore`.
        if matches!(Pin::new(&mut cursor.documents).peek().now_or_never(), Some(None)) {
            cursor.id = 0;
        }
        for field in raw::elements(rawdoc! { "id": cursor.id, "ns": cursor.namespace.as_str() }.as_bytes()) {
            raw::element(&mut out, field?);
        }
        inner.end(&mut out)?;
        reply.end(&mut out)?;

        if cursor.id != 0 {
            self.keep(cursor);
        }
        Ok(RawDocumentBuf::from_bytes(out)?)
    }

    /// Beyond the limit the cursor that was idle longest is closed, since shells abandon one with every query.
    fn keep(&self, cursor: Cursor) {
        let mut idle = self.0.lock();
        if idle.len() >= limits::OPEN_CURSORS_MAX
            && let Some((&oldest, _)) = idle.iter().min_by_key(|(_, (_, used))| *used)
        {
            idle.remove(&oldest);
        }
        idle.insert(cursor.id, (cursor, Instant::now()));
    }

    pub fn take(&self, id: i64) -> Result<Cursor> {
        let found = self.0.lock().remove(&id).map(|(cursor, _)| cursor);
        found.ok_or_else(|| Code::CursorNotFound.because(format!("cursor id {id} not found")))
    }

    pub fn end_session(&self, session: &[u8]) {
        self.0
            .lock()
            .retain(|_, (cursor, _)| cursor.session.as_ref().is_none_or(|own| own.as_bytes() != session));
    }

    pub fn expire(&self) {
        self.0
            .lock()
            .retain(|_, (cursor, used)| !cursor.expires || used.elapsed().as_secs() < limits::OPEN_CURSOR_IDLE_SECONDS);
    }
}

/// Writes the array of a batch.
async fn write_batch(
    out: &mut Vec<u8>,
    mut documents: Pin<&mut Peekable<Documents>>,
    count: u64,
    memory: &MemoryTracker,
) -> Result<()> {
    let array = Writer::begin(out);
    let mut reservation = memory.reserve(0)?;
    for index in 0..count as usize {
        if index > 0
            && matches!(documents.as_mut().peek().await, Some(Ok(next)) if out.len() + next.len() > BATCH_BYTES)
        {
            break;
        }
        let Some(document) = documents.try_next().await? else {
            break;
        };

        check_size(&document)?;
        raw::index(out, kind::DOCUMENT, index);
        out.extend_from_slice(&document);
        reservation.grow_to(out.len())?;
    }
    Ok(array.end(out)?)
}

pub fn check_size(result: &[u8]) -> Result<()> {
    if result.len() > limits::DOCUMENT_MAX_BYTES {
        let limit = readable::bytes(limits::DOCUMENT_MAX_BYTES as u64);
        return Err(Code::BSONObjectTooLarge.because(format!(
            "a result is larger than {limit}: split it into several documents"
        )));
    }
    Ok(())
}

/// Does work within the time that `maxTimeMS` allows.
pub async fn with_time_limit<T>(allowed: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(allowed, work)
        .await
        .map_err(|_| Code::MaxTimeMSExpired.because("operation exceeded time limit"))?
}

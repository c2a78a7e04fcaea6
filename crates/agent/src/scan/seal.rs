//! Makes the numbered slices of a part from its pieces. To *seal* a slice is to encode it as a frame with a checksum.
//!
//! ```text
//! pieces  ->  sort and cut  ->  compress  ->  pack and seal  ->  slices
//!             one thread        all cores     in order
//! ```

use std::sync::Arc;

use bson::Document;
use headwater_block::leaves::{Finished, LeafWriter};
use headwater_block::slice::LeafSlice;
use headwater_host::Computing;
use headwater_model::limits::MIB;
use headwater_oplog::raw::BsonError;
use headwater_protocol::frame::{self, FrameError, FrameKind};
use headwater_protocol::slices::{ScanAttempt, SyncSliceHeader};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::gather::{Gathered, Gatherer};
use super::pack::{Packed, Packer, Reach, Sorter};
use super::part::Job;
use super::read::ScannedRun;
use crate::context::{StreamContext, StreamError};
use crate::service_client::Body;

/// So many pieces are sorted together: about one reply of the server. Handing each to another thread by itself would wake a
/// processor each time.
pub const PIECES_AT_ONCE: usize = 5;
/// A cut counts as one compression for so many of its bytes, which limits the memory for large documents.
const BYTES_PER_COMPRESSION: usize = 4 * MIB;
/// How often a scan widens its window by the first size. An interrupted scan reads its window again, so more would cost the source.
const WIDENINGS_MAX: usize = 3;

/// A sealed slice.
pub struct Sealed {
    /// The request that sends it.
    pub body: Body,
    /// Its documents.
    pub documents: u64,
    /// Their bytes of BSON.
    pub bytes: u64,
}

/// A cut that is being compressed.
struct Compressing<'a> {
    leaves: Computing<Vec<Finished>>,
    reach: Reach,
    _room: Option<SemaphorePermit<'a>>,
}

/// Makes the slices of one part.
pub struct Sealer<'a> {
    ctx: &'a StreamContext,
    name: String,
    /// The header of the first slice, without what depends on its content. It has the position at which the scan begins.
    first: SyncSliceHeader,
    as_leaves: bool,
    /// Whether the documents come in natural order, and must be sorted.
    is_natural: bool,
}

/// Numbers the slices of a part.
struct Headers(SyncSliceHeader);

impl Headers {
    fn next(&mut self, count: u32, resume: Document, last: bool) -> SyncSliceHeader {
        let header = SyncSliceHeader {
            count,
            resume,
            last,
            ..self.0.clone()
        };
        self.0.number += 1;
        header
    }
}

impl<'a> Sealer<'a> {
    /// Begins an attempt at the position of the job.
    pub fn new(ctx: &'a StreamContext, job: &Job) -> Sealer<'a> {
        let part = &job.part;
        let attempt = ctx.overlaps_uploads.then(|| ScanAttempt {
            id: ctx.host.entropy.number().cast_signed(),
            first: part.number,
        });

        Sealer {
            ctx,
            name: job.name.clone(),
            first: SyncSliceHeader {
                replica_set: ctx.set.clone(),
                incarnation: ctx.incarnation,
                collection: part.collection,
                part: part.part,
                plan: part.method.name(),
                number: part.number,
                count: 0,
                resume: part.resume(&part.position, part.counted),
                last: false,
                attempt,
            },
            as_leaves: job.as_leaves,
            is_natural: part.is_natural(),
        }
    }

    /// Seals slices until the pieces end, or nobody takes the slices.
    pub async fn run(
        self,
        pieces: mpsc::Receiver<ScannedRun>,
        sealed: mpsc::Sender<Sealed>,
    ) -> Result<(), StreamError> {
        if !self.as_leaves {
            return self.seal_plain(pieces, sealed).await;
        }

        let compressions = self.ctx.host.parallelism().compressions_per_scan();
        let room = Semaphore::new(compressions);
        let (started, compressing) = mpsc::channel(compressions);
        tokio::try_join!(
            self.sort_and_compress(pieces, &room, started),
            self.seal_leaves(compressing, sealed)
        )?;
        Ok(())
    }

    async fn seal_plain(
        &self,
        mut pieces: mpsc::Receiver<ScannedRun>,
        sealed: mpsc::Sender<Sealed>,
    ) -> Result<(), StreamError> {
        let mut headers = Headers(self.first.clone());
        let mut gatherer = Gatherer::new(self.ctx.settings.slice_bytes);
        while let Some(run) = pieces.recv().await {
            for Gathered { slice, resume, last } in gatherer.add(run) {
                let header = headers.next(slice.count, resume, last);
                let documents = slice.count.into();
                let bytes = slice.payload.len() as u64;
                let seal = move || frame::seal(FrameKind::SyncSlice, &header, &slice.payload);
                let body = self.ctx.host.compute(seal).await.map_err(seal_error)?.into();
                if sealed.send(Sealed { body, documents, bytes }).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Sorts the pieces, and starts the compression of each cut once there is `room` for it.
    async fn sort_and_compress<'room>(
        &self,
        mut pieces: mpsc::Receiver<ScannedRun>,
        room: &'room Semaphore,
        started: mpsc::Sender<Compressing<'room>>,
    ) -> Result<(), StreamError> {
        let StreamContext {
            host, settings, budget, ..
        } = self.ctx;
        let window_bytes = if self.is_natural { settings.window_bytes() } else { 0 };
        let mut sorter = Sorter::new(self.first.resume.clone(), settings.slice_bytes, window_bytes);
        let mut widenings = Vec::new();
        // A writer learns how the collection compresses best, so the jobs pass a few of them on.
        let idle_writers = Arc::<Mutex<Vec<LeafWriter>>>::default();

        loop {
            let mut runs = Vec::new();
            if pieces.recv_many(&mut runs, PIECES_AT_ONCE).await == 0 {
                return Ok(());
            }

            // This does not queue for a core, since all compressions of the part wait for it.
            let overflows = sorter.overflows();
            let sort = move || (Vec::from_iter(runs.into_iter().map(|run| sorter.add(run))), sorter);
            let cuts;
            (cuts, sorter) = host.blocking(sort).await;
            let cuts: Result<Vec<_>, BsonError> = cuts.into_iter().collect();
            let cuts = cuts.map_err(|error| document_error(&self.name, error))?;

            if self.is_natural
                && sorter.overflows() > overflows
                && widenings.len() < WIDENINGS_MAX
                && let Some(slot) = budget.spare_windows.try_take()
            {
                sorter.widen(window_bytes);
                widenings.push(slot);
            }

            for (cut, reach) in cuts.into_iter().flatten() {
                // Even the largest cuts are compressed two at once. The semaphore is never closed.
                let weight = (cut.bytes / BYTES_PER_COMPRESSION).clamp(1, started.max_capacity() / 2);
                let _room = room.acquire_many(weight as u32).await.ok();

                let idle_writers = idle_writers.clone();
                let leaves = host.compute(move || {
                    let mut writer = idle_writers.lock().pop().unwrap_or_default();
                    let leaves = writer.write(&cut);
                    // A writer keeps a buffer as large as its largest leaf.
                    if cut.bytes < BYTES_PER_COMPRESSION {
                        idle_writers.lock().push(writer);
                    }
                    leaves
                });
                if started.send(Compressing { leaves, reach, _room }).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    async fn seal_leaves(
        &self,
        mut compressing: mpsc::Receiver<Compressing<'_>>,
        sealed: mpsc::Sender<Sealed>,
    ) -> Result<(), StreamError> {
        let mut headers = Headers(self.first.clone());
        let mut packer = Packer::new(self.first.resume.clone(), self.ctx.settings.slice_bytes);
        while let Some(cut) = compressing.recv().await {
            for Packed { finished, resume, last } in packer.add(cut.leaves.await, cut.reach) {
                let header = headers.next(finished.documents, resume, last);
                let leaves = vec![(header.collection, finished.leaves)];
                let chunks = self
                    .ctx
                    .host
                    .blocking(move || LeafSlice { header, leaves }.seal())
                    .await;
                let slice = Sealed {
                    body: Body {
                        chunks: chunks.map_err(seal_error)?,
                    },
                    documents: finished.documents.into(),
                    bytes: finished.bytes as u64,
                };
                if sealed.send(slice).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// The error for a slice that exceeds a limit of frames.
pub fn seal_error(error: FrameError) -> StreamError {
    StreamError::Reopen(format!("a sync slice cannot be sealed: {error}"))
}

/// The problem for a document that has no key.
pub fn document_error(collection: &str, error: BsonError) -> StreamError {
    StreamError::refused(
        format!("a document of collection {collection} cannot be backed up: {error}"),
        "run the validate command on this collection, and repair or delete the document",
    )
}

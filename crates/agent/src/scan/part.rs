//! Scans one part of a collection: reads, seals and sends slices, all at the same time and in order.
//!
//! To *seal* a slice is to encode it as a frame with a checksum.

use std::sync::Arc;

use bson::{Document, RawDocumentBuf};
use headwater_block::slice::LeafSlice;
use headwater_host::stall::{PATIENCE, Stalled, excused, unless_stalled};
use headwater_model::CollectionUuid;
use headwater_oplog::raw::BsonError;
use headwater_protocol::frame::{self, FrameError, FrameKind};
use headwater_protocol::slices::SyncSliceHeader;
use tokio::sync::{mpsc, watch};

use super::gather::{Gathered, Gatherer};
use super::node::ScanNode;
use super::pack::{Packed, Packer};
use super::plan::Part;
use super::quick::QuickScan;
use super::read::{self, ScannedRun};
use crate::budget::ScanSlot;
use crate::context::{StreamContext, StreamError};
use crate::repeats;
use crate::service_client::Body;

/// So many pieces wait, and are sealed together: about one reply of the server. Handing each to another thread by itself would
/// wake a processor each time.
const PIECES_AT_ONCE: usize = 5;

/// One part to scan.
#[derive(Debug)]
pub struct Job {
    /// The part, and where it continues.
    pub part: Part,
    /// Its database.
    pub db: String,
    /// Its name when it was listed; only shown to people.
    pub name: String,
    /// Whether the server returns resume tokens for it.
    pub has_resume_tokens: bool,
    /// Set if the first attempt does without them.
    pub quick: Option<QuickScan>,
    /// The documents themselves, for a collection of views or versions that the agent may not read.
    pub rebuilt: Option<Vec<RawDocumentBuf>>,
    /// When the part may start.
    pub start_gate: StartGate,
    /// The average size of its documents; 0 if it is not known.
    pub document_bytes: u64,
    /// Whether it is sent as leaves, and not as plain documents.
    pub as_leaves: bool,
}

/// The first slice of part 0 fixes the plan of a collection. The other parts wait until it is stored.
#[derive(Debug)]
pub enum StartGate {
    /// Starts at once, and no other part waits for it.
    Now,
    /// Starts at once; the others wait until this sender is dropped.
    First(watch::Sender<()>),
    /// Waits for the first part.
    After(watch::Receiver<()>),
}

impl StartGate {
    /// Start conditions for the parts of a new plan.
    pub fn fresh(parts: usize) -> Vec<StartGate> {
        let (first, after) = watch::channel(());
        let others = (1..parts).map(|_| StartGate::After(after.clone()));
        std::iter::once(StartGate::First(first)).chain(others).collect()
    }

    async fn wait(&mut self) {
        if let StartGate::After(first) = self {
            while first.changed().await.is_ok() {}
        }
    }
}

/// How a part ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Everything was shipped.
    Complete,
    /// The collection was dropped during the scan.
    Dropped,
    /// It is a stretch that cannot be completed, so its collection has more parts now.
    Abandoned,
}

/// A sealed slice.
struct Sealed {
    body: Body,
    documents: u64,
    bytes: u64,
}

/// Scans a part in a task of its own. Dropping the future stops the task.
pub async fn run(
    ctx: Arc<StreamContext>,
    scan_node: Arc<ScanNode>,
    mut job: Job,
) -> Result<(CollectionUuid, Outcome), StreamError> {
    let uuid = job.part.collection;
    let host = ctx.host.clone();
    let task = host.spawn(repeats::share(async move {
        // This wait is not watched for hangs. It comes before taking a slot, or waiting parts could starve the first.
        job.start_gate.wait().await;
        watch_for_hang(Box::pin(read_seal_and_ship(&ctx, &scan_node, job))).await
    }));

    match excused(task).await {
        Ok(Ok(result)) => result.map(|outcome| (uuid, outcome)),
        Ok(Err(stalled)) => Err(StreamError::Reopen(format!("scanning a collection hung: {stalled}"))),
        Err(ended) => Err(StreamError::Reopen(format!("scanning a collection ended: {ended}"))),
    }
}

/// Gives up a part that hangs. The watch costs extra polls, so it begins only once a part has taken long.
async fn watch_for_hang<F: Future + Unpin>(mut work: F) -> Result<F::Output, Stalled> {
    if let Ok(output) = tokio::time::timeout(PATIENCE, &mut work).await {
        return Ok(output);
    }
    unless_stalled(work).await
}

async fn read_seal_and_ship(ctx: &StreamContext, scan_node: &ScanNode, mut job: Job) -> Result<Outcome, StreamError> {
    let slot = ctx.budget.scans.take(&ctx.set).await;

    let gate = std::mem::replace(&mut job.start_gate, StartGate::Now);
    let (pieces_in, pieces) = mpsc::channel(PIECES_AT_ONCE);
    let (sealed_in, sealed) = mpsc::channel(1);
    let sealer = Sealer::new(ctx, &job);
    let (outcome, (), ()) = tokio::try_join!(
        read::run(ctx, scan_node, job, &slot, pieces_in),
        seal(ctx, sealer, pieces, sealed_in),
        ship(ctx, &slot, sealed, gate),
    )?;
    Ok(outcome)
}

/// Makes the numbered slices of a part from its pieces.
struct Sealer {
    name: String,
    /// The header of the next slice, without what depends on its content.
    next: SyncSliceHeader,
    form: Form,
}

/// In which form a part is sent.
enum Form {
    Leaves(Box<Packer>),
    Plain(Gatherer),
}

impl Sealer {
    fn new(ctx: &StreamContext, job: &Job) -> Sealer {
        let part = &job.part;
        let settings = &ctx.settings;
        let window = if part.is_natural() { settings.window_bytes() } else { 0 };
        let packer = || Packer::new(part.resume(&part.position, part.counted), settings.slice_bytes, window);

        Sealer {
            name: job.name.clone(),
            next: SyncSliceHeader {
                replica_set: ctx.set.clone(),
                incarnation: ctx.incarnation,
                collection: part.collection,
                part: part.part,
                plan: part.method.name(),
                number: part.number,
                count: 0,
                resume: Document::new(),
                last: false,
            },
            form: if job.as_leaves {
                Form::Leaves(Box::new(packer()))
            } else {
                Form::Plain(Gatherer::new(settings.slice_bytes))
            },
        }
    }

    fn header(&mut self, count: u32, resume: Document, last: bool) -> SyncSliceHeader {
        let header = SyncSliceHeader {
            count,
            resume,
            last,
            ..self.next.clone()
        };
        self.next.number += 1;
        header
    }

    fn add(&mut self, runs: Vec<ScannedRun>) -> Result<Vec<Sealed>, StreamError> {
        let mut sealed = Vec::new();
        for run in runs {
            let slices: Result<Vec<Sealed>, FrameError> = match &mut self.form {
                Form::Plain(gatherer) => gatherer
                    .add(run)
                    .into_iter()
                    .map(|slice| self.seal_plain(slice))
                    .collect(),
                Form::Leaves(packer) => {
                    let packed = packer.add(run).map_err(|error| document_error(&self.name, error))?;
                    packed.into_iter().map(|slice| self.seal_leaves(slice)).collect()
                }
            };
            sealed.extend(slices.map_err(seal_error)?);
        }
        Ok(sealed)
    }

    fn seal_plain(&mut self, Gathered { slice, resume, last }: Gathered) -> Result<Sealed, FrameError> {
        let header = self.header(slice.count, resume, last);
        Ok(Sealed {
            body: frame::seal(FrameKind::SyncSlice, &header, &slice.payload)?.into(),
            documents: slice.count.into(),
            bytes: slice.payload.len() as u64,
        })
    }

    fn seal_leaves(&mut self, Packed { finished, resume, last }: Packed) -> Result<Sealed, FrameError> {
        let header = self.header(finished.documents, resume, last);
        let leaves = vec![(header.collection, finished.leaves)];
        let chunks = LeafSlice { header, leaves }.seal()?;
        Ok(Sealed {
            body: Body { chunks },
            documents: finished.documents.into(),
            bytes: finished.bytes as u64,
        })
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

async fn seal(
    ctx: &StreamContext,
    mut sealer: Sealer,
    mut pieces: mpsc::Receiver<ScannedRun>,
    sealed: mpsc::Sender<Sealed>,
) -> Result<(), StreamError> {
    loop {
        let mut runs = Vec::new();
        if pieces.recv_many(&mut runs, PIECES_AT_ONCE).await == 0 {
            return Ok(());
        }

        let slices;
        (slices, sealer) = ctx.host.blocking(move || (sealer.add(runs), sealer)).await;
        for slice in slices? {
            if sealed.send(slice).await.is_err() {
                return Ok(());
            }
        }
    }
}

async fn ship(
    ctx: &StreamContext,
    slot: &ScanSlot<'_>,
    mut sealed: mpsc::Receiver<Sealed>,
    gate: StartGate,
) -> Result<(), StreamError> {
    let mut gate = Some(gate);
    while let Some(slice) = sealed.recv().await {
        slot.upload(ctx.service.sync_slice(&ctx.set, slice.body)).await?;
        // The first slice is stored, so the other parts may start.
        drop(gate.take());
        ctx.status.scan(|scan| {
            scan.documents += slice.documents;
            scan.bytes += slice.bytes;
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Slots;

    #[tokio::test(start_paused = true)]
    async fn a_part_that_hangs_is_given_up() {
        assert_eq!(watch_for_hang(std::future::pending::<()>()).await, Err(Stalled));
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_for_a_slot_is_no_hang() {
        let slots = Slots::new(1);
        let taken = slots.take().await;
        let long_scan = async move {
            tokio::time::sleep(10 * PATIENCE).await;
            drop(taken);
        };

        let (waited, ()) = tokio::join!(watch_for_hang(Box::pin(slots.take())), long_scan);
        assert!(waited.is_ok());
    }
}

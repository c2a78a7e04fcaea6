//! Scans one part of a collection: reads, seals and sends slices, all at the same time and in order.

use std::sync::Arc;

use bson::RawDocumentBuf;
use headwater_host::stall::{PATIENCE, Stalled, excused, unless_stalled};
use headwater_model::CollectionUuid;
use tokio::sync::{mpsc, watch};

use super::node::ScanNode;
use super::plan::Part;
use super::quick::QuickScan;
use super::seal::{PIECES_AT_ONCE, Sealer};
use super::{read, upload};
use crate::context::{StreamContext, StreamError};
use crate::repeats;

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
    let (pieces_in, pieces) = mpsc::channel(PIECES_AT_ONCE.max(ctx.host.parallelism().compressions_per_scan()));
    let (sealed_in, sealed) = mpsc::channel(1);
    let sealer = Sealer::new(ctx, &job);
    let (outcome, (), ()) = tokio::try_join!(
        read::run(ctx, scan_node, job, &slot, pieces_in),
        sealer.run(pieces, sealed_in),
        upload::run(ctx, &slot, sealed, gate),
    )?;
    Ok(outcome)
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

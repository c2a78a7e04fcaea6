//! Uploads the slices of a part, several at once if the daemon or its store takes long for each.
//!
//! A daemon accepts the slices of a part only in their order. A slice that is sent *early*, before its predecessor is acknowledged,
//! gets a single attempt. If that fails, it is sent again in its turn, with all the usual retries. The *width* is the number of
//! uploads that a part may run at once.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::part::StartGate;
use super::seal::Sealed;
use crate::budget::ScanSlot;
use crate::context::{StreamContext, StreamError};
use crate::service_client::answer_timeout;

/// The most uploads of one part, which leaves some of the agent's spare ones to other parts.
const UPLOADS_MAX: usize = 24;

/// How an upload went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// It took less than a third of its time limit, so the line has room for more.
    Quick,
    Steady,
    /// It took over half of its time limit, or was sent twice. More uploads would share the same line, and all time out.
    Strained,
}

impl Pace {
    fn of(took: Duration, limit: Duration) -> Pace {
        if took < limit / 3 {
            Pace::Quick
        } else if took < limit / 2 {
            Pace::Steady
        } else {
            Pace::Strained
        }
    }
}

/// How many uploads may run after one has ended. Their number doubles in each round trip while slices have to wait.
fn next_width(width: usize, pace: Pace, is_slice_waiting: bool) -> usize {
    match pace {
        Pace::Quick if is_slice_waiting => (width + 1).min(UPLOADS_MAX),
        Pace::Quick | Pace::Steady => width,
        Pace::Strained => width.div_ceil(2),
    }
}

/// Uploads slices until their channel is closed and all are acknowledged.
pub async fn run(
    ctx: &StreamContext,
    slot: &ScanSlot<'_>,
    mut sealed: mpsc::Receiver<Sealed>,
    gate: StartGate,
) -> Result<(), StreamError> {
    let mut gate = Some(gate);
    let acknowledged = watch::Sender::new(0);
    let mut uploads = FuturesOrdered::new();
    let mut width = ctx.budget.upload_width.load(Ordering::Relaxed);
    let mut has_ended = false;

    loop {
        let may_overlap = ctx.overlaps_uploads && (1..width).contains(&uploads.len());
        let spare = may_overlap.then(|| ctx.budget.spare_uploads.try_take()).flatten();
        let has_room = uploads.is_empty() || spare.is_some();

        tokio::select! {
            biased;
            Some(uploaded) = uploads.next() => {
                let pace: Result<Pace, StreamError> = uploaded;
                width = next_width(width, pace?, !sealed.is_empty());
                ctx.budget.upload_width.store(width, Ordering::Relaxed);
                acknowledged.send_modify(|count| *count += 1);
                // The first slice is stored, so the other parts may start.
                drop(gate.take());
            }
            slice = sealed.recv(), if has_room && !has_ended => match slice {
                Some(slice) => {
                    let predecessors = *acknowledged.borrow() + uploads.len();
                    let acknowledged = acknowledged.subscribe();
                    uploads.push_back(async move {
                        let _spare = spare;
                        upload(ctx, slot, slice, predecessors, acknowledged).await
                    });
                }
                None => has_ended = true,
            },
            else => return Ok(()),
        }
    }
}

/// Uploads the slice that follows so many `predecessors`, and counts its documents.
async fn upload(
    ctx: &StreamContext,
    slot: &ScanSlot<'_>,
    slice: Sealed,
    predecessors: usize,
    mut acknowledged: watch::Receiver<usize>,
) -> Result<Pace, StreamError> {
    let began = Instant::now();
    let first_limit = answer_timeout(slice.body.size(), 0);
    let is_early = *acknowledged.borrow() < predecessors;
    let is_stored_early = is_early && ctx.service.offer_sync_slice(&ctx.set, slice.body.clone()).await;

    if !is_stored_early {
        // The sender outlives all uploads.
        _ = acknowledged.wait_for(|count| *count == predecessors).await;
        slot.upload(ctx.service.sync_slice(&ctx.set, slice.body)).await?;
    }

    ctx.status.scan(|scan| {
        scan.documents += slice.documents;
        scan.bytes += slice.bytes;
    });
    if is_early && !is_stored_early {
        return Ok(Pace::Strained);
    }
    Ok(Pace::of(began.elapsed(), first_limit))
}

#[cfg(test)]
mod tests {
    use headwater_model::limits::SYNC_SLICE_TARGET_BYTES;

    use super::*;

    /// The width after 100 slices, if one takes `seconds(width)`.
    fn settled_width(seconds: impl Fn(f64) -> f64, is_slice_waiting: bool) -> usize {
        let limit = answer_timeout(SYNC_SLICE_TARGET_BYTES, 0);
        (0..100).fold(1, |width, _| {
            let took = Duration::from_secs_f64(seconds(width as f64));
            assert!(took < limit, "an upload has timed out");
            next_width(width, Pace::of(took, limit), is_slice_waiting)
        })
    }

    #[test]
    fn uploads_overlap_only_as_far_as_that_helps() {
        let slow_connections = |_| 2.1;
        assert_eq!(settled_width(slow_connections, true), UPLOADS_MAX);
        assert_eq!(settled_width(slow_connections, false), 1);

        let shared_line = |width| 2.1 * width;
        assert_eq!(settled_width(shared_line, true), 3);
        assert_eq!(next_width(5, Pace::Strained, true), 3);
    }
}

//! The tail: sends the source's oplog to the service as a chain of slices without gaps.
//!
//! Three steps run at once, with bounded queues between them: *reading* entries and grouping them into slices,
//! *sealing* each slice into a frame that names the one before, and *sending* frames in order. If the service is slow,
//! the queues fill and reading stops. If the service reports another tip of the chain, all steps start again from
//! there.
//!
//! If reading ends, the other steps go on until the service has acknowledged everything: the source may be gone for good.
//! A stream that ends for another reason ends its [`Tail`] in the same way, but waits only a few seconds for that.

pub mod chain;
pub(crate) mod peer_wait;
mod peers;
pub mod read;
pub mod resume_point;
mod waits;
mod width;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use headwater_host::Backoff;
use headwater_host::stall::unless_stalled;
use headwater_protocol::agent::TailOrder;
use headwater_protocol::error::RequestErrorKind;
use tokio::sync::mpsc;

use crate::context::{StreamContext, StreamError};
use crate::repeats::repeated;
use crate::source::SourceError;

/// Slices that wait between reading and sealing.
const READ_AHEAD: usize = 3;
/// Frames that wait between sealing and shipping.
const SEALED_AHEAD: usize = 1;
/// How long a tail that is ended may take to send what it has read. That is enough to try a second daemon after one that is
/// silent, and half of the time that a container gets to stop.
const ENDS_WITHIN: Duration = Duration::from_secs(5);

/// Why the steps stopped.
pub enum Stop {
    /// The chain continues at another entry.
    Elsewhere(TailOrder),
    /// The stream ended.
    End(StreamError),
}

impl From<StreamError> for Stop {
    fn from(error: StreamError) -> Self {
        Stop::End(error)
    }
}

impl From<SourceError> for Stop {
    fn from(error: SourceError) -> Self {
        Stop::End(error.into())
    }
}

/// The tail of a stream. It outlives the other parts, so that it can send the entries that it holds.
pub(crate) struct Tail {
    ctx: Arc<StreamContext>,
    work: Fuse<BoxFuture<'static, StreamError>>,
}

impl Tail {
    /// A tail from `order` on. It works only while one of its methods is awaited.
    pub fn new(ctx: Arc<StreamContext>, order: TailOrder) -> Tail {
        let own_ctx = ctx.clone();
        let work = async move {
            match unless_stalled(run(&own_ctx, order)).await {
                Ok(Err(error)) => error,
                Err(stalled) => StreamError::hung(stalled),
            }
        };
        Tail {
            ctx,
            work: work.boxed().fuse(),
        }
    }

    /// Tails the oplog until an error ends the stream. Dropping this future loses nothing.
    pub async fn until_error(&mut self) -> StreamError {
        (&mut self.work).await
    }

    /// Stops reading, and sends what was read. Dropping this future loses nothing.
    pub async fn end(&mut self) {
        if self.work.is_terminated() {
            return;
        }

        self.ctx.status.is_ending.send_replace(true);
        if tokio::time::timeout(ENDS_WITHIN, &mut self.work).await.is_err() {
            repeated!(warn, &self.ctx.set,
                set = %self.ctx.set,
                "no daemon has taken the last oplog entries, so the next stream reads them from the source again"
            );
        }
    }
}

/// Tails the oplog from `order` on, until the stream ends.
async fn run(ctx: &StreamContext, mut order: TailOrder) -> Result<!, StreamError> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    loop {
        match read_seal_and_ship(ctx, order.clone()).await {
            Ok(never) => never,
            Err(Stop::End(error)) => return Err(error),
            Err(Stop::Elsewhere(_)) if *ctx.status.is_ending.borrow() => return Err(StreamError::ended()),
            Err(Stop::Elsewhere(tail)) => {
                repeated!(info, &ctx.set,
                    set = %ctx.set, from = %order.after, to = %tail.after,
                    "the tail continues at another position"
                );
                if tail.after > order.after {
                    backoff.reset();
                }
                // Only the reply to `open` says how long to gather slices.
                order = TailOrder {
                    slice_age_ms: tail.slice_age_ms.or(order.slice_age_ms),
                    ..tail
                };
            }
        }
        tokio::time::sleep(backoff.after_failure(ctx.host.entropy.number())).await;
    }
}

async fn read_seal_and_ship(ctx: &StreamContext, order: TailOrder) -> Result<!, Stop> {
    let (runs_in, runs) = mpsc::channel(READ_AHEAD);
    let (frames_in, frames) = mpsc::channel(SEALED_AHEAD);
    let slice_age = read::slice_age(order.slice_age_ms);
    ctx.status.unacknowledged.store(0, Ordering::Relaxed);

    // An error of reading is wrapped in `Ok`, so that it does not cancel the two steps that still have slices to send.
    let (Err(error), (), ()) = tokio::try_join!(
        read::run(ctx, order.after, slice_age, runs_in).map(Ok),
        chain::seal(ctx, order.clone(), runs, frames_in),
        ship(ctx, frames),
    )?;
    Err(error)
}

async fn ship(ctx: &StreamContext, mut frames: mpsc::Receiver<chain::SealedSlice>) -> Result<(), Stop> {
    while let Some(slice) = frames.recv().await {
        let ack = match ctx.service.oplog(&ctx.set, slice.frame).await {
            Ok(ack) => ack,
            Err(error) => match (error.kind, error.tail.clone()) {
                (RequestErrorKind::Gap, Some(tail)) => return Err(Stop::Elsewhere(tail)),
                _ => return Err(Stop::End(error.into())),
            },
        };

        if ack.tip != slice.tip.after || ack.tip_slice != slice.tip.previous_slice {
            return Err(Stop::Elsewhere(TailOrder {
                after: ack.tip,
                previous_slice: ack.tip_slice,
                slice_age_ms: None,
            }));
        }
        ctx.status.unacknowledged.fetch_sub(1, Ordering::Relaxed);
    }
    Ok(())
}

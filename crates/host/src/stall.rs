//! Notices work that hangs. Each wait for a store, a source or a peer has a deadline, so healthy work is woken now and then.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Work that has made no progress for this long counts as hung. It exceeds the longest regular waits: a request to a bucket is
/// retried for minutes, and a snapshot waits ten minutes for the head.
pub const PATIENCE: Duration = Duration::from_secs(1800);
/// The patience is counted in checks, so that a process that was suspended does not take its work for hung.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Work was given up because it hung.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it made no progress for {} minutes", PATIENCE.as_secs() / 60)]
pub struct Stalled;

/// Runs `work` until it ends, or nothing has woken it for [`PATIENCE`].
pub fn unless_stalled<F: Future>(work: F) -> impl Future<Output = Result<F::Output, Stalled>> {
    let mut work = Box::pin(work);
    async move {
        let was_woken = AtomicBool::new(false);
        let observed = poll_fn(|cx| {
            was_woken.store(true, Ordering::Relaxed);
            work.as_mut().poll(cx)
        });
        // This polls the work only when it was woken, and not for the timer or for other work in the same task.
        let mut own_waker = FuturesUnordered::from_iter([observed]);

        let mut idle = Duration::ZERO;
        while idle < PATIENCE {
            if let Ok(Some(output)) = tokio::time::timeout(CHECK_INTERVAL, own_waker.next()).await {
                return Ok(output);
            }
            if was_woken.swap(false, Ordering::Relaxed) {
                idle = Duration::ZERO;
            } else {
                idle += CHECK_INTERVAL;
            }
        }
        Err(Stalled)
    }
}

/// Runs a wait that may take any time and is no hang, as for a slow reader or for work that has a watch of its own.
pub async fn excused<F: Future>(wait: F) -> F::Output {
    let mut wait = pin!(wait);
    loop {
        if let Ok(output) = tokio::time::timeout(PATIENCE / 2, wait.as_mut()).await {
            return output;
        }
    }
}

//! Work that would block an async thread: file I/O, compression, hashing of large buffers.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::channel::oneshot;

/// A pool for blocking work. Callable from any thread.
pub trait Blocking: Send + Sync {
    /// Runs `work` soon, in no particular order. If the process is ending, it is dropped without being run.
    fn run(&self, work: Box<dyn FnOnce() + Send>);
}

/// Runs `work` on `blocking` and returns its result; a panic in `work` continues in the caller.
///
/// Never returns if the work was dropped without being run: the caller's own task is then about to be dropped too.
pub async fn run<T, F>(blocking: &dyn Blocking, work: F) -> T
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    let (job, result) = with_result(work);
    blocking.run(job);
    result.await
}

/// A job that does `work` and never panics, and its result. A panic in `work` continues in whoever awaits that.
pub(crate) fn with_result<T, F>(work: F) -> (Box<dyn FnOnce() + Send>, Computing<T>)
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let job = Box::new(move || {
        // The caller may have been dropped meanwhile; the work is done anyway.
        let _ = sender.send(catch_unwind(AssertUnwindSafe(work)));
    });
    (job, Computing(result))
}

/// The result of work that has been started on another thread. Dropping it does not stop the work.
#[must_use = "only this tells whether the work has succeeded"]
pub struct Computing<T>(oneshot::Receiver<std::thread::Result<T>>);

impl<T> Future for Computing<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match ready!(self.0.poll_unpin(cx)) {
            Ok(Ok(value)) => Poll::Ready(value),
            Ok(Err(panic)) => resume_unwind(panic),
            Err(oneshot::Canceled) => Poll::Pending,
        }
    }
}

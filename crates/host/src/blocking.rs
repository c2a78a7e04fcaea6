//! Work that would block an async thread: file I/O, compression, hashing of large buffers.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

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
    let (sender, result) = oneshot::channel();
    blocking.run(Box::new(move || {
        // The caller may have been dropped meanwhile; the work is done anyway.
        let _ = sender.send(catch_unwind(AssertUnwindSafe(work)));
    }));
    match result.await {
        Ok(Ok(value)) => value,
        Ok(Err(panic)) => resume_unwind(panic),
        Err(_) => std::future::pending().await,
    }
}

//! Starting tasks and waiting for them.

use std::any::Any;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::oneshot;
use futures::future::{AbortHandle, AbortRegistration, Abortable, BoxFuture, FutureExt};

use crate::lanes::{Lane, Lanes};

/// A runtime for tasks. Callable from any thread.
pub trait Spawn: Send + Sync {
    /// Starts a task without a handle. If the process is ending, the task is dropped without being started.
    fn start(&self, future: BoxFuture<'static, ()>);

    /// Like [`Spawn::start`], for a task that may compute for long between two awaits: no other task waits for it. The caller
    /// limits the number of such tasks. The default suits a simulation, where computing takes no time.
    fn start_isolated(&self, future: BoxFuture<'static, ()>) {
        self.start(future);
    }
}

/// Why a task has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskEnded {
    /// [`Task::abort`] was called, or the runtime is ending.
    #[error("the task was aborted")]
    Aborted,
    /// It panicked.
    #[error("the task panicked: {0}")]
    Panicked(String),
}

/// A started task. Await it for its result; if the handle is dropped, the task continues.
#[derive(Debug)]
pub struct Task<T> {
    abort: AbortHandle,
    result: oneshot::Receiver<Result<T, TaskEnded>>,
}

impl<T> Task<T> {
    /// Stops the task at its next await; harmless when it has ended.
    pub fn abort(&self) {
        self.abort.abort();
    }

    /// A separate handle to stop the task.
    pub fn abort_handle(&self) -> AbortHandle {
        self.abort.clone()
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskEnded>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.result
            .poll_unpin(cx)
            .map(|answer| answer.unwrap_or(Err(TaskEnded::Aborted)))
    }
}

/// Starts `future` on `spawn` and returns its handle.
pub fn spawn<F>(spawn: &dyn Spawn, future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (task, observer) = Observer::new();
    spawn.start(observer.run(future).boxed());
    task
}

/// Starts `future` by [`Spawn::start_isolated`] and returns its handle.
pub fn spawn_isolated<T: Send + 'static>(
    spawn: &dyn Spawn,
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let (task, observer) = Observer::new();
    spawn.start_isolated(observer.run(future).boxed());
    task
}

/// Starts the future that `make` returns on a lane, and returns its handle.
pub(crate) fn spawn_local<F>(lanes: &dyn Lanes, lane: Lane, make: impl FnOnce() -> F + Send + 'static) -> Task<()>
where
    F: Future<Output = ()> + 'static,
{
    let (task, observer) = Observer::new();
    lanes.start(lane, Box::new(|| observer.run(async { make().await }).boxed_local()));
    task
}

/// The other end of a [`Task`].
struct Observer<T> {
    abort: AbortRegistration,
    result: oneshot::Sender<Result<T, TaskEnded>>,
}

impl<T> Observer<T> {
    fn new() -> (Task<T>, Observer<T>) {
        let (sender, result) = oneshot::channel();
        let (abort, registration) = AbortHandle::new_pair();
        let observer = Observer {
            abort: registration,
            result: sender,
        };
        (Task { abort, result }, observer)
    }

    fn run(self, future: impl Future<Output = T>) -> impl Future<Output = ()> {
        Abortable::new(AssertUnwindSafe(future).catch_unwind(), self.abort).map(move |end| {
            let answer = match end {
                Ok(Ok(value)) => Ok(value),
                Ok(Err(panic)) => Err(TaskEnded::Panicked(panic_text(panic.as_ref()))),
                Err(_) => Err(TaskEnded::Aborted),
            };
            // This fails if the handle was dropped, which is allowed.
            let _ = self.result.send(answer);
        })
    }
}

/// The message of a panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}

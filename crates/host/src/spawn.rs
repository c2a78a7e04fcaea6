//! Starting tasks and waiting for them. Whoever holds the handle of a task owns it.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, Location};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::oneshot;
use futures::future::{AbortHandle, AbortRegistration, Abortable, BoxFuture, FutureExt};

use crate::lanes::{Lane, Lanes};
use crate::stall::{Stalled, unless_stalled};

/// A runtime for tasks. Callable from any thread.
pub trait Spawn: Send + Sync {
    /// Starts a task without a handle. If the process is ending, the task is dropped without being started.
    fn start(&self, future: BoxFuture<'static, ()>);

    /// Like [`Spawn::start`], for a task that may compute for long between two awaits: no other task waits for it. The caller
    /// limits the number of such tasks. The default suits a simulation, where computing takes no time.
    fn start_isolated(&self, future: BoxFuture<'static, ()>) {
        self.start(future);
    }

    /// The probe for a task that is started at this place in the code. Only a simulation has any.
    fn probe(&self, _origin: &'static Location<'static>) -> Option<Box<dyn Probe>> {
        None
    }
}

/// Accompanies one task, and is dropped when that ends.
pub trait Probe: Send {
    /// Called before each poll of the task, with whether anybody still holds its handle. It may panic.
    fn before_poll(&mut self, has_owner: bool);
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
    /// It was watched, and hung.
    #[error("the task hung: {0}")]
    Stalled(Stalled),
}

/// A started task. Await it for its result. Dropping the handle aborts the task, unless [`Task::detach`] was called.
#[derive(Debug)]
#[must_use = "the task is aborted when this is dropped: keep it, or call `detach`"]
pub struct Task<T> {
    guard: AbortGuard,
    result: DetachedTask<T>,
}

#[derive(Debug)]
struct AbortGuard {
    abort: AbortHandle,
    is_armed: bool,
}

impl Drop for AbortGuard {
    fn drop(&mut self) {
        if self.is_armed {
            self.abort.abort();
        }
    }
}

impl<T> Task<T> {
    /// Stops the task at its next await; harmless when it has ended.
    pub fn abort(&self) {
        self.guard.abort.abort();
    }

    /// A separate handle to stop the task.
    pub fn abort_handle(&self) -> AbortHandle {
        self.guard.abort.clone()
    }

    /// Lets the task outlive its owner. It must end by itself, and `simulation/src/oracle/tasks.rs` must list it.
    pub fn detach(mut self) -> DetachedTask<T> {
        self.guard.is_armed = false;
        self.result
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskEnded>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.result.poll_unpin(cx)
    }
}

/// The result of a task that goes on if this is dropped.
#[derive(Debug)]
pub struct DetachedTask<T>(oneshot::Receiver<Result<T, TaskEnded>>);

impl<T> Future for DetachedTask<T> {
    type Output = Result<T, TaskEnded>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0
            .poll_unpin(cx)
            .map(|answer| answer.unwrap_or(Err(TaskEnded::Aborted)))
    }
}

/// Starts `future` on `spawn` and returns its handle.
#[track_caller]
pub fn spawn<F>(spawn: &dyn Spawn, future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (task, observer) = Observer::new(spawn.probe(Location::caller()));
    spawn.start(observer.run(Box::pin(future.map(Ok))).boxed());
    task
}

/// Like [`spawn`], but the task ends with [`TaskEnded::Stalled`] if it hangs.
#[track_caller]
pub(crate) fn spawn_watched<T: Send + 'static>(
    spawn: &dyn Spawn,
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let (task, observer) = Observer::new(spawn.probe(Location::caller()));
    spawn.start(observer.run(Box::pin(unless_stalled(future))).boxed());
    task
}

/// Starts `future` by [`Spawn::start_isolated`] and returns its handle.
#[track_caller]
pub fn spawn_isolated<T: Send + 'static>(
    spawn: &dyn Spawn,
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let (task, observer) = Observer::new(spawn.probe(Location::caller()));
    spawn.start_isolated(observer.run(Box::pin(future.map(Ok))).boxed());
    task
}

/// Starts the future that `make` returns on a lane, and returns its handle.
pub(crate) fn spawn_local<F>(lanes: &dyn Lanes, lane: Lane, make: impl FnOnce() -> F + Send + 'static) -> Task<()>
where
    F: Future<Output = ()> + 'static,
{
    let (task, observer) = Observer::new(None);
    let start = move || {
        let future = async move { make().await };
        observer.run(Box::pin(future.map(Ok))).boxed_local()
    };
    lanes.start(lane, Box::new(start));
    task
}

/// The other end of a [`Task`].
struct Observer<T> {
    abort: AbortRegistration,
    result: oneshot::Sender<Result<T, TaskEnded>>,
    origin: &'static Location<'static>,
    probe: Option<Box<dyn Probe>>,
}

impl<T> Observer<T> {
    #[track_caller]
    fn new(probe: Option<Box<dyn Probe>>) -> (Task<T>, Observer<T>) {
        let (sender, receiver) = oneshot::channel();
        let (abort, registration) = AbortHandle::new_pair();
        let task = Task {
            guard: AbortGuard { abort, is_armed: true },
            result: DetachedTask(receiver),
        };
        let observer = Observer {
            abort: registration,
            result: sender,
            origin: Location::caller(),
            probe,
        };
        (task, observer)
    }

    async fn run(mut self, mut future: impl Future<Output = Result<T, Stalled>> + Unpin) {
        let probed = poll_fn(|cx| {
            if let Some(probe) = &mut self.probe {
                probe.before_poll(!self.result.is_canceled());
            }
            future.poll_unpin(cx)
        });
        let answer = match Abortable::new(caught(probed), self.abort).await {
            Ok(Ok(ended)) => ended.map_err(TaskEnded::Stalled),
            Ok(Err(panicked)) => Err(panicked),
            Err(_) => Err(TaskEnded::Aborted),
        };

        // Whoever waits for the task may count on its locks and files being released.
        drop(future);
        if let Err(ended) = &answer {
            log_end(self.origin, ended);
        }

        // This fails if nobody waits, which is allowed.
        let _ = self.result.send(answer);
    }
}

/// Logs a defect here, since a detached task has no owner to do so.
fn log_end(origin: &Location<'_>, ended: &TaskEnded) {
    if *ended != TaskEnded::Aborted {
        tracing::error!(%origin, "{ended}");
    }
}

/// Turns a panic of `work` into an error, for a task that must still clean up or answer.
pub fn caught<F: Future>(work: F) -> impl Future<Output = Result<F::Output, TaskEnded>> {
    let mut work = AssertUnwindSafe(Box::pin(work)).catch_unwind();
    poll_fn(move |cx| {
        work.poll_unpin(cx)
            .map_err(|panic| TaskEnded::Panicked(panic_text(panic.as_ref())))
    })
}

/// The message of a panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}

//! The runtime that openraft needs, provided by our host.
//!
//! openraft starts tasks and draws random numbers through functions without a receiver. So every task inherits the host
//! that these functions use: [`within`] sets it for a future, and all tasks started in there, directly or indirectly,
//! have it too. So all of Raft's tasks go where [`headwater_host::Spawn`] puts them: onto the multi-threaded runtime in
//! production, and into the simulated process in a simulation, where they end with it. Nothing depends on a thread or a
//! `LocalSet`.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::{DetachedTask, Entropy, Exit, ExitReason, Host, Spawn, Task, TaskEnded, spawn};
use openraft::AsyncRuntime;
use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{Watch, WatchReceiver, WatchSender};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime};
use rand::TryRng;
use tokio::sync::watch;

#[derive(Clone)]
struct HostHandles {
    spawn: Arc<dyn Spawn>,
    entropy: Arc<dyn Entropy>,
    exit: Arc<dyn Exit>,
}

impl HostHandles {
    fn of(host: &Host) -> Self {
        HostHandles {
            spawn: host.spawn.clone(),
            entropy: host.entropy.clone(),
            exit: host.exit.clone(),
        }
    }

    /// Ends the process if `work` panics. openraft never checks its timer and replication tasks, and cannot start them again.
    async fn exit_on_panic<T>(self, work: impl Future<Output = T>) -> T {
        let ended = match spawn::caught(work).await {
            Ok(output) => return output,
            Err(ended) => ended,
        };

        // A task of its own ends the process. A runtime that is shutting down drops that task, and then a panic is no defect.
        let reason = ExitReason::Defect(format!("Raft cannot go on, since {ended}"));
        let exit = self.exit;
        self.spawn.start(Box::pin(async move { exit.exit(reason) }));
        std::panic::resume_unwind(Box::new(ended.to_string()))
    }
}

tokio::task_local! {
    static CURRENT_HOST: HostHandles;
}

/// Runs `future` so that openraft finds `host`. Everything that uses a `Raft` handle must run in here.
pub(crate) fn within<F: Future>(host: &Host, future: F) -> impl Future<Output = F::Output> + use<F> {
    CURRENT_HOST.scope(HostHandles::of(host), future)
}

/// Starts a task of our own that Raft cannot do without. Like openraft's, it ends the process if it panics.
pub(crate) fn spawn_vital(host: &Host, work: impl Future<Output = ()> + Send + 'static) -> Task<()> {
    host.spawn(within(host, HostHandles::of(host).exit_on_panic(work)))
}

/// The runtime for openraft. Tasks and random numbers come from the host of the current task; time and channels are tokio's.
#[derive(Debug)]
pub(crate) struct AppRuntime;

/// Tokio's watch channels without a wrapper, so that readers of the metrics need no trait of openraft.
pub(crate) struct PlainWatch;

impl Watch for PlainWatch {
    type Sender<T: Send + Sync> = watch::Sender<T>;
    type Receiver<T: Send + Sync> = watch::Receiver<T>;
    type Ref<'a, T: Send + 'a> = watch::Ref<'a, T>;

    fn channel<T: Send + Sync>(initial: T) -> (watch::Sender<T>, watch::Receiver<T>) {
        watch::channel(initial)
    }
}

impl<T: Send + Sync> WatchSender<PlainWatch, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        watch::Sender::send(self, value).map_err(|error| SendError(error.0))
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        watch::Sender::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        watch::Sender::subscribe(self)
    }
}

impl<T: Send + Sync> WatchReceiver<PlainWatch, T> for watch::Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        watch::Receiver::changed(self).await.map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        watch::Receiver::borrow_and_update(self)
    }
}

/// Random numbers from the host.
pub(crate) struct HostRng(Option<Arc<dyn Entropy>>);

impl TryRng for HostRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.try_next_u64()? as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let mut bytes = [0; 8];
        self.try_fill_bytes(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        match &self.0 {
            Some(entropy) => entropy.fill(bytes),
            // Only election timeouts are drawn from here, and the shortest one is safe.
            None => bytes.fill(0),
        }
        Ok(())
    }
}

/// Drops tasks that were started outside [`within`], so that their handles report that they were aborted.
struct DroppingSpawner;

impl Spawn for DroppingSpawner {
    fn start(&self, _: futures::future::BoxFuture<'static, ()>) {
        tracing::error!("a task of Raft was started outside its runtime and is dropped");
    }
}

/// The trait's method tracks its caller. This function does not, so that the host sees this file as the origin of the task.
fn spawn_detached<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> DetachedTask<T> {
    // openraft drops handles as it would those of tokio, and ends its tasks by messages.
    match CURRENT_HOST.try_with(Clone::clone) {
        Ok(handles) => {
            let work = Box::pin(CURRENT_HOST.scope(handles.clone(), future));
            spawn::spawn(handles.spawn.as_ref(), handles.clone().exit_on_panic(work)).detach()
        }
        Err(_) => spawn::spawn(&DroppingSpawner, future).detach(),
    }
}

impl AsyncRuntime for AppRuntime {
    type JoinError = TaskEnded;
    type JoinHandle<T: Send + 'static> = DetachedTask<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = HostRng;
    type Mpsc = TokioMpsc;
    type Watch = PlainWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: Send + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> DetachedTask<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        spawn_detached(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &TaskEnded) -> bool {
        matches!(error, TaskEnded::Panicked(_))
    }

    fn thread_rng() -> HostRng {
        HostRng(CURRENT_HOST.try_with(|handles| handles.entropy.clone()).ok())
    }

    fn new(_threads: usize) -> Self {
        AppRuntime
    }

    /// Only openraft's helpers for tests call this.
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        TokioRuntime::run(future)
    }
}

//! The runtime that openraft needs, provided by our host.
//!
//! openraft starts tasks and draws random numbers through functions without a receiver. So every task inherits the host
//! that these functions use: [`within`] sets it for a future, and all tasks started in there, directly or indirectly,
//! have it too. So all of Raft's tasks go where [`headwater_host::Spawn`] puts them: onto the multi-threaded runtime in
//! production, and into the simulated process in a simulation, where they end with it. Nothing depends on a thread or a
//! `LocalSet`.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::{DetachedTask, Entropy, Exit, ExitReason, Host, Spawn, Task, TaskEnded, spawn};
use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use rand_of_openraft::RngCore;
use tokio::sync::oneshot;

use super::activity::FLUSH_PATIENCE;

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

/// The runtime for openraft, which uses the host of the current task.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AppRuntime;

/// The sending half of a oneshot channel.
pub(crate) struct Sender<T>(oneshot::Sender<T>);

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

impl<T: Send> AsyncOneshotSendExt<T> for Sender<T> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

/// Random numbers from the host.
pub(crate) struct HostRng(Option<Arc<dyn Entropy>>);

impl RngCore for HostRng {
    fn next_u32(&mut self) -> u32 {
        self.next_u64() as u32
    }

    fn next_u64(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.fill_bytes(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        match &self.0 {
            Some(entropy) => entropy.fill(bytes),
            // Only election timeouts are drawn from here, and the shortest one is safe.
            None => bytes.fill(0),
        }
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand_of_openraft::Error> {
        self.fill_bytes(bytes);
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

impl AsyncRuntime for AppRuntime {
    type JoinError = TaskEnded;
    type JoinHandle<T: Send + 'static> = DetachedTask<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = tokio::time::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = HostRng;
    type OneshotSender<T: Send> = Sender<T>;
    type OneshotReceiver<T: Send> = oneshot::Receiver<T>;
    type OneshotReceiverError = oneshot::error::RecvError;

    fn spawn<T>(future: T) -> DetachedTask<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        // openraft drops handles as it would those of tokio, and ends its tasks by messages.
        match CURRENT_HOST.try_with(Clone::clone) {
            Ok(handles) => {
                let work = Box::pin(CURRENT_HOST.scope(handles.clone(), future));
                spawn::spawn(handles.spawn.as_ref(), handles.clone().exit_on_panic(work)).detach()
            }
            Err(_) => spawn::spawn(&DroppingSpawner, future).detach(),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline)
    }

    /// openraft gives an append one heartbeat and a vote one election timeout, which leaves the peer no time to flush either.
    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration + FLUSH_PATIENCE, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline, future)
    }

    fn is_panic(error: &TaskEnded) -> bool {
        matches!(error, TaskEnded::Panicked(_))
    }

    fn thread_rng() -> HostRng {
        HostRng(CURRENT_HOST.try_with(|handles| handles.entropy.clone()).ok())
    }

    fn oneshot<T: Send>() -> (Sender<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Sender(sender), receiver)
    }
}

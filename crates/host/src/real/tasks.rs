//! Tasks and blocking work on a tokio runtime, and the threads of actors.

use std::sync::OnceLock;

use futures::channel::oneshot;
use futures::future::{BoxFuture, select};
use headwater_model::Parallelism;
use tokio::runtime::Handle;
use tokio_util::task::LocalPoolHandle;

use crate::lanes::{Lane, Lanes, MakeLocal};
use crate::{Blocking, Spawn};

/// The error for a call from outside a tokio runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no tokio runtime here; call this from within one")]
pub struct NoRuntime;

/// A tokio runtime. It is stored as a handle, so it works on every thread, also within the LocalSets of actix.
#[derive(Clone, Debug)]
pub struct TokioTasks(Handle);

impl TokioTasks {
    /// The runtime in which this is called.
    pub fn current() -> Result<Self, NoRuntime> {
        Handle::try_current().map(TokioTasks).map_err(|_| NoRuntime)
    }

    /// The runtime of `handle`.
    pub fn on(handle: Handle) -> Self {
        TokioTasks(handle)
    }
}

impl Spawn for TokioTasks {
    fn start(&self, future: BoxFuture<'static, ()>) {
        self.0.spawn(future);
    }

    /// The thread has no runtime of its own. A connection to the store that the task opens is shared later, and must not
    /// depend on a thread that is busy or has ended.
    fn start_isolated(&self, future: BoxFuture<'static, ()>) {
        // The runtime drops this helper task when it ends. That closes the channel, which ends the thread too.
        let (mut alive, runtime_ended) = oneshot::channel::<()>();
        self.0.spawn(async move { alive.cancellation().await });

        let runtime = self.0.clone();
        let thread = std::thread::Builder::new().name("isolated".to_owned());
        let run = move || runtime.block_on(async { drop(select(runtime_ended, future).await) });
        if let Err(error) = thread.spawn(run) {
            tracing::error!(%error, "cannot start a thread");
        }
    }
}

impl Blocking for TokioTasks {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(work);
    }
}

/// A thread for each lane. They start with the first actor, since most commands have none.
#[derive(Debug)]
pub struct Threads {
    data_lanes: usize,
    pool: OnceLock<LocalPoolHandle>,
}

impl Threads {
    /// Starts no thread yet.
    pub fn new(parallelism: Parallelism) -> Threads {
        Threads {
            data_lanes: parallelism.data_lanes(),
            pool: OnceLock::new(),
        }
    }
}

impl Lanes for Threads {
    #[expect(clippy::disallowed_methods, reason = "this is the way that the others must take")]
    fn start(&self, lane: Lane, make: MakeLocal) {
        let pool = || self.pool.get_or_init(|| LocalPoolHandle::new(1 + self.data_lanes));
        let thread = match lane {
            Lane::Here => return drop(tokio::task::spawn_local(make())),
            Lane::Control => 0,
            Lane::Data(turn) => 1 + turn % (pool().num_threads() - 1),
        };
        pool().spawn_pinned_by_idx(make, thread);
    }
}

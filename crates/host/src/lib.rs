//! The interfaces between a process and its environment: wall clock, entropy, tasks, blocking work, a small durable
//! key-value disk, calls to peers, and the end of the process.
//!
//! Each is a trait with its promises. All other crates use only the traits, so that the simulation can replace the
//! environment. Only [`real`] accesses the operating system; [`memory`] has deterministic implementations for tests and
//! the simulation. Monotonic time is not here: `tokio::time` is used directly, which a simulation can pause. Besides,
//! [`backoff`] says how long to wait before the environment is asked again, and [`ability`] whether it can be relied on.
//!
//! Begin at [`Host`], which bundles the traits that most code needs.

pub mod ability;
pub mod backoff;
pub mod blocking;
pub mod clock;
pub mod entropy;
pub mod exit;
pub mod flush_limit;
pub mod kv;
pub mod lanes;
pub mod memory;
pub mod memory_pool;
pub mod real;
pub mod resources;
pub mod shares;
pub mod spawn;
pub mod stall;
pub mod target;
pub mod transport;

use std::future::Future;
use std::sync::Arc;

use headwater_model::Parallelism;

pub use backoff::Backoff;
pub use blocking::{Blocking, Computing};
pub use clock::WallClock;
pub use entropy::Entropy;
pub use exit::{Exit, ExitReason};
pub use flush_limit::FlushLimit;
pub use kv::{Kv, KvError, Op, Pair};
pub use lanes::{Lane, Lanes};
pub use resources::Resources;
pub use spawn::{DetachedTask, Spawn, Task, TaskEnded};
pub use target::TargetTransport;
pub use transport::{Serve, Transport, TransportError};

/// Everything that a part of the process needs from its environment, except its disk and its peers. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    /// The wall clock.
    pub clock: Arc<dyn WallClock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Runs work that would block an async thread.
    pub blocking: Arc<dyn Blocking>,
    /// Starts tasks, which may move between threads.
    pub spawn: Arc<dyn Spawn>,
    /// Starts actors, which stay on one thread.
    pub lanes: Arc<dyn Lanes>,
    /// The cores and the memory that all work shares.
    pub resources: Resources,
    /// Ends the process.
    pub exit: Arc<dyn Exit>,
    /// Reaches the target of a restore; `None` where MongoDB's driver does that.
    pub target_transport: Option<Arc<dyn TargetTransport>>,
}

impl Host {
    /// The real environment, with the tokio runtime in which this is called.
    ///
    /// Tasks and blocking work run on that runtime, whichever thread starts them later. Fails outside a runtime.
    pub fn real() -> Result<Host, real::NoRuntime> {
        Host::real_with(real::parallelism(None, None))
    }

    /// Like [`Host::real`], for a process that shall use only a part of its machine.
    pub fn real_with(parallelism: Parallelism) -> Result<Host, real::NoRuntime> {
        let tasks = Arc::new(real::TokioTasks::current()?);
        Ok(Host {
            clock: Arc::new(real::SystemClock),
            entropy: Arc::new(real::OsEntropy),
            blocking: tasks.clone(),
            spawn: tasks,
            lanes: Arc::new(real::Threads::new(parallelism)),
            resources: Resources::new(parallelism),
            exit: Arc::new(real::ProcessExit),
            target_transport: None,
        })
    }

    /// Starts a task; see [`Task`] for how it is stopped and awaited.
    #[track_caller]
    pub fn spawn<F>(&self, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        spawn::spawn(self.spawn.as_ref(), future)
    }

    /// Starts a task that ends with [`TaskEnded::Stalled`] if it hangs, for an owner that would not notice that.
    #[track_caller]
    pub fn spawn_watched<F>(&self, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        spawn::spawn_watched(self.spawn.as_ref(), future)
    }

    /// Starts a future that stays on the thread of its lane; `make` is called there.
    pub fn spawn_local<F>(&self, lane: Lane, make: impl FnOnce() -> F + Send + 'static) -> Task<()>
    where
        F: Future<Output = ()> + 'static,
    {
        spawn::spawn_local(self.lanes.as_ref(), lane, make)
    }

    /// Runs `work` where it may block, and returns its result. A panic in `work` continues in the caller.
    pub async fn blocking<T, F>(&self, work: F) -> T
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        blocking::run(self.blocking.as_ref(), work).await
    }

    /// Starts `work` as soon as one of the process's cores is free, whether or not the result is awaited. It suits jobs of some
    /// milliseconds that wait for nothing. The caller limits how many it has started.
    pub fn compute<T, F>(&self, work: F) -> Computing<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let (job, result) = blocking::with_result(work);
        self.resources.queue(self.blocking.as_ref(), job);
        result
    }

    /// How much runs at once.
    pub fn parallelism(&self) -> Parallelism {
        self.resources.parallelism
    }
}

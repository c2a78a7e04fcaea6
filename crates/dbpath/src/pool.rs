//! The threads of the writer.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;

use headwater_model::Parallelism;
use rayon::{ThreadPool, ThreadPoolBuilder};

use crate::error::{Error, Result};

/// The jobs for one table that run at once. The thread that starts them and takes their results keeps no more of them busy.
const JOBS_PER_TABLE_MAX: usize = 8;

/// A thread for each core. No job may wait for another one that was started by [`Pool::start`].
pub(crate) struct Pool(ThreadPool);

/// The result of a job that has been started.
pub(crate) struct Started<T>(mpsc::Receiver<std::thread::Result<Result<T>>>);

/// The jobs for one table, whose results are taken in their order.
pub(crate) struct Jobs<'a, T> {
    pool: &'a Pool,
    started: VecDeque<Started<T>>,
}

impl<'a, T: Send + 'static> Jobs<'a, T> {
    pub fn new(pool: &'a Pool) -> Self {
        Jobs {
            pool,
            started: VecDeque::new(),
        }
    }

    /// Starts a job. If enough are running, it waits for the oldest, and returns its result.
    pub fn start(&mut self, job: impl FnOnce() -> Result<T> + Send + 'static) -> Result<Option<T>> {
        self.started.push_back(self.pool.start(job));
        if self.started.len() <= self.pool.0.current_num_threads().min(JOBS_PER_TABLE_MAX) {
            return Ok(None);
        }
        self.take_oldest()
    }

    /// Waits for the oldest job, if there is one.
    pub fn take_oldest(&mut self) -> Result<Option<T>> {
        self.started.pop_front().map(Started::wait).transpose()
    }
}

impl Pool {
    pub fn new(parallelism: Parallelism) -> Result<Pool> {
        let threads = ThreadPoolBuilder::new().num_threads(parallelism.cores());
        Ok(Pool(threads.build().map_err(io::Error::other)?))
    }

    pub fn start<T: Send + 'static>(&self, job: impl FnOnce() -> Result<T> + Send + 'static) -> Started<T> {
        let (sender, result) = mpsc::sync_channel(1);
        // Sending fails only if the writer has failed meanwhile.
        self.0
            .spawn(move || drop(sender.send(catch_unwind(AssertUnwindSafe(job)))));
        Started(result)
    }

    /// Runs a job whose parallel iterators use these threads, and waits for it.
    pub fn run<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        self.0.install(job)
    }
}

impl<T> Started<T> {
    /// Waits for the job. Its panic continues here.
    pub fn wait(self) -> Result<T> {
        let ended = self.0.recv().map_err(|_| Error::Cancelled)?;
        ended.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

//! What all work of a process shares: its cores, and the memory that bridges the latency of stores.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_model::Parallelism;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::Blocking;
use crate::memory_pool::MemoryPool;

type Job = Box<dyn FnOnce() + Send>;

/// The resources of a process. Cheap to clone.
#[derive(Clone)]
pub struct Resources {
    /// How much runs at once.
    pub parallelism: Parallelism,
    /// The leaves that restores read ahead.
    pub read_ahead: MemoryPool,
    /// One permit for each of [`Parallelism::spare_packs`].
    pub spare_packs: Arc<Semaphore>,
    jobs: Arc<Mutex<Jobs>>,
}

/// The jobs that wait for a core, oldest first.
#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    /// The threads that take them.
    workers: usize,
}

impl Resources {
    /// Divides what a process may use.
    pub fn new(parallelism: Parallelism) -> Resources {
        Resources {
            parallelism,
            read_ahead: MemoryPool::new(parallelism.read_ahead_bytes()),
            spare_packs: Arc::new(Semaphore::new(parallelism.spare_packs())),
            jobs: Arc::default(),
        }
    }

    /// Runs a job once a core is free. The job must neither panic nor wait for another one.
    ///
    /// A semaphore would not do here: a caller that is not polled for a while would keep its turn from all others.
    pub(crate) fn queue(&self, blocking: &dyn Blocking, job: Job) {
        let mut jobs = self.jobs.lock();
        jobs.waiting.push_back(job);
        if jobs.workers == self.parallelism.cores() {
            return;
        }
        jobs.workers += 1;
        drop(jobs);

        let jobs = self.jobs.clone();
        blocking.run(Box::new(move || {
            while let Some(job) = next_or_retire(&jobs) {
                job();
            }
        }));
    }
}

fn next_or_retire(jobs: &Mutex<Jobs>) -> Option<Job> {
    let mut jobs = jobs.lock();
    let next = jobs.waiting.pop_front();
    if next.is_none() {
        jobs.workers -= 1;
    }
    next
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;
    use crate::Host;
    use crate::spawn::caught;

    #[tokio::test]
    async fn as_many_jobs_run_at_once_as_there_are_cores_and_a_panic_costs_none() {
        let host = Host::real_with(Parallelism::new(3, usize::MAX)).unwrap();
        assert!(caught(host.compute(|| panic!("a defect"))).await.is_err());

        let running = Arc::new(AtomicUsize::new(0));
        let together = Arc::new(Barrier::new(3));
        let jobs = (0..30).map(|_| {
            let running = running.clone();
            let together = together.clone();
            host.compute(move || {
                let with_this = running.fetch_add(1, Ordering::SeqCst) + 1;
                together.wait();
                running.fetch_sub(1, Ordering::SeqCst);
                with_this
            })
        });
        assert_eq!(join_all(jobs).await.into_iter().max(), Some(3));
    }
}

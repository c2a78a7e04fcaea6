//! Keeps one child alive: builds its work from durable state, runs it as an actor, and after a fault or a panic builds
//! it again with back-off. In-memory state of a failed child is never used again.

use std::cell::RefCell;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Recipient};
use futures::{FutureExt, TryFutureExt};
use headwater_host::Backoff;
use parking_lot::Mutex;

use crate::base::worker::{Fault, NextStep, Wake, Work, Worker};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// How often a blocked child is retried: a user may have removed the cause.
const BLOCKED_PAUSE: Duration = Duration::from_secs(30);
/// A child that ran for this long before it failed starts again with the shortest back-off.
const STEADY: Duration = Duration::from_secs(60);
/// A child that works for this long after a passing fault has recovered. That is too short for an alert about one fault.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Wakes a child or a supervisor from anywhere. A missed call is harmless, since each also checks for work twice a second.
#[derive(Clone, Default)]
pub struct Waker(Arc<Mutex<Option<Recipient<Wake>>>>);

impl Waker {
    /// Notifies the child that there may be something to do.
    pub fn wake(&self) {
        if let Some(child) = self.0.lock().as_ref() {
            // A full mailbox means that the child is awake already.
            let _ = child.try_send(Wake);
        }
    }

    /// Names the actor to wake; `None` while there is none.
    pub(crate) fn set(&self, child: Option<Recipient<Wake>>) {
        *self.0.lock() = child;
    }
}

/// How a child reports its failures to its supervisor.
pub trait Report: 'static {
    /// The child failed; it will be built again unless the fault is `Fenced`.
    fn failed(&self, fault: &Fault);
    /// The child was built and runs.
    fn running(&self);
    /// A step of the child ended, with or without success.
    fn stepped(&self, _took: Duration) {}
}

/// Runs until the child is fenced; dropped by its owner to stop it.
pub async fn keep_alive<W, F>(name: &'static str, waker: Waker, report: impl Report, build: impl Fn() -> F)
where
    W: Work,
    F: Future<Output = Result<W, Fault>>,
{
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let (report, mut probation) = (Rc::new(report), Duration::ZERO);
    loop {
        let began = tokio::time::Instant::now();
        let timed = |work| Timed {
            work,
            report: report.clone(),
        };
        let fault = match AssertUnwindSafe(build().map_ok(timed)).catch_unwind().await {
            Ok(Ok(work)) if !probation.is_zero() => {
                let (report, until) = (Some(report.clone()), tokio::time::Instant::now() + probation);
                run(Retried { work, report, until }, &waker).await
            }
            Ok(Ok(work)) => {
                report.running();
                run(work, &waker).await
            }
            Ok(Err(fault)) => fault,
            Err(_) => Fault::Retry("panicked while it was built".into()),
        };
        waker.set(None);
        report.failed(&fault);
        if began.elapsed() > STEADY {
            backoff.reset();
        }
        let next_pause = backoff.next_pause();
        let pause = match &fault {
            Fault::Fenced(_) => return,
            Fault::Blocked(_) => BLOCKED_PAUSE,
            Fault::Retry(_) => next_pause,
        };
        let failures = backoff.failures();
        probation = match fault {
            Fault::Blocked(_) => STEADY,
            // A fault that comes by a timeout takes as long again.
            _ if failures > 1 => RECOVERED_AFTER + began.elapsed(),
            _ => RECOVERED_AFTER,
        };
        // Logged at failures 1, 2, 4, 8 and so on, because the same trouble may last for days.
        if failures.is_power_of_two() {
            tracing::warn!(failures, "{name} failed and is retried: {fault}");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Work whose steps are measured.
struct Timed<W, R> {
    work: W,
    report: Rc<R>,
}

impl<W: Work, R: Report> Work for Timed<W, R> {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        let began = tokio::time::Instant::now();
        let next = self.work.step().await;
        self.report.stepped(began.elapsed());
        next
    }
}

/// Work that has failed. It counts as running only when it has nothing left to do, or has worked until `until`. If every
/// retry ended its trouble, that would never last long enough for an alert.
struct Retried<W, R> {
    work: W,
    report: Option<Rc<R>>,
    until: tokio::time::Instant,
}

impl<W: Work, R: Report> Work for Retried<W, R> {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        let mut step = std::pin::pin!(self.work.step());
        // One step can take hours, so the time counts while it runs.
        if let Some(report) = &self.report {
            match tokio::time::timeout_at(self.until, &mut step).await {
                Ok(Ok(next)) if next == NextStep::Idle || tokio::time::Instant::now() >= self.until => {
                    report.running();
                    self.report = None;
                    return Ok(next);
                }
                Ok(ended) => return ended,
                Err(_) => report.running(),
            }
        }
        self.report = None;
        step.await
    }
}

async fn run<W: Work>(work: W, waker: &Waker) -> Fault {
    let last = Rc::new(RefCell::new(None));
    let worker = Worker::new(work, {
        let last = last.clone();
        Box::new(move |fault| *last.borrow_mut() = Some(fault))
    });
    let running = Context::new().into_future(worker);
    waker.set(Some(running.address().recipient()));
    let panicked = AssertUnwindSafe(running).catch_unwind().await.is_err();
    let fault = last.borrow_mut().take();
    fault.unwrap_or_else(|| Fault::Retry(if panicked { "panicked".into() } else { "ended".into() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// The failures since the child last counted as running.
    #[derive(Clone, Default)]
    struct Seen(Rc<Cell<u32>>);

    impl Report for Seen {
        fn failed(&self, _: &Fault) {
            self.0.set(self.0.get() + 1);
        }
        fn running(&self) {
            self.0.set(0);
        }
    }

    struct Fragile(u32);

    impl Work for Fragile {
        async fn step(&mut self) -> Result<NextStep, Fault> {
            match self.0 {
                0 => panic!("injected"),
                1 => Err(Fault::Retry("injected".into())),
                2 => Err(Fault::Fenced("injected".into())),
                4 => {
                    tokio::time::sleep(STEADY / 2).await;
                    Err(Fault::Retry("timed out".into()))
                }
                _ => std::future::pending().await,
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_is_restarted_after_a_panic_and_a_fault_and_ends_when_fenced() {
        let (seen, builds) = (Seen::default(), Cell::new(0));
        keep_alive("fragile", Waker::default(), seen.clone(), || {
            builds.set(builds.get() + 1);
            let n = builds.get() - 1;
            async move { Ok(Fragile(n)) }
        })
        .await;
        assert_eq!((builds.get(), seen.0.get()), (3, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_passing_fault_ends_while_the_next_step_is_still_running() {
        let (seen, next) = (Seen::default(), Cell::new(1));
        let alive = keep_alive("slow", Waker::default(), seen.clone(), || {
            std::future::ready(Ok(Fragile(next.replace(3))))
        });
        let mut alive = std::pin::pin!(alive);
        for failures in [1, 0] {
            tokio::time::timeout(RECOVERED_AFTER, &mut alive).await.unwrap_err();
            assert_eq!(seen.0.get(), failures);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_always_times_out_keeps_its_trouble() {
        let seen = Seen::default();
        let alive = keep_alive("slow", Waker::default(), seen.clone(), || {
            std::future::ready(Ok(Fragile(4)))
        });
        tokio::time::timeout(5 * STEADY, alive).await.unwrap_err();
        assert!(seen.0.get() > 5);
    }
}

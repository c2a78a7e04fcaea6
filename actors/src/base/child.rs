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

/// Wakes a child from anywhere. A missed call is harmless, since every child also checks for work twice a second.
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

    fn set(&self, child: Option<Recipient<Wake>>) {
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
    let (report, mut is_blocked) = (Rc::new(report), false);
    loop {
        let began = tokio::time::Instant::now();
        let timed = |work| Timed {
            work,
            report: report.clone(),
        };
        let fault = match AssertUnwindSafe(build().map_ok(timed)).catch_unwind().await {
            Ok(Ok(work)) if is_blocked => {
                let (report, since) = (Some(report.clone()), tokio::time::Instant::now());
                run(Retried { work, report, since }, &waker).await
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
        is_blocked = matches!(fault, Fault::Blocked(_));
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

/// Work that was blocked. It counts as running only when it has nothing left to do, or has worked for [`STEADY`]. If every
/// retry ended its trouble, that would never last long enough for an alert.
struct Retried<W, R> {
    work: W,
    report: Option<Rc<R>>,
    since: tokio::time::Instant,
}

impl<W: Work, R: Report> Work for Retried<W, R> {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        let next = self.work.step().await?;
        let has_recovered = next == NextStep::Idle || self.since.elapsed() > STEADY;
        if let Some(report) = self.report.take_if(|_| has_recovered) {
            report.running();
        }
        Ok(next)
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

    #[derive(Clone, Default)]
    struct Seen(Rc<Cell<u32>>);

    impl Report for Seen {
        fn failed(&self, _: &Fault) {
            self.0.set(self.0.get() + 1);
        }
        fn running(&self) {}
    }

    struct Fragile(u32);

    impl Work for Fragile {
        async fn step(&mut self) -> Result<NextStep, Fault> {
            match self.0 {
                0 => panic!("injected"),
                1 => Err(Fault::Retry("injected".into())),
                _ => Err(Fault::Fenced("injected".into())),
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
}

//! The work of an actor: a plain struct with an async step, which knows nothing of actix.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// When the next step is due, unless a message comes first, and whether this one counts as a success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// At once: the work is unfinished.
    Again,
    /// In a moment: the work is unfinished, and goes on in the background.
    Soon,
    /// Success, and there is more to do after this time.
    After(Duration),
    /// Success, and there is nothing to do until a message comes.
    Idle,
    /// After this time: something outside this process has failed with this error. The work keeps its state.
    Retry(Duration, String),
}

impl NextStep {
    /// Success, and there may be more to do at once.
    pub const DONE: NextStep = NextStep::After(Duration::ZERO);

    /// Success, and there is more to do in so many milliseconds, which may be negative.
    pub fn after_ms(span_ms: i64) -> NextStep {
        NextStep::After(Duration::from_millis(span_ms.try_into().unwrap_or(0)))
    }
}

/// A step failed; the work is dropped, and built again after a pause.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WorkError {
    /// The cause may pass by itself: retry with back-off.
    #[error("{0}")]
    Retry(String),
    /// The cause cannot pass by itself: it is reported to the user, and the work is retried rarely.
    #[error("{0}")]
    Blocked(String),
    /// This node no longer owns the replica set: the actor must not start again.
    #[error("fenced: {0}")]
    Fenced(String),
}

/// Figures that show from outside how a long step is doing. Only their changes matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Changes when the work has achieved something that lasts. That clears its last failure.
    pub achieved: u64,
    /// Changes while the work does anything at all. `None` if it may wait for any time, and says so itself.
    pub activity: Option<u64>,
}

/// Reads the [`Progress`] of some work while a step runs.
pub type Gauge = Box<dyn Fn() -> Progress>;

/// Counts the requests of one step that the store has answered, or that have failed.
#[derive(Clone, Default)]
pub struct StoreAnswers(Arc<AtomicU64>);

tokio::task_local! {
    static ANSWERS: StoreAnswers;
}

impl StoreAnswers {
    /// Runs a step, and counts its requests.
    pub fn counting<F: Future>(&self, step: F) -> impl Future<Output = F::Output> + use<F> {
        ANSWERS.scope(self.clone(), step)
    }

    /// How many have ended so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Records the end of a request, if a step has made it.
    pub fn record() {
        let _ = ANSWERS.try_with(|answers| answers.0.fetch_add(1, Ordering::Relaxed));
    }
}

/// What an actor does, one step at a time.
pub trait Work: Unpin + 'static {
    /// Does a piece of work. All effects must be safe to repeat, since a step may be interrupted anywhere.
    fn step(&mut self) -> impl Future<Output = Result<NextStep, WorkError>>;

    /// The gauge of work whose steps can be long.
    fn gauge(&self) -> Option<Gauge> {
        None
    }
}

//! Watches a step for progress, and ends one that hangs.
//!
//! A *gauge* is a function with which an actor shows its counters of progress while a step runs.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_daemon_context::work::{Gauge, Progress, StoreAnswers, WorkError};
use headwater_model::readable;

use super::{ActorSlot, Role};

/// How often a long step is looked at. A failure must last a minute to count, so this is soon enough to clear it.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Reports the progress of unfinished work to the actor's slot.
pub(super) struct Watcher {
    /// The last reading and the gauge, if the work has one.
    gauge: Option<(Progress, Gauge)>,
}

impl Watcher {
    pub fn new(gauge: Option<Gauge>) -> Watcher {
        Watcher {
            gauge: gauge.map(|gauge| (gauge(), gauge)),
        }
    }

    /// Runs work until it ends, or has made no progress for the patience of its role.
    ///
    /// Progress is a change of its gauge, or an answer of the store, however late. For work without a gauge, it is the end of
    /// any wait. For a vital actor, only its gauge counts.
    pub async fn watch<T>(
        &mut self,
        slot: &ActorSlot,
        work: impl Future<Output = Result<T, WorkError>>,
    ) -> Result<T, WorkError> {
        let answers = StoreAnswers::default();
        let wakes = Cell::new(0_u64);
        let mut work = pin!(answers.counting(work));
        let counted = poll_fn(|cx| {
            wakes.set(wakes.get() + 1);
            work.as_mut().poll(cx)
        });
        // This polls the work only when it was woken, and not for the timer below or the mailbox.
        let mut running = FuturesUnordered::from_iter([counted]);

        // Time is counted in looks and not by a clock, so that a suspended process does not take its actors for stalled.
        let mut last_count = 0;
        let mut stalled_for = Duration::ZERO;
        while stalled_for <= slot.role.patience() {
            if let Ok(Some(outcome)) = tokio::time::timeout(LOOK_EVERY, running.next()).await {
                return outcome;
            }

            let count = match (slot.role, &self.gauge) {
                (Role::Vital, _) => 0,
                (_, Some(_)) => answers.count(),
                (_, None) => wakes.get(),
            };
            let has_moved = self.probe(slot) || count != last_count;
            last_count = count;
            stalled_for = if has_moved {
                Duration::ZERO
            } else {
                stalled_for + LOOK_EVERY
            };
        }

        let text = format!("it made no progress for {}", readable::seconds(stalled_for.as_secs()));
        slot.record_stall(stalled_for);
        Err(WorkError::Retry(text))
    }

    /// Returns whether the gauge shows any activity since the last look.
    pub fn probe(&mut self, slot: &ActorSlot) -> bool {
        slot.beat();
        let Some((last, gauge)) = &mut self.gauge else {
            return false;
        };

        let before = std::mem::replace(last, gauge());
        if last.achieved != before.achieved {
            slot.record_progress();
        }
        *last != before || last.activity.is_none()
    }
}

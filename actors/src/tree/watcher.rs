//! Watches a step for progress, and ends one that hangs.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_model::readable;
use headwater_node::work::{Gauge, Progress, StoreAnswers, WorkError};

use super::{ActorSlot, Role};

/// How often a long step is looked at. A trouble must last a minute to count, so this is soon enough to end it.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Reports the progress of unfinished work to its place. It has the last reading, and the gauge.
pub(super) struct Watcher(pub Option<(Progress, Gauge)>);

impl Watcher {
    /// Runs work until it ends, or has made no progress for the patience of its role.
    ///
    /// Progress is a change of its gauge, or an answer of the store, however late. For work without a gauge, it is the end of
    /// any wait. A vital actor has no excuse.
    pub async fn watch<T>(
        &mut self,
        slot: &ActorSlot,
        work: impl Future<Output = Result<T, WorkError>>,
    ) -> Result<T, WorkError> {
        let (answers, wakes) = (StoreAnswers::default(), Cell::new(0_u64));
        let mut work = pin!(answers.counting(work));
        let counted = poll_fn(|cx| {
            wakes.set(wakes.get() + 1);
            work.as_mut().poll(cx)
        });
        // This polls the work only when it was woken, and not for the timer below or the mailbox.
        let mut only = FuturesUnordered::from_iter([counted]);
        // Counted in looks, so that a process that was suspended does not take its actors for stalled.
        let (mut signs, mut still) = (0, Duration::ZERO);
        while still <= slot.role.patience() {
            if let Ok(Some(outcome)) = tokio::time::timeout(LOOK_EVERY, only.next()).await {
                return outcome;
            }
            let now = match (slot.role, &self.0) {
                (Role::Vital, _) => 0,
                (_, Some(_)) => answers.count(),
                (_, None) => wakes.get(),
            };
            let has_moved = self.probe(slot) | (std::mem::replace(&mut signs, now) != now);
            still = if has_moved { Duration::ZERO } else { still + LOOK_EVERY };
        }
        let text = format!("it made no progress for {}", readable::seconds(still.as_secs()));
        slot.stalled(still);
        Err(WorkError::Retry(text))
    }

    /// Returns whether the gauge shows any activity since the last look.
    pub fn probe(&mut self, slot: &ActorSlot) -> bool {
        slot.beat();
        let Some((last, gauge)) = &mut self.0 else {
            return false;
        };
        let before = std::mem::replace(last, gauge());
        if last.achieved != before.achieved {
            slot.progressed();
        }
        *last != before || last.activity.is_none()
    }
}

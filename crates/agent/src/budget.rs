//! What the streams of an agent share: the rate of reading, and the memory.

use headwater_host::stall::excused;
use headwater_model::limits::memory::{BYTES_PER_COMPARISON, BYTES_PER_SCAN, BYTES_PER_WIDE_TAIL};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::settings::{AgentSettings, SCANS_AT_ONCE};
use crate::throttle::SharedRate;

/// The budget of one agent. Each kind of work has its own slots, so that no initial sync delays the oplog.
#[derive(Debug)]
pub struct Budget {
    pub(crate) rate: SharedRate,
    pub(crate) scans: Slots,
    pub(crate) comparisons: Slots,
    pub(crate) wide_tails: Slots,
}

impl Budget {
    /// Divides what the settings allow.
    pub fn new(settings: &AgentSettings) -> Budget {
        let fitting = |each: usize| (settings.memory_bytes.unwrap_or(usize::MAX) / each).max(1);
        let mut scans = fitting(BYTES_PER_SCAN);
        if settings.scans_at_once > SCANS_AT_ONCE {
            // The operator has asked for so many.
            scans = scans.max(settings.scans_at_once);
        }

        Budget {
            rate: SharedRate::new(settings.read_rate),
            scans: Slots::new(scans),
            comparisons: Slots::new(fitting(BYTES_PER_COMPARISON)),
            wide_tails: Slots::new(fitting(BYTES_PER_WIDE_TAIL)),
        }
    }
}

/// Room for so many pieces of work at once.
#[derive(Debug)]
pub(crate) struct Slots {
    pub count: usize,
    free: Semaphore,
}

/// One of the slots of a [`Budget`], until it is dropped.
pub struct Slot<'a> {
    of: &'a Slots,
    permit: Option<SemaphorePermit<'a>>,
}

impl Slots {
    pub fn new(count: usize) -> Slots {
        Slots {
            count,
            free: Semaphore::new(count),
        }
    }

    /// Waits for a slot, in the order of the calls.
    pub async fn take(&self) -> Slot<'_> {
        // The semaphore is never closed.
        let permit = excused(self.free.acquire()).await.ok();
        Slot { of: self, permit }
    }

    pub fn try_take(&self) -> Option<Slot<'_>> {
        let permit = Some(self.free.try_acquire().ok()?);
        Some(Slot { of: self, permit })
    }
}

impl Slot<'_> {
    /// Lets all that wait go first.
    pub(crate) async fn give_way(&mut self) {
        drop(self.permit.take());
        *self = self.of.take().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use headwater_model::limits::MIB;

    use super::*;

    #[test]
    fn the_scans_follow_the_memory_unless_the_operator_asks_for_more() {
        let scans = |mebibytes: usize, asked| {
            let mut settings = AgentSettings::new(Vec::new(), "key", "agent");
            settings.memory_bytes = Some(mebibytes * MIB);
            settings.scans_at_once = asked;
            Budget::new(&settings).scans.count
        };
        assert_eq!([100, 1024, 4096].map(|memory| scans(memory, SCANS_AT_ONCE)), [1, 3, 12]);
        assert_eq!(scans(1024, 8), 8);
    }

    #[tokio::test]
    async fn work_that_gives_way_continues_after_the_waiting_work() {
        let slots = Slots::new(1);
        let mut stalled = slots.take().await;
        let mut waiting = Box::pin(slots.take());
        assert!(poll!(&mut waiting).is_pending());

        let mut giving_way = Box::pin(stalled.give_way());
        assert!(poll!(&mut giving_way).is_pending());
        drop(waiting.await);
        giving_way.await;
        assert!(slots.try_take().is_none());
    }
}

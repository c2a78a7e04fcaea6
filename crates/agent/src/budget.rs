//! What the streams of an agent share: the rate of reading, and the memory.

mod scans;

use std::sync::atomic::AtomicUsize;

use headwater_host::stall::excused;
use headwater_model::Parallelism;
use headwater_model::limits::memory::{BYTES_PER_COMPARISON, BYTES_PER_SCAN, BYTES_PER_WIDE_TAIL};
use tokio::sync::{Semaphore, SemaphorePermit};

pub use self::scans::ScanSlot;
use self::scans::ScanSlots;
use crate::settings::{AgentSettings, SCANS_AT_ONCE};
use crate::throttle::SharedRate;

/// The budget of one agent. Each kind of work has its own slots, so that no initial sync delays the oplog.
#[derive(Debug)]
pub struct Budget {
    pub(crate) rate: SharedRate,
    pub(crate) scans: ScanSlots,
    /// The slices that scans upload besides one each.
    pub(crate) spare_uploads: Slots,
    /// How many uploads at once the last one has found right for its scan. A new scan begins with that, since it has the same line.
    pub(crate) upload_width: AtomicUsize,
    /// The steps by which scans have widened their sorting windows.
    pub(crate) spare_windows: Slots,
    pub(crate) comparisons: Slots,
    pub(crate) wide_tails: Slots,
}

impl Budget {
    /// Divides what the settings allow.
    pub fn new(settings: &AgentSettings, parallelism: Parallelism) -> Budget {
        let slots_for = |bytes_per_slot: usize| (settings.memory_bytes.unwrap_or(usize::MAX) / bytes_per_slot).max(1);
        let mut scans = slots_for(BYTES_PER_SCAN);
        if settings.scans_at_once > SCANS_AT_ONCE {
            // An operator who asks for more than the default gets them, whatever the memory.
            scans = scans.max(settings.scans_at_once);
        }

        Budget {
            rate: SharedRate::new(settings.read_rate),
            scans: ScanSlots::new(scans),
            spare_uploads: Slots::new(parallelism.spare_uploads()),
            upload_width: AtomicUsize::new(2),
            spare_windows: Slots::new(parallelism.spare_windows(settings.window_bytes())),
            comparisons: Slots::new(slots_for(BYTES_PER_COMPARISON)),
            wide_tails: Slots::new(slots_for(BYTES_PER_WIDE_TAIL)),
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
    _permit: Option<SemaphorePermit<'a>>,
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
        Slot { _permit: permit }
    }

    pub fn try_take(&self) -> Option<Slot<'_>> {
        let permit = Some(self.free.try_acquire().ok()?);
        Some(Slot { _permit: permit })
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::limits::MIB;

    use super::*;

    #[test]
    fn the_scans_follow_the_memory_unless_the_operator_asks_for_more() {
        let scans = |mebibytes: usize, asked| {
            let mut settings = AgentSettings::new(Vec::new(), "key", "agent");
            settings.memory_bytes = Some(mebibytes * MIB);
            settings.scans_at_once = asked;
            Budget::new(&settings, Parallelism::default()).scans.all.count
        };
        assert_eq!([100, 1024, 4096].map(|memory| scans(memory, SCANS_AT_ONCE)), [1, 3, 12]);
        assert_eq!(scans(1024, 8), 8);
    }
}

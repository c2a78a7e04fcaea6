//! How much a tail reads and sends at once.
//!
//! After an outage all tails have a backlog, and their queues must fit into the agent's memory. So only a few are *wide*, with
//! batches and slices of full size. The others are *narrow*. No tail waits for another, since it could fall off its oplog meanwhile.

use std::time::Duration;

use headwater_model::limits::OPLOG_SLICE_TARGET_BYTES;
use headwater_model::limits::memory::NARROW_TAIL_BYTES;
use tokio::time::Instant;

use crate::budget::{Slot, Slots};

/// The entries of a wide batch: a few mebibytes of small ones. The server's own limit of 16 MiB takes fresh memory on both sides,
/// and misses the processor's cache.
const WIDE_ENTRIES: usize = 16_384;
/// A server limits a batch only by its entries, so a narrow one begins with few, until their size is known.
const FIRST_NARROW_ENTRIES: usize = 16;
/// A cursor begins with an entry that was read before, so a batch of one would bring nothing new.
const FEWEST_ENTRIES: usize = 2;
/// By how much a narrow batch grows at once. A few small entries say little about the next thousand.
const GROWTH: usize = 4;
/// The server ends a batch when the next entry would exceed 16 MiB, so half of that counts as full.
const FULL_BYTES: usize = 8 << 20;
/// A tail that had no backlog for so long leaves its slot to others.
const CALM_AFTER: Duration = Duration::from_secs(10);

/// What a tail sees after a batch.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub entries: usize,
    pub bytes: usize,
    /// Whether slices wait for the service.
    pub has_queue: bool,
    /// How many streams the agent has.
    pub streams: usize,
}

/// The width of one tail.
pub(super) struct Width<'a> {
    slots: &'a Slots,
    wide: Option<Slot<'a>>,
    narrow_entries: usize,
    last_backlog: Instant,
}

impl<'a> Width<'a> {
    pub fn new(slots: &'a Slots) -> Self {
        Width {
            slots,
            wide: slots.try_take(),
            narrow_entries: FIRST_NARROW_ENTRIES,
            last_backlog: Instant::now(),
        }
    }

    pub fn batch_entries(&self) -> usize {
        if self.wide.is_some() {
            WIDE_ENTRIES
        } else {
            self.narrow_entries
        }
    }

    pub fn slice_bytes(&self) -> usize {
        if self.wide.is_some() {
            OPLOG_SLICE_TARGET_BYTES
        } else {
            NARROW_TAIL_BYTES
        }
    }

    /// Whether a batch probably ended at a limit, so that the server has more.
    pub fn is_full(&self, load: Load) -> bool {
        load.entries >= self.batch_entries() || load.bytes >= FULL_BYTES
    }

    /// Chooses the width for the next batches.
    pub fn adapt(&mut self, load: Load) {
        let is_full = self.is_full(load);
        let may_grow = load.bytes * GROWTH <= NARROW_TAIL_BYTES;
        if load.bytes > 2 * NARROW_TAIL_BYTES {
            self.narrow_entries = (load.entries * NARROW_TAIL_BYTES / load.bytes).max(FEWEST_ENTRIES);
        } else if is_full && may_grow {
            self.narrow_entries = (self.narrow_entries * GROWTH).min(WIDE_ENTRIES);
        }

        let needs_wider_batches = is_full && !may_grow;
        if load.has_queue || needs_wider_batches {
            self.last_backlog = Instant::now();
            self.wide = self.wide.take().or_else(|| self.slots.try_take());
        } else if load.streams > self.slots.count && self.last_backlog.elapsed() >= CALM_AFTER {
            self.wide = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Load = Load {
        entries: 0,
        bytes: 100,
        has_queue: false,
        streams: 50,
    };

    #[tokio::test(start_paused = true)]
    async fn narrow_batches_follow_the_size_of_the_entries() {
        let slots = Slots::new(0);
        let mut width = Width::new(&slots);
        for entry_bytes in [200, 100_000, 1000] {
            for _ in 0..5 {
                let entries = width.batch_entries();
                width.adapt(Load {
                    entries,
                    bytes: entries * entry_bytes,
                    ..IDLE
                });
            }
            let bytes = width.batch_entries() * entry_bytes;
            assert!(
                (NARROW_TAIL_BYTES / GROWTH..=2 * NARROW_TAIL_BYTES).contains(&bytes),
                "{bytes}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_calm_tail_leaves_its_slot_to_one_with_a_backlog() {
        let slots = Slots::new(1);
        let mut calm = Width::new(&slots);
        let mut busy = Width::new(&slots);
        let backlog = Load {
            has_queue: true,
            ..IDLE
        };

        tokio::time::advance(CALM_AFTER).await;
        calm.adapt(Load { streams: 1, ..IDLE });
        busy.adapt(backlog);
        assert_eq!(busy.slice_bytes(), NARROW_TAIL_BYTES);

        calm.adapt(IDLE);
        busy.adapt(backlog);
        assert_eq!(calm.slice_bytes(), NARROW_TAIL_BYTES);
        assert_eq!(busy.slice_bytes(), OPLOG_SLICE_TARGET_BYTES);
    }
}

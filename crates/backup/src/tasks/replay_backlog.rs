//! The oplog that a new owner would have to replay, and how long the next recovery image may therefore wait.

use headwater_model::limits::requests::{QUIET_BYTES, QUIET_INTERVALS, QUIET_SLICES};
use headwater_oplog::entry::Entry;
use headwater_protocol::slices::documents;

/// The slices since the last recovery image.
#[derive(Debug, Default)]
pub(super) struct ReplayBacklog {
    slices: u64,
    bytes: usize,
    has_writes: bool,
}

impl ReplayBacklog {
    /// Counts a slice with these entries.
    pub fn add(&mut self, entries: &[u8]) {
        let is_plain_noop = |entry| Entry::read(entry).is_ok_and(|entry| entry.is_plain_noop());
        self.has_writes = self.has_writes || !documents(entries).all(|entry| entry.is_ok_and(is_plain_noop));
        self.slices += 1;
        self.bytes += entries.len();
    }

    /// How many of its usual intervals the next recovery image waits.
    pub fn intervals(&self, saves_requests: bool, upkeep_intervals: u32) -> u32 {
        if saves_requests && self.slices < QUIET_SLICES && self.bytes < QUIET_BYTES {
            QUIET_INTERVALS
        } else if self.has_writes {
            1
        } else {
            upkeep_intervals
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn a_recovery_image_saves_requests_only_while_a_failover_stays_quick() {
        let after = |slices, bytes| {
            let entry = rawdoc! { "op": "i", "ns": "shop.orders", "o": { "text": "x".repeat(bytes) } };
            let mut backlog = ReplayBacklog::default();
            (0..slices).for_each(|_| backlog.add(entry.as_bytes()));
            [true, false].map(|saves_requests| backlog.intervals(saves_requests, 5))
        };

        assert_eq!(after(15, 20_000), [15, 1]);
        assert_eq!(after(QUIET_SLICES, 10), [1, 1]);
        assert_eq!(after(1, QUIET_BYTES), [1, 1]);
    }
}

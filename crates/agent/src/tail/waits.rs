//! Decides how long a run of entries waits for more. Each run becomes one write to the store.

use std::time::Duration;

use headwater_model::{Ts, limits};
use headwater_oplog::entry::Entry;

use crate::context::Demand;

/// The longest wait of a run that a user needs. It equals the default for stores that bill each request.
const WANTED_WITHIN: Duration = Duration::from_millis(limits::OPLOG_SLICE_MAX_AGE_BILLED_MS);

/// What a run has, from the least urgent to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    /// Periodic no-ops that follow another one. The first one is more urgent: a time is restorable only once a later entry
    /// is stored, so the last write needs it.
    Silence,
    /// No-ops.
    Noops,
    /// Anything that a user could lose.
    Writes,
}

impl Content {
    /// The content of a run with this entry alone.
    pub fn of(entry: &[u8], follows_periodic_noop: bool) -> Content {
        match Entry::read(entry) {
            Ok(entry) if follows_periodic_noop && entry.is_periodic_noop() => Content::Silence,
            Ok(entry) if entry.is_plain_noop() => Content::Noops,
            _ => Content::Writes,
        }
    }
}

/// What decides the wait of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waits {
    /// The age at which a run is closed if nothing else applies.
    pub usual: Duration,
    /// See [`crate::context::StreamContext::may_hold_noops`].
    pub may_hold_noops: bool,
    /// See [`crate::capacity::noop_wait`].
    pub of_many_streams: Option<Duration>,
    pub demand: Demand,
}

impl Waits {
    /// How long the first entry of a run may wait.
    pub fn of(&self, first: Ts, content: Content) -> Duration {
        if first <= self.demand.wanted_until {
            return self.usual.min(WANTED_WITHIN);
        }
        if !self.demand.is_idle() {
            return self.usual;
        }

        let allowed = |ms: u64| Duration::from_millis(ms.min(limits::requests::OPLOG_INTERVAL_MAX_MS));
        let of_writes = self.usual.max(allowed(self.demand.batching.entries_ms));
        let of_noops = of_writes.max(self.of_many_streams.unwrap_or_default());
        match content {
            Content::Silence if self.may_hold_noops => of_noops.max(allowed(self.demand.batching.noops_ms)),
            Content::Noops if self.may_hold_noops => of_noops,
            _ => of_writes,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_wait_as_long_as_the_service_allows_unless_somebody_needs_them() {
        let contents = [Content::Silence, Content::Noops, Content::Writes];
        let ms = |waits: Waits| contents.map(|content| waits.of(Ts(7), content).as_millis());
        let mut waits = Waits {
            usual: Duration::from_secs(3),
            ..Waits::default()
        };

        waits.demand.batching.noops_ms = 55_000;
        assert_eq!(ms(waits), [3000; 3], "an idle shard would hold back its cluster");
        waits.may_hold_noops = true;
        assert_eq!(ms(waits), [55_000, 3000, 3000]);
        waits.demand.batching.entries_ms = u64::MAX;
        assert_eq!(ms(waits), [60_000; 3]);

        waits.demand.awaited = Some(Instant::now());
        waits.demand.wanted_until = Ts(6);
        assert_eq!(ms(waits), [3000; 3]);
        waits.demand.wanted_until = Ts(7);
        assert_eq!(ms(waits), [500; 3]);
    }
}

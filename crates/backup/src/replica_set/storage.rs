//! How much the backup of a replica set takes in the store, and how fast it grows.

use headwater_cluster::State;
use headwater_model::{Optime, ReplicaSetId};
use headwater_protocol::admin::StorageView;

use crate::replica_set::ReplicaSetContext;

/// Growth is measured over a week, since that has every kind of day.
const OVER_MS: i64 = 7 * DAY_MS;
const DAY_MS: i64 = 86_400_000;
/// With less than an hour of data, no growth per day is estimated.
const LEAST_MS: i64 = 3_600_000;

/// Bytes that were stored within a span of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    bytes: u64,
    span_ms: i64,
}

impl Written {
    /// The bytes per day at this rate.
    fn a_day(self) -> Option<u64> {
        let is_enough = self.span_ms >= LEAST_MS;
        is_enough.then(|| (u128::from(self.bytes) * DAY_MS as u128 / self.span_ms as u128) as u64)
    }
}

/// What scheduled snapshots stored lately. The first one of an incarnation is left out, since it stored everything.
fn by_snapshots(state: &State, set: &ReplicaSetId, now_ms: i64) -> Written {
    let of_set = state.snapshots_of(set);
    let complete: Vec<(i64, u64, bool)> = of_set
        .filter_map(|(_, s)| Some((s.completed_ms?, s.stored_bytes, s.reason == "sync")))
        .collect();
    let begin_ms = complete
        .iter()
        .map(|(at, ..)| *at)
        .min()
        .unwrap_or(now_ms)
        .max(now_ms - OVER_MS);
    let later = complete.iter().filter(|(at, _, is_first)| *at >= begin_ms && !is_first);
    Written {
        bytes: later.map(|(_, bytes, _)| bytes).sum(),
        span_ms: now_ms - begin_ms,
    }
}

impl ReplicaSetContext {
    /// The size of the backup, and its growth per day.
    pub fn storage(&self, state: &State, oplog: Option<(Optime, Optime, u64)>, now_ms: i64) -> StorageView {
        let (oplog_bytes, oplog_a_day) = match oplog {
            Some((start, tip, bytes)) => {
                let span_ms = i64::from(tip.ts.seconds().saturating_sub(start.ts.seconds())) * 1000;
                (bytes, Written { bytes, span_ms }.a_day())
            }
            None => (0, None),
        };
        let snapshots_a_day = by_snapshots(state, &self.id, now_ms).a_day();
        StorageView {
            blocks_bytes: self.repository.blocks().stats().stored_bytes,
            oplog_bytes,
            new_bytes_per_day: snapshots_a_day.zip(oplog_a_day).map(|(blocks, oplog)| blocks + oplog),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_a_day_of_what_was_written_once_an_hour_is_known() {
        let written = |hours: i64| Written {
            bytes: 100,
            span_ms: hours * 3_600_000,
        };
        assert_eq!(written(48).a_day(), Some(50));
        assert_eq!(written(1).a_day(), Some(2400));
        assert_eq!(written(0).a_day(), None);
    }
}

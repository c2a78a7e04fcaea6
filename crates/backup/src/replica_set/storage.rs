//! How much the backup of a replica set takes in the store, and how fast it grows.

use headwater_cluster::State;
use headwater_model::{Optime, ReplicaSetId};
use headwater_protocol::admin::StorageView;

use crate::replica_set::ReplicaSetContext;

/// Growth is measured over a week, since that has every kind of day.
const MEASURED_OVER_MS: i64 = 7 * DAY_MS;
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
    fn per_day(self) -> Option<u64> {
        if self.span_ms < LEAST_MS {
            return None;
        }
        Some((u128::from(self.bytes) * DAY_MS as u128 / self.span_ms as u128) as u64)
    }
}

/// What snapshots stored lately. The first one of an incarnation is left out, since it stored everything.
fn written_by_snapshots(state: &State, set: &ReplicaSetId, now_ms: i64) -> Written {
    let snapshots = || state.snapshots_of(set).map(|(_, snapshot)| snapshot);
    let oldest_ms = snapshots()
        .filter_map(|snapshot| snapshot.completed_ms)
        .min()
        .unwrap_or(now_ms);
    let begin_ms = oldest_ms.max(now_ms - MEASURED_OVER_MS);

    let bytes = snapshots()
        .filter(|snapshot| snapshot.completed_ms.is_some_and(|at_ms| at_ms >= begin_ms))
        .filter(|snapshot| snapshot.reason != "sync")
        .map(|snapshot| snapshot.stored_bytes)
        .sum();
    Written {
        bytes,
        span_ms: now_ms - begin_ms,
    }
}

impl ReplicaSetContext {
    /// The size of the backup, and its growth per day.
    /// `oplog` has the start, the tip and the bytes of the stored oplog.
    pub fn storage(&self, state: &State, oplog: Option<(Optime, Optime, u64)>, now_ms: i64) -> StorageView {
        let (oplog_bytes, oplog_per_day) = match oplog {
            Some((start, tip, bytes)) => {
                let span_ms = i64::from(tip.ts.seconds().saturating_sub(start.ts.seconds())) * 1000;
                (bytes, Written { bytes, span_ms }.per_day())
            }
            None => (0, None),
        };
        let snapshots_per_day = written_by_snapshots(state, &self.id, now_ms).per_day();
        StorageView {
            blocks_bytes: self.repository.blocks().stats().stored_bytes,
            oplog_bytes,
            new_bytes_per_day: snapshots_per_day
                .zip(oplog_per_day)
                .map(|(blocks, oplog)| blocks + oplog),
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
        assert_eq!(written(48).per_day(), Some(50));
        assert_eq!(written(1).per_day(), Some(2400));
        assert_eq!(written(0).per_day(), None);
    }
}

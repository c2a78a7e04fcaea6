//! Decides how long an agent may hold oplog entries back, to save requests to the store.
//!
//! Each reply to a poll renews the permission. Without one the agent holds nothing back, which suits a daemon of an older
//! release: that could not withdraw the permission when it needs the entries.

use headwater_cluster::checkpoints::{self, ApplyLimit};
use headwater_cluster::{ReplicaSet, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::settings::Tuning;
use headwater_model::limits::requests::{LAG_BEYOND_WAIT_SECONDS, NOOP_WAIT_MS};
use headwater_model::{Incarnation, Phase, ReplicaSetId, limits};
use headwater_protocol::agent::Batching;
use headwater_store::layout;

use crate::replica_set::ReplicaSetContext;

/// Entries stop waiting this long before a scheduled snapshot, so that it has them.
const BEFORE_SNAPSHOT_MS: i64 = 1000 * limits::PRESENT_WAIT_SECONDS as i64;

/// How long the entries of a replica set may wait while nobody needs them.
pub fn longest(ctx: &NodeContext, set: &ReplicaSetId) -> Batching {
    // All incarnations are in the same store.
    let oplog = layout::oplog::directory(&layout::prefix(set), Incarnation(1));
    from_settings(&ctx.tuning, ctx.objects.bills_requests(&oplog))
}

/// Entries wait only if a long interval is configured. No-ops wait if the store bills requests, but not so long that the lag
/// raises an alert.
fn from_settings(tuning: &Tuning, is_billed: bool) -> Batching {
    let longest_wait_without_alert_s = tuning.thresholds.oplog_behind_s.saturating_sub(LAG_BEYOND_WAIT_SECONDS);
    let noops_ms = NOOP_WAIT_MS.min(longest_wait_without_alert_s.saturating_mul(1000));
    let long_interval_ms = tuning
        .oplog_interval_ms
        .filter(|ms| *ms > limits::OPLOG_SLICE_MAX_AGE_CHOSEN_MS);

    Batching {
        entries_ms: long_interval_ms.unwrap_or(0),
        noops_ms: if is_billed { noops_ms } else { 0 },
    }
}

/// The lag from which a backup is behind, in seconds. It allows for the lag that `store.oplogInterval` causes on purpose.
pub fn behind_s(tuning: &Tuning) -> u64 {
    let intended_lag_s = tuning
        .oplog_interval_ms
        .map_or(0, |ms| ms / 1000 + LAG_BEYOND_WAIT_SECONDS);
    tuning.thresholds.oplog_behind_s.max(intended_lag_s)
}

impl ReplicaSetContext {
    /// What the reply to a poll allows.
    pub(super) fn batching(&self, state: &State, record: &ReplicaSet) -> Batching {
        let soon_ms = self.ctx.now_ms() + BEFORE_SNAPSHOT_MS;
        // Holds and restores to `latest` do not wait for an agent that reports a fault. It may still read the oplog, so it must
        // not hold any entries back.
        let has_fault = self.live_status.last_report().fault.is_some();
        let needs_entries = has_fault
            || record.phase != Phase::Complete
            || record.next_snapshot_ms.is_some_and(|due_ms| due_ms <= soon_ms)
            || checkpoints::bound(state, &self.id) != ApplyLimit::Free
            || self.live_status.awaits_entries();

        if needs_entries {
            // Nothing may wait.
            Batching::default()
        } else {
            longest(&self.ctx, &self.id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_noops_wait_and_only_where_requests_are_billed() {
        let tuning = Tuning::default();
        assert!(from_settings(&tuning, false).is_off());
        assert_eq!(
            from_settings(&tuning, true),
            Batching {
                entries_ms: 0,
                noops_ms: 55_000
            }
        );
    }

    #[test]
    fn waiting_raises_no_alert() {
        let mut tuning = Tuning::default();
        tuning.thresholds.oplog_behind_s = 60;
        assert_eq!(from_settings(&tuning, true).noops_ms, 25_000);
        assert_eq!(behind_s(&tuning), 60);

        tuning.oplog_interval_ms = Some(60_000);
        assert_eq!(from_settings(&tuning, false).entries_ms, 60_000);
        assert_eq!(behind_s(&tuning), 95);
    }
}

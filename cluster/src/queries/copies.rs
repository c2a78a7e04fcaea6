//! What the second copies still need from the first store, and whether they keep up.
//!
//! Snapshots are copied in the order of their `rank`, so a copy awaits those that rank above its newest one. In these comparisons
//! `None` is lowest: an empty copy awaits every complete snapshot, and no copy awaits one that is only requested.

use headwater_model::limits::{COPY_AWAITED_MS, COPY_LAG_MAX_MS, COPY_SNAPSHOT_LAG_MAX_MS};
use headwater_model::{Incarnation, Optime, ReplicaSetId, SnapshotId, Ts};

use crate::records::copies::{Reach, StoreCopy, rank};
use crate::state::State;
use crate::times::rfc3339;

/// Maintenance of a copy is due daily. After three days it is late, even if it had to wait for a large snapshot.
const MAINTENANCE_LATE_MS: i64 = 3 * 86_400_000;

/// The reason of a problem that has lasted for `patience_ms`.
fn lasting_reason(problem: &Option<(i64, String)>, patience_ms: i64, now_ms: i64) -> Option<String> {
    let (since_ms, reason) = problem.as_ref()?;
    (now_ms - since_ms >= patience_ms).then(|| reason.clone())
}

impl Reach {
    /// Its damage, a failure that has lasted `patience_ms`, or the check that it awaits.
    pub(crate) fn problem(&self, patience_ms: i64, now_ms: i64) -> Option<String> {
        let unchecked = || "the copy was reclaimed, and is not checked for missing backups yet".to_owned();
        self.damage
            .clone()
            .or_else(|| lasting_reason(&self.problem, patience_ms, now_ms))
            .or_else(|| self.awaits_check().then(unchecked))
    }
}

impl StoreCopy {
    /// A failure of the whole copy that has lasted `patience_ms`.
    pub(crate) fn problem(&self, patience_ms: i64, now_ms: i64) -> Option<String> {
        lasting_reason(&self.problem, patience_ms, now_ms)
    }

    /// What this copy has of a replica set.
    pub fn reach(&self, state: &State, set: &ReplicaSetId) -> Option<&Reach> {
        self.sets.get(&set.within(state.directory_of(set.deployment())?))
    }

    /// Why this copy of a replica set is behind the first store, if it is. A failure counts once it has lasted `patience_ms`.
    pub fn lack(&self, state: &State, set: &ReplicaSetId, patience_ms: i64, now_ms: i64) -> Option<String> {
        let reach = self.reach(state, set).cloned().unwrap_or_default();
        if let Some(reason) = reach.problem(patience_ms, now_ms) {
            return Some(reason);
        }

        let waiting = state
            .snapshots_of(set)
            .filter(|((_, id), snapshot)| rank(id, snapshot) > reach.newest);
        let waits_since_ms = waiting.filter_map(|(_, snapshot)| snapshot.completed_ms).min();
        let waits_since_ms = waits_since_ms.map(|since_ms| since_ms.max(self.added_ms));

        // A time in the future counts too, so that a clock that was set back hides no lag.
        let lag_ms = (now_ms - reach.current_ms.or(waits_since_ms)?).abs();
        if lag_ms > self.interval_s as i64 * 1000 + COPY_LAG_MAX_MS {
            return Some(match reach.restorable_to {
                Some(to) => format!("nothing after {} is copied yet", to.dated()),
                None => "its first snapshot is not copied yet".to_owned(),
            });
        }

        match waits_since_ms.filter(|since_ms| now_ms - since_ms > COPY_SNAPSHOT_LAG_MAX_MS) {
            Some(since_ms) => Some(format!("the snapshots since {} are not copied yet", rfc3339(since_ms))),
            None => self.late_maintenance(&reach, now_ms),
        }
    }

    /// Since when a replica set of this copy has had no maintenance, if that is days ago.
    pub(crate) fn late_maintenance(&self, reach: &Reach, now_ms: i64) -> Option<String> {
        let oldest_snapshot_ms = reach.restorable_from.map(|from| i64::from(from.seconds()) * 1000);
        let first_due_ms = oldest_snapshot_ms.map(|at_ms| at_ms.max(self.added_ms));
        let since_ms = reach.maintained_ms.or(first_due_ms)?;

        let is_late = reach.snapshots > 0 && now_ms - since_ms > MAINTENANCE_LATE_MS;
        is_late.then(|| {
            format!(
                "the copy has not been checked for damage or freed of expired backups since {}",
                rfc3339(since_ms)
            )
        })
    }
}

/// Whether the first store keeps a snapshot for a copy.
pub(crate) fn awaits_snapshot(state: &State, set: &ReplicaSetId, id: &SnapshotId, now_ms: i64) -> bool {
    let Some(snapshot) = state.snapshots.get(&(set.clone(), id.clone())) else {
        return false;
    };

    let is_recent = snapshot
        .completed_ms
        .is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < COPY_AWAITED_MS);
    let newest = |copy: &StoreCopy| copy.reach(state, set)?.newest.clone();
    is_recent && state.copies.values().any(|copy| rank(id, snapshot) > newest(copy))
}

/// The position after which the first store keeps the oplog of an incarnation for a copy.
pub(crate) fn awaits_oplog(state: &State, set: &ReplicaSetId, incarnation: Incarnation, now_ms: i64) -> Option<Optime> {
    let ends = state
        .copies
        .values()
        .filter_map(|copy| match copy.reach(state, set).and_then(|reach| reach.oplog) {
            Some((copied, _)) if copied > incarnation => None,
            Some((copied, end)) if copied == incarnation => Some(end),
            _ => Some(Optime::ZERO),
        });

    // A copy that stands still must not keep the oplog for ever.
    let oldest_s = u32::try_from(now_ms.saturating_sub(COPY_AWAITED_MS) / 1000).unwrap_or(0);
    Some(ends.min()?.max(Optime::new(Ts::new(oldest_s, 0), 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_is_late_three_days_after_the_last_one_or_after_the_first_snapshot() {
        let copy = StoreCopy {
            added_ms: 5000,
            ..StoreCopy::default()
        };
        for (maintained_ms, oldest_s, since_ms) in [(Some(9000), 1, 9000), (None, 1, 5000), (None, 7, 7000)] {
            let reach = Reach {
                snapshots: 1,
                maintained_ms,
                restorable_from: Some(Ts::new(oldest_s, 0)),
                ..Reach::default()
            };
            let is_late = |after_ms| copy.late_maintenance(&reach, since_ms + after_ms).is_some();
            assert_eq!(
                [MAINTENANCE_LATE_MS, MAINTENANCE_LATE_MS + 1].map(is_late),
                [false, true]
            );
        }
        assert_eq!(copy.late_maintenance(&Reach::default(), i64::MAX), None);
    }
}

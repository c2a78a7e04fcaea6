//! Checks that the memory and the queues of a daemon stay within `crates/model/src/limits.rs`.
//!
//! Bytes of request bodies in progress are not checked; the service's reader limits them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_cluster::{RaftFigures, RestoreState, State};
use headwater_model::limits;
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;

/// The memory for the changes of a usual slice. Recovery images flush even a memtable without a bound, so a much larger
/// allowance would hide that.
const SLICE_BYTES: usize = 48 << 10;
/// The memory that a change takes beside its own bytes: its record, and its node in a tree.
const CHANGE_BYTES: usize = 320;

/// A limit that was exceeded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("nothing grows without end: {count} {what}, {limit} at most")]
pub struct LimitExceeded {
    /// What was counted.
    pub what: &'static str,
    /// The count.
    pub count: usize,
    /// How much there may be.
    pub limit: usize,
}

/// Judges a control state.
pub fn state(state: &State) -> Result<(), LimitExceeded> {
    let running = state.restores.values().filter(|r| r.state == RestoreState::Running);
    let (followers, running): (Vec<_>, Vec<_>) = running.partition(|r| r.following.is_some());
    within("followers that run", followers.len(), limits::followers::RUNNING_MAX)?;
    let open = state.alerts.values().filter(|alert| alert.ended_ms.is_none()).count();
    within("restores that run", running.len(), limits::RESTORES_RUNNING_MAX)?;
    within(
        "restores that are remembered",
        state.restores.len(),
        limits::RESTORES_KEPT,
    )?;
    // Open alerts are never removed, however many there are.
    within(
        "alerts that are remembered",
        state.alerts.len(),
        limits::ALERTS_KEPT.max(open),
    )?;
    within("deeds that are remembered", state.audit.len(), limits::AUDIT_KEPT)?;
    within("nodes", state.nodes.len(), limits::NODES_MAX)?;
    within("keys", state.keys.len(), limits::KEYS_MAX)?;
    within("revoked keys", state.revoked_keys.len(), 2 * limits::REVOKED_KEYS_KEPT)?;
    for set in state.replica_sets.keys() {
        let of_set = state.snapshots.iter().filter(|((of, _), _)| of == set);
        let waiting = of_set.filter(|(_, snapshot)| snapshot.image.is_none()).count();
        within("snapshots that wait", waiting, limits::SNAPSHOTS_WAITING_PER_SET)?;
    }
    for known in state.integrity.values() {
        let waiting = known.checks.values().filter(|check| check.is_running()).count();
        within("checks that wait", waiting, limits::CHECKS_WAITING_PER_SET)?;
        let lost_oplog = known.damage.values().filter_map(|damage| damage.oplog);
        let incarnations = BTreeSet::from_iter(lost_oplog.map(|(incarnation, ..)| incarnation));
        let records_max = limits::DAMAGE_KEPT_PER_SET.get() + incarnations.len().saturating_sub(1);
        within("damaged objects", known.damage.len(), records_max)?;
    }
    Ok(())
}

/// Judges the length of a Raft member's queue.
pub fn figures(figures: RaftFigures) -> Result<(), LimitExceeded> {
    let waiting = usize::try_from(figures.waiting).unwrap_or(usize::MAX);
    within("commands that wait", waiting, limits::CONTROL_MAILBOX_CAPACITY)
}

/// The most memory that the changes of one oplog slice take, by the second of its last entry. The slice after an outage is much
/// larger than a usual one.
#[derive(Debug, Default)]
pub struct Slices(BTreeMap<u32, usize>);

impl Slices {
    /// Records a slice that a head may apply.
    pub fn add(&mut self, slice: &Bytes) -> Option<()> {
        let frame = Frame::open(FrameKind::OplogSlice, slice.clone()).ok()?;
        let header: OplogSliceHeader = frame.header().ok()?;
        let largest = self.0.entry(header.last.ts.seconds()).or_default();
        *largest = (frame.raw_len() + CHANGE_BYTES * header.count as usize).max(*largest);
        Some(())
    }

    /// Judges the memory of heads, according to the metrics of a daemon. The limit is twice their budget, plus the changes of
    /// the slice that the head has applied last. A large slice excuses nothing once the head has passed it.
    pub fn memory(&self, metrics: &str, budget: usize) -> Result<(), LimitExceeded> {
        let series = |name: &'static str| {
            metrics.lines().filter_map(move |line| {
                let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
                Some((labels, value.parse::<f64>().ok()?))
            })
        };
        let applied: BTreeMap<&str, f64> = series("headwater_applied_timestamp_seconds{").collect();
        series("headwater_memtable_bytes{").try_for_each(|(labels, bytes)| {
            // The head reports its position after several slices, so it may have applied any later one.
            let since = applied.get(labels).map_or(0, |seconds| *seconds as u32);
            let slice = self
                .0
                .range(since..)
                .map(|(_, bytes)| *bytes)
                .fold(SLICE_BYTES, usize::max);
            within("bytes of changes in memory", bytes as usize, 2 * budget + slice)
        })
    }
}

fn within(what: &'static str, count: usize, limit: usize) -> Result<(), LimitExceeded> {
    match count <= limit {
        true => Ok(()),
        false => Err(LimitExceeded { what, count, limit }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_as_may_be_are_within_and_one_more_is_beyond() {
        assert_eq!(state(&State::default()), Ok(()));
        let most = 100_000 + SLICE_BYTES;
        let metrics = format!(
            "# HELP headwater_memtable_bytes x\nheadwater_memtable_bytes{{replica_set=\"rs0\"}} {most}\n\
             headwater_applied_timestamp_seconds{{replica_set=\"rs0\"}} 20\n"
        );
        let memory = |budget, large_slice_at| {
            let slices = Slices(BTreeMap::from([(large_slice_at, most)]));
            slices.memory(&metrics, budget).map_err(|beyond| beyond.count)
        };
        assert_eq!(memory(50_000, 19), Ok(()));
        assert_eq!(memory(0, 20), Ok(()));
        assert_eq!(memory(49_999, 19), Err(most));
        assert_eq!(within("nodes", 3, 3), Ok(()));
        assert!(within("nodes", 4, 3).is_err());
        let waiting = |waiting| {
            figures(RaftFigures {
                waiting,
                ..RaftFigures::default()
            })
        };
        assert_eq!(waiting(limits::CONTROL_MAILBOX_CAPACITY as u64), Ok(()));
        assert!(waiting(limits::CONTROL_MAILBOX_CAPACITY as u64 + 1).is_err());
    }
}

//! Checks that the memory and the queues of a daemon stay within `crates/model/src/limits.rs`.
//!
//! Bytes of request bodies in progress are not checked; the service's reader limits them.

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
    let open = state.alerts.values().filter(|alert| alert.ended_ms.is_none()).count();
    within("restores that run", running.count(), limits::RESTORES_RUNNING_MAX)?;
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
    for set in state.replica_sets.keys() {
        let of_set = state.snapshots.iter().filter(|((of, _), _)| of == set);
        let waiting = of_set.filter(|(_, snapshot)| snapshot.image.is_none()).count();
        within("snapshots that wait", waiting, limits::SNAPSHOTS_WAITING_PER_SET)?;
    }
    for known in state.integrity.values() {
        let waiting = known.checks.values().filter(|check| check.is_running()).count();
        within("checks that wait", waiting, limits::CHECKS_WAITING_PER_SET)?;
        within("damaged objects", known.damage.len(), limits::DAMAGE_KEPT_PER_SET)?;
    }
    Ok(())
}

/// Judges the length of a Raft member's queue.
pub fn figures(figures: RaftFigures) -> Result<(), LimitExceeded> {
    let waiting = usize::try_from(figures.waiting).unwrap_or(usize::MAX);
    within("commands that wait", waiting, limits::CONTROL_MAILBOX_CAPACITY)
}

/// The most memory that the changes of an oplog slice take. The slice after an outage is much larger than a usual one.
pub fn memory_of(slice: &Bytes) -> Option<usize> {
    let frame = Frame::open(FrameKind::OplogSlice, slice.clone()).ok()?;
    Some(frame.raw_len() + CHANGE_BYTES * frame.header::<OplogSliceHeader>().ok()?.count as usize)
}

/// Judges the memory of heads, according to the metrics of a daemon. The limit is twice their budget, plus the changes of one
/// slice, which take `largest_slice` bytes at most.
pub fn memory(metrics: &str, budget: usize, largest_slice: usize) -> Result<(), LimitExceeded> {
    let memtables = metrics
        .lines()
        .filter(|line| line.starts_with("headwater_memtable_bytes{"));
    let bytes = memtables.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
    let most = bytes.fold(0.0, f64::max) as usize;
    let slice = SLICE_BYTES.max(largest_slice);
    within("bytes of changes in memory", most, 2 * budget + slice)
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
        let metrics =
            format!("# HELP headwater_memtable_bytes x\nheadwater_memtable_bytes{{replica_set=\"rs0\"}} {most}\n");
        assert_eq!(memory(&metrics, 50_000, 0), Ok(()));
        assert_eq!(memory(&metrics, 0, most), Ok(()));
        assert_eq!(memory(&metrics, 49_999, 0).map_err(|beyond| beyond.count), Err(most));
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

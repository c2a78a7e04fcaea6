//! The second copies, as users see them.

use std::collections::BTreeSet;

use headwater_cluster::State;
use headwater_cluster::copies::StoreCopy;
use headwater_model::ReplicaSetId;
use headwater_protocol::copies::{CopiedSet, CopyView};

/// Every copy, with what it has of every replica set. `now_ms` is of the leader's clock, as the recorded times are.
pub(crate) fn views(state: &State, now_ms: i64) -> Vec<CopyView> {
    let of_set = |copy: &StoreCopy, set: &ReplicaSetId| {
        let reach = copy.reach(state, set).cloned().unwrap_or_default();
        CopiedSet {
            name: set.clone(),
            snapshots: reach.snapshots,
            last_snapshot: reach.newest.map(|(.., id)| id),
            restorable_from: reach.restorable_from.map(Into::into),
            lacking: reach.lacking,
            restorable_to: reach.restorable_to.map(Into::into),
            problem: copy.lack(state, set, 0, now_ms),
        }
    };
    let view = |(name, copy): (&String, &StoreCopy)| CopyView {
        name: name.clone(),
        store: copy.store.clone(),
        problem: copy.problem.clone().map(|(_, why)| why),
        warning: copy.sets.values().find_map(|reach| reach.rejection.clone()),
        master_keys: Vec::from_iter(
            copy.sets
                .values()
                .filter_map(|reach| reach.master_key.clone())
                .collect::<BTreeSet<_>>(),
        ),
        replica_sets: state.replica_sets.keys().map(|set| of_set(copy, set)).collect(),
    };
    state.copies.iter().map(view).collect()
}

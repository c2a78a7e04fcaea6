//! The second copies, as users see them.

use std::collections::BTreeSet;

use headwater_cluster::State;
use headwater_cluster::copies::StoreCopy;
use headwater_model::{MasterKeyId, ReplicaSetId};
use headwater_protocol::copies::{CopiedSet, CopyView};

/// Every copy, with what it has of every replica set. `now_ms` is of the leader's clock, as the recorded times are.
pub(crate) fn views(state: &State, now_ms: i64) -> Vec<CopyView> {
    let set_view = |copy: &StoreCopy, set: &ReplicaSetId| {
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
        problem: copy.problem.clone().map(|(_, reason)| reason),
        warning: copy.sets.values().find_map(|reach| reach.rejection.clone()),
        master_keys: master_keys(copy),
        replica_sets: state.replica_sets.keys().map(|set| set_view(copy, set)).collect(),
    };
    state.copies.iter().map(view).collect()
}

/// The master keys that a copy needs, sorted and without duplicates.
fn master_keys(copy: &StoreCopy) -> Vec<MasterKeyId> {
    let keys: BTreeSet<_> = copy
        .sets
        .values()
        .filter_map(|reach| reach.master_key.clone())
        .collect();
    keys.into_iter().collect()
}

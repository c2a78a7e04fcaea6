//! Which deployments a change of the control state concerns.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{DeploymentName, ReplicaSetId};

use crate::state::State;

impl State {
    /// The deployments whose actors may have new work since an earlier state.
    pub fn changed_since(&self, before: &State) -> BTreeSet<DeploymentName> {
        if self.level != before.level {
            return self
                .deployments
                .keys()
                .chain(before.deployments.keys())
                .cloned()
                .collect();
        }

        let mut sets: Vec<&ReplicaSetId> = self.replica_sets.differing(&before.replica_sets);
        sets.extend(self.grooms.differing(&before.grooms));
        sets.extend(self.integrity.differing(&before.integrity));
        sets.extend(
            self.snapshots
                .differing(&before.snapshots)
                .into_iter()
                .map(|(set, _)| set),
        );
        sets.extend(differing(&self.restores, &before.restores).map(|(_, restore)| &restore.replica_set));

        let mut names = self.deployments.differing(&before.deployments);
        names.extend(differing(&self.checkpoints, &before.checkpoints).map(|(name, _)| name));
        names.extend(differing(&self.holds, &before.holds).map(|(name, _)| name));
        names.extend(sets.into_iter().map(ReplicaSetId::deployment));
        names.into_iter().cloned().collect()
    }
}

/// The entries that are changed, new or gone.
fn differing<'a, K: Ord, V: PartialEq>(
    now: &'a BTreeMap<K, V>,
    before: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let changed = now.iter().filter(|(key, value)| before.get(key) != Some(value));
    changed.chain(before.iter().filter(|(key, _)| !now.contains_key(key)))
}

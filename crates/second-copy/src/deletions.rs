//! Deletes the packs and deployments that the published catalog of a copy has given up. An immutable copy rejects the deletion of
//! young objects, and that holds up only their replica set or deployment. So does any other failure: each turn begins after
//! the one that was served last.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_cluster::State;
use headwater_daemon_context::eraser::Eraser;
use headwater_model::{DeploymentName, ReplicaSetId, limits};
use headwater_store::objects::{Objects, StoreError};
use tokio::time::Instant;

/// Packs of a copy that are deleted between two transfers of oplog: some seconds in a distant bucket.
const COPY_DELETIONS_PER_TURN: usize = 200;
/// Rejected deletions after which the other packs of a replica set count as too young. One would let a single pack with a legal
/// hold keep them all.
const COPY_REJECTIONS_PER_SET: usize = 16;

const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(limits::REJECTED_DELETION_REST_SECONDS);

/// Remembers where the copy has rejected deletions, and until when no more are tried there.
#[derive(Default)]
pub struct Deletions {
    resting_sets: BTreeMap<ReplicaSetId, Instant>,
    resting_deployments: BTreeMap<DeploymentName, Instant>,
    last_set: Option<ReplicaSetId>,
    last_failed_deployment: Option<DeploymentName>,
}

/// The keys after `last`, and then those up to it.
fn in_turn<'a, K: Ord + Clone + 'a>(keys: impl Iterator<Item = &'a K>, last: Option<&K>) -> Vec<K> {
    let mut keys = Vec::from_iter(keys.cloned());
    keys.sort_by_key(|key| Some(key) <= last);
    keys
}

impl Deletions {
    /// Deletes some objects, and removes from the copy's `state` what is gone.
    pub async fn turn(&mut self, objects: &dyn Objects, state: &mut State) -> Result<(), StoreError> {
        let now = Instant::now();
        self.resting_sets.retain(|_, until| *until > now);
        self.resting_deployments.retain(|_, until| *until > now);

        let deleted = self.delete_packs(objects, state).await;
        deleted.and(self.erase_deployment(objects, state).await)
    }

    async fn delete_packs(&mut self, objects: &dyn Objects, state: &mut State) -> Result<(), StoreError> {
        let mut requests_left = COPY_DELETIONS_PER_TURN;
        for set in in_turn(state.grooms.keys(), self.last_set.as_ref()) {
            let has_none = state
                .grooms
                .get(&set)
                .is_none_or(|grooming| grooming.condemned.is_empty());
            if has_none || self.resting_sets.contains_key(&set) {
                continue;
            }

            self.last_set = Some(set.clone());
            let condemned = &mut state.grooms.get_or_default(&set).condemned;
            delete_oldest(objects, condemned, &mut requests_left).await?;
            if requests_left == 0 {
                break;
            }
            // Requests were left, so the copy has rejected the deletion of the remaining packs.
            if !condemned.is_empty() {
                self.resting_sets.insert(set, Instant::now() + PAUSE_AFTER_REJECTION);
            }
        }
        Ok(())
    }

    async fn erase_deployment(&mut self, objects: &dyn Objects, state: &mut State) -> Result<(), StoreError> {
        let erasing = &mut state.deletions.erasing;
        let next = in_turn(erasing.keys(), self.last_failed_deployment.as_ref())
            .into_iter()
            .filter(|directory| !self.resting_deployments.contains_key(directory))
            .find_map(|directory| erasing.get(&directory).map(|remains| (directory, remains.clone())));
        let Some((directory, remains)) = next else {
            return Ok(());
        };

        let mut eraser = Eraser::new(directory, remains);
        match eraser.step(objects).await {
            Ok(true) => {
                erasing.remove(&eraser.directory);
                tracing::trace!(target: "mark", "copy: a deployment was erased");
            }
            Ok(false) => {}
            Err(StoreError::Immutable { .. }) => {
                self.resting_deployments
                    .insert(eraser.directory, Instant::now() + PAUSE_AFTER_REJECTION);
            }
            Err(error) => {
                self.last_failed_deployment = Some(eraser.directory);
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Deletes packs of one replica set. Their names sort by age, so a few rejections show that the rest is too young.
async fn delete_oldest(
    objects: &dyn Objects,
    condemned: &mut BTreeSet<String>,
    requests_left: &mut usize,
) -> Result<(), StoreError> {
    let oldest = Vec::from_iter(condemned.iter().take(*requests_left).cloned());
    let mut rejections = 0;
    for pack in oldest {
        *requests_left -= 1;
        match objects.delete(&pack).await {
            Ok(()) => {
                condemned.remove(&pack);
                tracing::trace!(target: "mark", "copy: a pack was groomed");
            }
            Err(StoreError::Immutable { .. }) => rejections += 1,
            Err(error) => return Err(error),
        }
        if rejections == COPY_REJECTIONS_PER_SET {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use headwater_cluster::trash::Remains;
    use headwater_store::backend::memory::{Fault, MemoryObjects, Method};
    use headwater_store::layout;

    use super::*;

    fn packs(set: &ReplicaSetId, count: usize) -> BTreeSet<String> {
        (0..count).map(|n| format!("{}{n:04}", layout::prefix(set))).collect()
    }

    /// A copy that has 260 young packs of the deployment `busy`, and 500 old ones of `quiet`.
    fn immutable_copy() -> (MemoryObjects, BTreeMap<ReplicaSetId, BTreeSet<String>>) {
        let sets = [("busy/rs0", 260), ("quiet/rs0", 500)].map(|(name, count)| {
            let set: ReplicaSetId = name.parse().unwrap();
            (set.clone(), packs(&set, count))
        });
        let keys = sets.iter().flat_map(|(_, packs)| packs.clone());
        let objects = MemoryObjects::holding(keys.map(|key| (key, "pack".into())).collect());
        objects.set_hook(|call| match call.method {
            Method::Delete if call.key.contains("busy/") => Fault::Before(StoreError::Immutable {
                key: call.key.to_owned(),
                detail: String::new(),
            }),
            _ => Fault::Succeed,
        });
        (objects, sets.into())
    }

    async fn only_young_packs_stay_and_only_for_a_rest(objects: &MemoryObjects, mut state: State) {
        let mut deletions = Deletions::default();
        let mut take_turns = async || {
            for _ in 0..4 {
                deletions.turn(objects, &mut state).await.unwrap();
            }
        };

        take_turns().await;
        assert_eq!(objects.contents().len(), 260);

        let requests = objects.calls();
        take_turns().await;
        assert_eq!(objects.calls(), requests);

        objects.clear_hook();
        tokio::time::advance(PAUSE_AFTER_REJECTION).await;
        take_turns().await;
        assert!(objects.contents().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn young_packs_hold_up_no_other_replica_set() {
        let (objects, sets) = immutable_copy();
        let mut state = State::default();
        for (set, packs) in sets {
            state.grooms.get_or_default(&set).condemned = packs;
        }
        only_young_packs_stay_and_only_for_a_rest(&objects, state).await;
    }

    #[tokio::test]
    async fn deletions_that_fail_hold_up_no_other_replica_set() {
        let (objects, sets) = immutable_copy();
        objects.set_hook(|call| match call.method {
            Method::Delete if call.key.contains("busy/") => Fault::Before(StoreError::refused(call.key, "no right")),
            _ => Fault::Succeed,
        });
        let mut state = State::default();
        for (set, packs) in sets {
            state.grooms.get_or_default(&set).condemned = packs;
        }

        let mut deletions = Deletions::default();
        for _ in 0..6 {
            deletions.turn(&objects, &mut state).await.ok();
        }
        assert_eq!(objects.contents().len(), 260);
    }

    #[tokio::test(start_paused = true)]
    async fn a_removed_deployment_with_young_objects_holds_up_no_other() {
        let (objects, sets) = immutable_copy();
        let mut state = State::default();
        for set in sets.keys() {
            let remains = Remains {
                sets: [set.set().to_owned()].into(),
                key: None,
            };
            state.deletions.erasing.insert(set.deployment().clone(), remains);
        }
        only_young_packs_stay_and_only_for_a_rest(&objects, state).await;
    }
}

//! A move that is interrupted anywhere continues when the command is repeated. A finished move is not repeated.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;

use super::*;
use crate::backend::memory::{Fault, MemoryObjects};
use crate::split::SplitObjects;

const CLUSTER: &str = "a";
const OBJECTS: [&str; 4] = ["keys/k", "rs/d/s/blocks/b", "rs/d/s/oplog/1/o", "rs/d/s/sync/1/s"];

/// Stores in memory, by URI.
#[derive(Default)]
struct World(Mutex<BTreeMap<String, MemoryObjects>>);

fn uri(name: &str) -> StoreUri {
    format!("file:/{name}").parse().unwrap()
}

/// Takes `blocks`, or `blocks oplog`, or `blocks oplog sync`.
fn uris(names: &str) -> StoreUris {
    let mut names = names.split(' ').map(uri);
    StoreUris {
        blocks: names.next().unwrap(),
        oplog: names.next(),
        sync: names.next(),
    }
}

impl World {
    /// Stores with the backups of a cluster.
    async fn with(from: &StoreUris) -> World {
        let world = World::default();
        let side = world.side(from);
        side.claim_all(CLUSTER, &from.blocks).await.unwrap();
        for key in OBJECTS {
            let put = side.opened.objects.put(key, Bytes::from_static(key.as_bytes()));
            put.await.unwrap();
        }
        world
    }

    fn store(&self, uri: &StoreUri) -> MemoryObjects {
        self.0.lock().unwrap().entry(uri.to_string()).or_default().clone()
    }

    fn side(&self, uris: &StoreUris) -> MoveEndpoint {
        let open = |uri: &StoreUri| Arc::new(self.store(uri)) as Arc<dyn Objects>;
        let mut stores = vec![(uris.blocks.clone(), open(&uris.blocks))];
        let apart = |uri: &Option<StoreUri>| uri.clone().filter(|uri| *uri != uris.blocks);
        let oplog = apart(&uris.oplog);
        let sync = apart(&uris.sync);
        for uri in [&oplog, &sync].into_iter().flatten() {
            stores.push((uri.clone(), open(uri)));
        }
        let objects = Arc::new(SplitObjects {
            blocks: open(&uris.blocks),
            oplog: oplog.as_ref().map(open),
            sync: sync.as_ref().map(open),
        });
        MoveEndpoint {
            uris: uris.clone(),
            opened: OpenedStores {
                objects,
                stores,
                backing_sets: Vec::new(),
                accepted_faults: Vec::new(),
            },
        }
    }

    async fn make(&self, from: &StoreUris, to: &StoreUris) -> Outcome {
        let moving = Move::between(self.side(from), self.side(to)).await?;
        moving.copy_beside().await?;
        moving.finish().await?;
        Ok(())
    }

    /// Lets the call with this number fail, counted over all stores, with its effect or without, and every later call as
    /// well: the process has crashed.
    fn fail_from(&self, number: u64, fault: fn(StoreError) -> Fault) {
        let counted = Arc::new(AtomicU64::new(0));
        for store in self.0.lock().unwrap().values() {
            let counted = counted.clone();
            let lost = || StoreError::unavailable("k", "the process is over");
            store.set_hook(move |_| match counted.fetch_add(1, Ordering::Relaxed) {
                now if now < number => Fault::Succeed,
                now if now == number => fault(lost()),
                _ => Fault::Before(lost()),
            });
        }
    }

    fn heal(&self) {
        self.0.lock().unwrap().values().for_each(MemoryObjects::clear_hook);
    }

    /// Checks that everything is in the new stores, and that daemons can start with them and not with the old ones.
    async fn is_moved(&self, from: &StoreUris, to: &StoreUris) {
        let side = self.side(to);
        for (place, objects) in &side.opened.stores {
            let claimed = ownership::owner(objects.as_ref()).await.unwrap();
            assert_eq!(claimed.as_deref(), Some(CLUSTER), "{place}");
        }
        side.opened.require_not_moved(to).await.unwrap();
        for key in OBJECTS {
            assert_eq!(side.opened.objects.get(key).await.unwrap(), key.as_bytes());
        }
        let old = self.side(from);
        let blocks = ownership::owner(old.opened.objects.as_ref()).await.unwrap();
        let usable = blocks.as_deref() == Some(CLUSTER) && old.opened.require_not_moved(from).await.is_ok();
        assert!(!usable, "the old places can still be used");
    }
}

async fn goes_on_wherever_it_was_interrupted(from: &str, to: &str) {
    let from = uris(from);
    let to = uris(to);
    for fault in [Fault::Before as fn(StoreError) -> Fault, Fault::After] {
        for number in 0.. {
            let world = World::with(&from).await;
            drop(world.side(&to));
            world.fail_from(number, fault);
            let interrupted = world.make(&from, &to).await;
            world.heal();
            if interrupted.is_ok() {
                assert!(number > 20, "nothing was interrupted");
                break;
            }
            let at = format!("{from:?} to {to:?}, interrupted at call {number}");
            // If only the answer was lost, the last claim may be written: then the move is finished.
            match world.make(&from, &to).await {
                Ok(()) => {}
                Err(failure)
                    if failure.to_string().contains("already") || failure.to_string().contains("no longer stored") => {}
                Err(failure) => panic!("{at}: {failure}"),
            }
            world.is_moved(&from, &to).await;
            let again = world.make(&from, &to).await;
            assert!(again.is_err(), "{at}: made again");
            world.is_moved(&from, &to).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_of_everything_goes_on_wherever_it_was_interrupted() {
    goes_on_wherever_it_was_interrupted("old", "new").await;
    goes_on_wherever_it_was_interrupted("old x y", "new x y").await;
}

#[tokio::test(start_paused = true)]
async fn a_move_of_the_oplog_alone_goes_on_wherever_it_was_interrupted() {
    goes_on_wherever_it_was_interrupted("old", "old new").await;
    goes_on_wherever_it_was_interrupted("old second", "old first").await;
}

#[tokio::test(start_paused = true)]
async fn a_move_to_several_new_places_goes_on_wherever_it_was_interrupted() {
    goes_on_wherever_it_was_interrupted("old", "b a c").await;
    goes_on_wherever_it_was_interrupted("old apart", "a b").await;
}

#[tokio::test(start_paused = true)]
async fn parts_that_come_together_again_go_on_wherever_it_was_interrupted() {
    goes_on_wherever_it_was_interrupted("old apart", "old").await;
    goes_on_wherever_it_was_interrupted("old apart", "apart").await;
    goes_on_wherever_it_was_interrupted("old apart", "apart old apart").await;
}

#[tokio::test(start_paused = true)]
async fn a_move_that_came_to_its_end_is_not_gone_on_with_under_other_names() {
    let old = uris("old");
    let new = uris("new");
    let world = World::with(&old).await;
    world.make(&old, &new).await.unwrap();
    let newer = "rs/d/s/oplog/1/p";
    let put = world.store(&new.blocks).put(newer, Bytes::from_static(b"p")).await;
    put.unwrap();
    for to in ["new", "third", "third new new", "new third"] {
        let failure = world.make(&old, &uris(to)).await;
        assert!(failure.is_err(), "to {to}");
    }
    assert!(world.store(&new.blocks).contents().contains_key(newer));
    world.is_moved(&old, &new).await;
}

#[tokio::test(start_paused = true)]
async fn another_address_of_a_store_in_use_is_not_offered_for_removal() {
    let world = World::with(&uris("old")).await;
    let store = world.store(&uri("old"));
    world.0.lock().unwrap().insert(uri("link").to_string(), store);

    let from = world.side(&uris("old link syncs"));
    let to = world.side(&uris("old new new"));
    let moving = Move::between(from, to).await.unwrap();
    moving.copy_beside().await.unwrap();
    moving.finish().await.unwrap();
    assert_eq!(moving.left_behind().await, ["file:/syncs"]);
}

#[tokio::test]
async fn buckets_of_one_name_at_two_services_are_both_inspected() {
    let world = World::with(&uris("old")).await;
    ownership::write_owner(&world.store(&uri("taken")), "other")
        .await
        .unwrap();
    let mut to = world.side(&uris("taken empty"));
    for ((address, _), service) in to.opened.stores.iter_mut().zip(["one", "two"]) {
        *address = format!("s3://backups?endpoint=https://{service}.example")
            .parse()
            .unwrap();
    }

    let rejected = Move::between(world.side(&uris("old")), to).await.err().unwrap();
    assert!(rejected.to_string().contains("belongs to cluster other"), "{rejected}");
}

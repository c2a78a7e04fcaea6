//! Grooming packs: living blocks are never lost, whichever call fails and whichever process writes meanwhile; dead
//! blocks are removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::fixture::{WAYS, fail_at};
use bytes::Bytes;
use headwater_host::Host;
use headwater_model::{BlockId, Epoch};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::blocks::Blocks;
use headwater_store::fence::Fence;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::pack::groom::{self, Thresholds};
use headwater_store::pack::{PackSettings, PackStore};

const SMALL: PackSettings = PackSettings {
    cache_bytes: 0,
    pack_bytes: 4000,
    packs_in_flight: 2,
    packs_failed: 1,
};

const EAGER: Thresholds = Thresholds {
    living_percent: 75,
    dead_min_bytes: 1,
    small_bytes: 0,
};

async fn open(objects: &MemoryObjects, epoch: u64) -> Arc<PackStore> {
    let host = Host::real().unwrap();
    let objects = Arc::new(objects.clone());
    PackStore::open(objects, &host, "p/", Epoch(epoch), SMALL)
        .await
        .unwrap()
}

/// A block that does not compress.
fn block(n: u32) -> Bytes {
    let mut bytes = vec![0; 500 + n as usize];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&n.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

async fn filled(objects: &MemoryObjects, blocks: u32) -> (Arc<PackStore>, Vec<BlockId>) {
    let store = open(objects, 1).await;
    let mut ids = Vec::new();
    for n in 0..blocks {
        ids.push(store.put(block(n)).await.unwrap());
    }
    store.flush().await.unwrap();
    (store, ids)
}

fn stored_bytes(objects: &MemoryObjects) -> u64 {
    objects.contents().values().map(|bytes| bytes.len() as u64).sum()
}

/// A complete groom in which every third block is alive.
async fn groom_to_a_third(store: &Arc<PackStore>, ids: &[BlockId]) -> Result<(), StoreError> {
    let live_bytes = store.begin_live_scan().await.unwrap().unwrap();
    for id in ids.iter().step_by(3) {
        live_bytes.mark(*id)?;
    }
    let plan = groom::plan(&live_bytes.weigh().await?, EAGER);
    for batch in groom::batches(&plan, 4000, 64) {
        live_bytes.condemn(&batch).await?;
        live_bytes.remove(&batch).await?;
    }
    Ok(())
}

#[tokio::test]
async fn dead_blocks_are_removed_and_live_blocks_stay() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 200).await;
    groom_to_a_third(&store, &ids).await.unwrap();
    let living: u64 = (0..200).step_by(3).map(|n| block(n).len() as u64 + 48).sum();
    let left = stored_bytes(&objects);
    assert!(
        left < living * 105 / 100,
        "{left} bytes are left, of which {living} are live"
    );
    for store in [store, open(&objects, 2).await] {
        for (n, id) in (0..).zip(&ids) {
            let found = store.get(*id).await;
            if n % 3 == 0 {
                assert_eq!(found.unwrap(), block(n));
            } else {
                assert!(matches!(found, Err(StoreError::NotFound(_))), "{n}");
            }
        }
        assert!(store.verify().await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn blocks_put_or_read_while_live_bytes_are_counted_stay() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 60).await;
    let live_bytes = store.begin_live_scan().await.unwrap().unwrap();
    assert!(store.begin_live_scan().await.unwrap().is_none(), "one at a time");
    store.put(block(7)).await.unwrap();
    assert!(store.contains(ids[8]));
    let fresh = store.put(block(1000)).await.unwrap();
    let packs = groom::plan(&live_bytes.weigh().await.unwrap(), EAGER).packs;
    assert!(!packs.is_empty());
    for pack in &packs {
        let pack = std::slice::from_ref(pack);
        live_bytes.condemn(pack).await.unwrap();
        // A dead block that is put again after its pack was condemned is stored again.
        store.put(block(9)).await.unwrap();
        store.flush().await.unwrap();
        live_bytes.remove(pack).await.unwrap();
    }
    drop(live_bytes);
    let again = open(&objects, 2).await;
    for (id, n) in [(ids[7], 7), (ids[8], 8), (ids[9], 9), (fresh, 1000)] {
        assert_eq!(again.get(id).await.unwrap(), block(n));
    }
    assert!(!again.contains(ids[10]));
}

#[tokio::test]
async fn a_block_that_is_not_known_ends_the_groom() {
    let objects = MemoryObjects::new();
    let (store, _) = filled(&objects, 5).await;
    let live_bytes = store.begin_live_scan().await.unwrap().unwrap();
    assert!(matches!(
        live_bytes.mark(BlockId([9; 32])),
        Err(StoreError::NotFound(_))
    ));
}

#[tokio::test]
async fn a_pack_with_living_blocks_is_never_removed() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 20).await;
    let live_bytes = store.begin_live_scan().await.unwrap().unwrap();
    for id in &ids {
        live_bytes.mark(*id).unwrap();
    }
    for pack in live_bytes.weigh().await.unwrap() {
        assert!(matches!(
            live_bytes.remove(&[pack]).await,
            Err(StoreError::Refused { .. })
        ));
    }
}

#[tokio::test]
async fn whatever_call_fails_nothing_living_is_lost_and_the_next_groom_ends_it() {
    for way in WAYS {
        for k in 0..60 {
            let objects = MemoryObjects::new();
            let (store, ids) = filled(&objects, 60).await;
            fail_at(&objects, k, way);
            let first = groom_to_a_third(&store, &ids).await;
            objects.clear_hook();
            for store in [store, open(&objects, 2).await] {
                for n in (0..60).step_by(3) {
                    let found = store.get(ids[n as usize]).await;
                    assert_eq!(found.unwrap(), block(n), "{way:?} {k} {first:?}");
                }
            }
            let again = open(&objects, 3).await;
            groom_to_a_third(&again, &ids).await.unwrap();
            let living: u64 = (0..60).step_by(3).map(|n| block(n).len() as u64 + 48).sum();
            assert!(stored_bytes(&objects) < living * 115 / 100, "{way:?} {k}");
        }
    }
}

/// Found by the simulation (seed 22111): a groom failed with blocks of its packs in memory. The next groom took them
/// for alive, deleted their packs, and wrote nothing.
#[tokio::test]
async fn a_groom_that_failed_is_done_again_by_the_same_process_and_everything_living_is_durable() {
    for way in WAYS {
        for k in 0..60 {
            let objects = MemoryObjects::new();
            let (store, ids) = filled(&objects, 60).await;
            fail_at(&objects, k, way);
            let first = groom_to_a_third(&store, &ids).await;
            objects.clear_hook();
            groom_to_a_third(&store, &ids).await.unwrap();
            let next = open(&objects, 2).await;
            for n in (0..60).step_by(3) {
                let found = next.get(ids[n as usize]).await;
                assert_eq!(found.unwrap(), block(n), "{way:?} {k} {first:?}");
            }
        }
    }
}

/// The control state names packs before they are deleted; a new owner must not use them.
#[tokio::test]
async fn a_new_owner_does_not_trust_a_pack_that_a_former_one_may_still_delete() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 30).await;
    let live_bytes = store.begin_live_scan().await.unwrap().unwrap();
    for id in ids.iter().step_by(3) {
        live_bytes.mark(*id).unwrap();
    }
    let packs = groom::plan(&live_bytes.weigh().await.unwrap(), EAGER).packs;
    live_bytes.condemn(&packs).await.unwrap();
    let condemned: BTreeSet<String> = packs.iter().map(|pack| pack.key.clone()).collect();
    let host = Host::real().unwrap();
    let fence = Fence::claim(Arc::new(objects.clone()), "p/", Epoch(2)).await.unwrap();
    let next = PackStore::open_fenced(Arc::new(objects.clone()), &host, "p/", fence, &condemned, SMALL)
        .await
        .unwrap();
    let dead = next.put(block(1)).await.unwrap();
    next.flush().await.unwrap();
    // The former owner checked the fence long ago, and deletes only now.
    for key in &condemned {
        objects.delete(key).await.unwrap();
    }
    assert_eq!(next.get(dead).await.unwrap(), block(1), "it was written again");
    for (n, id) in (0..).zip(&ids).step_by(3) {
        assert_eq!(next.get(*id).await.unwrap(), block(n));
    }
    let keys: Vec<String> = condemned.into_iter().collect();
    next.remove_condemned(&keys).await.unwrap();
    assert!(next.remove_condemned(&["elsewhere".to_owned()]).await.is_err());
}

#[tokio::test]
async fn a_reader_finds_blocks_that_were_moved_since_it_was_opened() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 60).await;
    let host = Host::real().unwrap();
    let reader = PackStore::open_to_read(Arc::new(objects.clone()), &host, "p/", SMALL)
        .await
        .unwrap();
    groom_to_a_third(&store, &ids).await.unwrap();
    for (n, id) in (0..).zip(&ids) {
        match reader.get(*id).await {
            Ok(found) => assert_eq!(found, block(n)),
            Err(error) => assert!(n % 3 != 0 && matches!(error, StoreError::NotFound(_)), "{n}: {error}"),
        }
    }
    let late = store.put(block(777)).await.unwrap();
    store.flush().await.unwrap();
    assert_eq!(reader.get(late).await.unwrap(), block(777), "written since");
}

#[tokio::test]
async fn a_groom_spends_no_space_on_the_pending_blocks_of_the_head() {
    let objects = MemoryObjects::new();
    let (store, ids) = filled(&objects, 60).await;
    let pending = store.put(block(1000)).await.unwrap();

    groom_to_a_third(&store, &ids).await.unwrap();
    assert_eq!(store.stats().pending_blocks, 1);

    store.flush().await.unwrap();
    assert_eq!(open(&objects, 2).await.get(pending).await.unwrap(), block(1000));
}

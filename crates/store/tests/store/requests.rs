//! The number of requests follows what is read, and not the size of the store.

use std::sync::Arc;

use crate::fixture::{INCARNATION, at, chain, replica_set};
use bytes::Bytes;
use headwater_host::Host;
use headwater_model::{BlockId, Epoch};
use headwater_store::backend::memory::{Fault, MemoryObjects, Method};
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::MergeSettings;
use headwater_store::repository::Repository;

async fn owner(objects: &MemoryObjects) -> Repository {
    let host = Host::real().unwrap();
    Repository::open(Arc::new(objects.clone()), &host, &replica_set(), Epoch(1))
        .await
        .unwrap()
}

fn reader(objects: &MemoryObjects) -> Repository {
    Repository::open_to_read(Arc::new(objects.clone()), &Host::real().unwrap(), &replica_set())
}

async fn pack(owner: &Repository, number: u32) -> BlockId {
    let id = owner
        .blocks()
        .put(Bytes::from(number.to_be_bytes().repeat(100)))
        .await
        .unwrap();
    owner.blocks().flush().await.unwrap();
    id
}

/// The requests of a reader for a block that it knows, for one in a new pack, and for a damaged one.
async fn lookups(packs: u32) -> [u64; 3] {
    let objects = MemoryObjects::new();
    let owner = owner(&objects).await;
    let mut ids = Vec::new();
    for number in 0..packs {
        ids.push(pack(&owner, number).await);
    }
    let reader = reader(&objects);
    reader.blocks().get(ids[0]).await.unwrap();
    let new = pack(&owner, packs).await;
    let key = owner.blocks().pack_of(&ids[2]).unwrap();
    let zeros = vec![0; objects.contents()[&key].len()];
    owner.objects().put(&key, zeros.into()).await.unwrap();
    let mut counts = [0; 3];
    for (count, (id, is_whole)) in counts.iter_mut().zip([(ids[1], true), (new, true), (ids[2], false)]) {
        let before = objects.calls();
        assert_eq!(reader.blocks().get(id).await.is_ok(), is_whole);
        *count = objects.calls() - before;
    }
    counts
}

#[tokio::test]
async fn a_lookup_makes_the_same_requests_in_a_store_ten_times_as_large() {
    assert_eq!((lookups(20).await, lookups(200).await), ([1, 3, 2], [1, 3, 2]));
}

#[tokio::test]
async fn a_reader_lists_again_if_a_groom_deletes_a_pack_before_its_index_is_read() {
    let objects = MemoryObjects::new();
    pack(&owner(&objects).await, 0).await;
    let (methods, seen) = std::sync::mpsc::channel();
    objects.set_hook(move |call| {
        methods.send(call.method).unwrap();
        match call.method {
            Method::GetRange => Fault::Before(StoreError::NotFound(call.key.to_owned())),
            _ => Fault::Succeed,
        }
    });
    reader(&objects).blocks().load_new_packs().await.unwrap();
    assert_eq!(
        seen.try_iter().collect::<Vec<_>>(),
        [Method::List, Method::GetRange, Method::List]
    );
}

/// The requests for reading so many merged slices.
async fn replay(slices: u32) -> u64 {
    let objects = MemoryObjects::new();
    let oplog = owner(&objects).await.oplog(INCARNATION).await.unwrap();
    oplog.begin(at(0)).await.unwrap();
    for frame in chain(slices) {
        oplog.append(frame).await.unwrap();
    }
    Arc::new(oplog)
        .merge_small(MergeSettings {
            segment_bytes: 1 << 20,
            min_slices: 1,
            keep_slices: 1,
            keys_of: None,
        })
        .await
        .unwrap();
    let oplog = Arc::new(reader(&objects).oplog(INCARNATION).await.unwrap());
    let (mut reading, mut read, before) = (oplog.read(at(0)), 0, objects.calls());
    while reading.next().await.unwrap().is_some() {
        read += 1;
    }
    assert_eq!(read, slices);
    objects.calls() - before
}

#[tokio::test]
async fn ten_times_as_many_merged_slices_take_hardly_more_requests() {
    assert_eq!((replay(120).await, replay(1200).await), (3, 4));
}

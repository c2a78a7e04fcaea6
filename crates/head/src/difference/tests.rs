//! Scattered updates, compared in a pack store that counts its requests.

use bson::doc;
use headwater_host::Host;
use headwater_model::Epoch;
use headwater_store::backend::memory::{Fault, MemoryObjects};
use headwater_store::objects::StoreError;
use headwater_store::pack::{PackSettings, PackStore};

use super::*;
use crate::test_support::{entry, image_of, key_of, raw, synced, uuid};
use crate::{Head, Image};

/// Most leaves have some of these, and those of the ids above them have none.
fn updated_ids() -> impl Iterator<Item = i32> {
    (0..25_000).step_by(100)
}

async fn open(objects: &MemoryObjects) -> Arc<PackStore> {
    let host = Host::real().unwrap();
    let objects = Arc::new(objects.clone());
    PackStore::open(objects, &host, "p/", Epoch(1), PackSettings::default())
        .await
        .unwrap()
}

/// The images before the updates, after them, and after they were merged into the bottom layer.
async fn write_images(objects: &MemoryObjects) -> [Image; 3] {
    let mut head = synced(open(objects).await, 0).await;
    let before = image_of(&mut head).await;

    for id in updated_ids() {
        let position = head.applied().ts.0 + 1;
        let delta = doc! { "$v": 2, "diff": { "u": { "text": "new" } } };
        head.apply(entry(position, "u", Some(uuid(7)), delta, doc! { "o2": { "_id": id } }))
            .unwrap();
    }
    let after = image_of(&mut head).await;

    for job in head.force_compaction() {
        let merged = job.run(head.blocks()).await.unwrap();
        head.finish_compaction(merged);
    }
    [before, after, image_of(&mut head).await]
}

async fn open_heads(objects: &MemoryObjects, old: Image, new: Image) -> [Head; 2] {
    let store = open(objects).await;
    [
        Head::open(store.clone(), old).await.unwrap(),
        Head::open(store, new).await.unwrap(),
    ]
}

async fn assert_updates_are_found(heads: &[Head; 2]) {
    let lookups = || heads.each_ref().map(|head| head.lookup(uuid(7)).unwrap());
    let mut candidates = Candidates::default();
    candidates.add(lookups().map(Some));
    let mut keys = UpcomingKeys::default();
    while let Some(key) = candidates.next().await.unwrap() {
        keys.push(&key);
    }

    let [mut old, mut new] = lookups();
    let mut prefetch = Prefetch::new(&[&old, &new], keys.clone()).await;
    for id in updated_ids() {
        let key = keys.pop().unwrap();
        assert_eq!(key, key_of(id));

        let before = old.get_from(&mut prefetch, &key).await.unwrap();
        let after = new.get_from(&mut prefetch, &key).await.unwrap();
        assert_eq!(before, Some(raw(&doc! { "_id": id, "text": "x".repeat(200) })));
        assert_eq!(after, Some(raw(&doc! { "_id": id, "text": "new" })));
    }
    assert_eq!(keys.pop(), None);
}

#[tokio::test]
async fn scattered_updates_need_fewer_requests_than_they_have_leaves() {
    let objects = MemoryObjects::new();
    let [before, after, merged] = write_images(&objects).await;
    let blocks = open(&objects).await.stats().blocks;

    for later in [after, merged] {
        let heads = open_heads(&objects, before.clone(), later).await;
        let earlier_requests = objects.calls();
        assert_updates_are_found(&heads).await;

        let requests = objects.calls() - earlier_requests;
        assert!(requests < blocks / 3, "{requests} requests for {blocks} blocks");
    }
}

#[tokio::test]
async fn a_batch_that_fails_is_no_missing_document() {
    let objects = MemoryObjects::new();
    let [before, ..] = write_images(&objects).await;
    let head = Head::open(open(&objects).await, before).await.unwrap();
    let mut lookup = head.lookup(uuid(7)).unwrap();

    let mut keys = UpcomingKeys::default();
    updated_ids().for_each(|id| keys.push(&key_of(id)));
    let mut prefetch = Prefetch::new(&[&lookup], keys).await;

    objects.set_hook(|call| Fault::Before(StoreError::unavailable(call.key, "for a moment")));
    assert!(lookup.get_from(&mut prefetch, &key_of(0)).await.is_err());

    objects.set_hook(|_| Fault::Succeed);
    for id in updated_ids() {
        assert!(lookup.get_from(&mut prefetch, &key_of(id)).await.unwrap().is_some());
    }
}

//! The sync store and the images: slices arrive in order and once, whichever call fails, and none after the end.

use std::sync::Arc;

use crate::fixture::{INCARNATION, WAYS, at, fail_at, flipped, replica_set};
use bytes::Bytes;
use headwater_host::Host;
use headwater_model::{CollectionUuid, Epoch, Incarnation};
use headwater_protocol::agent::{CollectionMeta, SyncBeginHeader, SyncEnd};
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_protocol::slices::{ScanAttempt, SyncSliceHeader};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::objects::StoreError;
use headwater_store::repository::Repository;
use headwater_store::sync_store::{SliceError, SliceRef, SyncStore};

const PEOPLE: CollectionUuid = CollectionUuid([1; 16]);

async fn open(objects: &MemoryObjects) -> Result<SyncStore, StoreError> {
    SyncStore::open(Arc::new(objects.clone()), "p/", &replica_set(), INCARNATION).await
}

fn begin(version: &str) -> Frame {
    let header = SyncBeginHeader {
        replica_set: replica_set(),
        incarnation: INCARNATION,
        server_version: version.to_owned(),
        fcv: "6.0".to_owned(),
        tail_after: at(0),
        begin_applying: at(1),
        filter: Default::default(),
    };
    let people = CollectionMeta {
        db: "shop".to_owned(),
        name: "people".to_owned(),
        uuid: PEOPLE,
        options: bson::RawDocumentBuf::new(),
        indexes: Vec::new(),
    };
    let payload = bson::serialize_to_vec(&people).unwrap();
    let bytes = frame::seal(FrameKind::SyncBegin, &header, &payload).unwrap();
    Frame::open(FrameKind::SyncBegin, bytes).unwrap()
}

fn slice(part: u32, number: u32, last: bool) -> Frame {
    planned("natural", part, number, last)
}

fn planned(plan: &str, part: u32, number: u32, last: bool) -> Frame {
    let header = SyncSliceHeader {
        replica_set: replica_set(),
        incarnation: INCARNATION,
        collection: PEOPLE,
        part,
        plan: plan.to_owned(),
        number,
        count: 1,
        resume: bson::doc! { "after": number },
        last,
        attempt: None,
    };
    let payload = bson::serialize_to_vec(&bson::doc! { "_id": number }).unwrap();
    Frame::open(
        FrameKind::SyncSlice,
        frame::seal(FrameKind::SyncSlice, &header, &payload).unwrap(),
    )
    .unwrap()
}

fn end() -> SyncEnd {
    SyncEnd {
        small_slices: 0,
        left_out: Vec::new(),
        incarnation: INCARNATION,
        stop: at(9),
        dropped: Vec::new(),
    }
}

#[tokio::test]
async fn slices_are_taken_in_order_and_once_and_progress_survives_reopening() {
    let objects = MemoryObjects::new();
    let store = open(&objects).await.unwrap();
    assert!(
        matches!(store.put(slice(0, 0, false)).await, Err(SliceError::Stale { .. })),
        "not begun"
    );
    store.begin(begin("6.0.5")).await.unwrap();
    store.begin(begin("6.0.5")).await.unwrap();
    assert!(matches!(
        store.begin(begin("7.0.1")).await,
        Err(SliceError::Stale { .. })
    ));
    for number in 0..3 {
        store.put(slice(0, number, false)).await.unwrap();
        store.put(slice(0, number, false)).await.unwrap();
    }
    store.put(slice(1, 0, true)).await.unwrap();
    assert!(matches!(
        store.put(slice(0, 4, false)).await,
        Err(SliceError::OutOfOrder { next: 3 })
    ));
    assert!(matches!(
        store.put(slice(0, 1, true)).await,
        Err(SliceError::OutOfOrder { next: 3 })
    ));
    assert!(matches!(
        store.put(slice(1, 1, true)).await,
        Err(SliceError::OutOfOrder { next: 1 })
    ));
    assert!(
        matches!(store.end(end()).await, Err(SliceError::Stale { .. })),
        "part 0 is not complete"
    );
    let again = open(&objects).await.unwrap();
    assert_eq!(again.progress().await.unwrap(), store.progress().await.unwrap());
    assert_eq!(again.progress().await.unwrap()[0].resume, bson::doc! { "after": 2 });
    assert_eq!(again.begun().await.unwrap().unwrap().1[0].name, "people");
    again.put(slice(0, 3, true)).await.unwrap();
    again.end(end()).await.unwrap();
    let later = SyncEnd { stop: at(12), ..end() };
    assert_eq!(again.end(later).await.unwrap().stop, at(9), "the first end holds");
    assert_eq!(
        open(&objects).await.unwrap().ended().await.unwrap().unwrap().stop,
        at(9)
    );
    let arrived = again.arrived();
    assert_eq!(
        arrived.iter().map(|a| (a.part, a.slices, a.done)).collect::<Vec<_>>(),
        [(0, 4, true), (1, 1, true)]
    );
    assert_eq!(
        again.read(&stored(2)).await.unwrap(),
        headwater_store::sync_store::SliceContent::Documents(slice(0, 2, false).payload().unwrap())
    );
}

/// How many slices have arrived.
fn slices(store: &SyncStore) -> u32 {
    store.arrived().iter().map(|part| part.slices).sum()
}

/// The slice of part 0 with this number.
fn stored(number: u32) -> SliceRef {
    SliceRef {
        collection: PEOPLE,
        part: 0,
        number,
    }
}

#[tokio::test]
async fn what_a_former_owner_took_in_is_seen_once_the_end_is_durable() {
    let objects = MemoryObjects::new();
    let former = open(&objects).await.unwrap();
    former.begin(begin("6.0.5")).await.unwrap();
    former.put(slice(0, 0, true)).await.unwrap();
    let successor = open(&objects).await.unwrap();
    former.put(slice(1, 0, true)).await.unwrap();
    successor.put(slice(2, 0, true)).await.unwrap();
    successor.end(end()).await.unwrap();
    let parts = |store: &SyncStore| store.arrived().iter().map(|part| part.part).collect::<Vec<_>>();
    assert_eq!(
        parts(&successor),
        [0, 2],
        "it read the store before the former owner was fenced"
    );
    successor.reload().await.unwrap();
    assert_eq!(parts(&successor), [0, 1, 2]);
}

#[tokio::test]
async fn the_parts_of_a_collection_belong_to_one_plan_whichever_owner_stores_them() {
    let stale = |result| assert!(matches!(result, Err(SliceError::Stale { .. })), "{result:?}");
    let objects = MemoryObjects::new();
    let former = open(&objects).await.unwrap();
    former.begin(begin("6.0.5")).await.unwrap();
    let successor = open(&objects).await.unwrap();
    stale(successor.put(planned("later", 1, 0, true)).await);
    // The former owner received its request first, and writes last.
    former.put(planned("earlier", 0, 0, true)).await.unwrap();
    stale(successor.put(planned("later", 0, 0, false)).await);
    assert_eq!(
        successor.progress().await.unwrap().len(),
        1,
        "the slices that it found are known"
    );
    stale(successor.put(planned("later", 1, 0, true)).await);
    successor.put(planned("earlier", 1, 0, true)).await.unwrap();
    stale(former.put(planned("later", 2, 0, true)).await);
    let third = open(&objects).await.unwrap();
    former.put(planned("earlier", 2, 0, true)).await.unwrap();
    third.put(planned("earlier", 3, 0, true)).await.unwrap();
    assert_eq!(slices(&open(&objects).await.unwrap()), 4);
}

#[tokio::test]
async fn a_copy_with_parts_of_another_is_refused() {
    let objects = MemoryObjects::new();
    let store = open(&objects).await.unwrap();
    store.begin(begin("6.0.5")).await.unwrap();
    store.put(planned("one", 0, 0, true)).await.unwrap();
    let others = MemoryObjects::new();
    let other = open(&others).await.unwrap();
    other.begin(begin("6.0.5")).await.unwrap();
    other.put(planned("other", 0, 0, true)).await.unwrap();
    other.put(planned("other", 1, 0, true)).await.unwrap();
    let mut contents = objects.contents();
    contents.extend(
        others
            .contents()
            .into_iter()
            .filter(|(key, _)| key.contains("/00000001/")),
    );
    let mixed = open(&MemoryObjects::holding(contents)).await;
    assert!(matches!(mixed, Err(StoreError::Damaged { .. })));
}

#[tokio::test]
async fn whatever_call_fails_sending_again_converges_and_half_removed_is_never_begun() {
    for way in WAYS {
        for k in 0..30 {
            let objects = MemoryObjects::new();
            let store = open(&objects).await.unwrap();
            fail_at(&objects, k, way);
            while store.begin(begin("6.0.5")).await.is_err() {}
            for number in 0..4 {
                while store.put(slice(0, number, number == 3)).await.is_err() {
                    let left = open(&MemoryObjects::holding(objects.contents())).await.unwrap();
                    let held = slices(&left);
                    assert!((number..=number + 1).contains(&held));
                }
            }
            while store.end(end()).await.is_err() {}
            let left = open(&MemoryObjects::holding(objects.contents())).await.unwrap();
            assert_eq!(slices(&left), 4);
            while store.remove_all().await.is_err() {
                let left = open(&MemoryObjects::holding(objects.contents())).await.unwrap();
                let whole = slices(&left) == 4;
                assert!(whole || left.begun().await.unwrap().is_none(), "{way:?} {k}");
            }
            objects.clear_hook();
            let again = open(&objects).await.unwrap();
            assert!(again.begun().await.unwrap().is_none());
            assert!(matches!(
                again.begin(begin("6.0.5")).await,
                Err(SliceError::Stale { .. })
            ));
        }
    }
}

/// Found by the simulation (seed 183): the objects of a sync that was removed while it was opened were reported as
/// lost.
#[tokio::test]
async fn of_a_sync_that_is_being_removed_nothing_is_read_any_more() {
    let objects = MemoryObjects::new();
    let store = open(&objects).await.unwrap();
    store.begin(begin("6.0.5")).await.unwrap();
    store.put(slice(0, 0, true)).await.unwrap();
    store.end(end()).await.unwrap();
    let whole = objects.contents();
    store.remove_all().await.unwrap();
    // The record `removed`, and all other objects unreadable, like those that are just being deleted.
    let contents = whole.into_keys().map(|key| (key, Bytes::new()));
    let contents = contents.chain(objects.contents());
    let again = open(&MemoryObjects::holding(contents.collect())).await.unwrap();
    assert!(again.begun().await.unwrap().is_none());
}

#[tokio::test]
async fn a_flipped_bit_is_found() {
    let objects = MemoryObjects::new();
    let store = open(&objects).await.unwrap();
    store.begin(begin("6.0.5")).await.unwrap();
    for number in 0..2 {
        store.put(slice(0, number, number == 1)).await.unwrap();
    }
    store.end(end()).await.unwrap();
    for (key, bytes) in objects.contents() {
        for bit in (0..bytes.len() * 8).step_by(13) {
            let Ok(store) = open(&flipped(&objects, &key, bit)).await else {
                continue;
            };
            assert!(
                matches!(store.read(&stored(0)).await, Err(StoreError::Damaged { .. })),
                "{key} bit {bit}"
            );
        }
    }
}

#[tokio::test]
async fn images_are_kept_by_incarnation_and_name_and_written_once() {
    let objects = MemoryObjects::new();
    let host = Host::real().unwrap();
    let repository = Repository::open(Arc::new(objects.clone()), &host, &replica_set(), Epoch(1))
        .await
        .unwrap();
    let images = repository.images(Incarnation(1));
    images.put("b", b"first").await.unwrap();
    assert!(matches!(
        images.put("b", b"second").await,
        Err(StoreError::Refused { .. })
    ));
    images.put("a", b"other").await.unwrap();
    assert_eq!(images.get("b").await.unwrap(), &b"first"[..]);
    assert_eq!(images.list().await.unwrap(), ["a", "b"]);
    assert!(repository.images(Incarnation(2)).list().await.unwrap().is_empty());
    assert!(matches!(images.put("../x", b"").await, Err(StoreError::Refused { .. })));
    let moved = objects
        .contents()
        .into_iter()
        .map(|(key, bytes)| (key.replace("/a", "/c"), bytes))
        .collect();
    let repository = Repository::open(Arc::new(MemoryObjects::holding(moved)), &host, &replica_set(), Epoch(1))
        .await
        .unwrap();
    assert!(matches!(
        repository.images(Incarnation(1)).get("c").await,
        Err(StoreError::Damaged { .. })
    ));
    images.delete("a").await.unwrap();
    assert_eq!(images.list().await.unwrap(), ["b"]);
}

fn of_attempt(id: i64, first: u32, number: u32) -> Frame {
    let plain = slice(0, number, false);
    let header = SyncSliceHeader {
        attempt: Some(ScanAttempt { id, first }),
        ..plain.header().unwrap()
    };
    let sealed = frame::seal(FrameKind::SyncSlice, &header, &plain.payload().unwrap()).unwrap();
    Frame::open(FrameKind::SyncSlice, sealed).unwrap()
}

#[tokio::test(start_paused = true)]
async fn slices_that_overtake_their_predecessors_wait_for_them_but_not_for_ever() {
    let store = open(&MemoryObjects::default()).await.unwrap();
    store.begin(begin("8.0.0")).await.unwrap();

    let puts = [2, 1, 0].map(|number| store.put(of_attempt(7, 0, number)));
    futures::future::try_join_all(puts).await.unwrap();
    assert_eq!(store.arrived()[0].slices, 3);

    let after_gap = store.put(of_attempt(7, 0, 4)).await;
    assert!(matches!(after_gap, Err(SliceError::OutOfOrder { next: 3 })));
}

#[tokio::test(start_paused = true)]
async fn an_early_slice_never_follows_the_slice_of_another_attempt() {
    for winner in [of_attempt(8, 1, 1), slice(0, 1, false)] {
        let objects = MemoryObjects::default();
        let store = open(&objects).await.unwrap();
        store.begin(begin("8.0.0")).await.unwrap();
        store.put(of_attempt(7, 0, 0)).await.unwrap();
        store.put(winner).await.unwrap();

        let next_owner = open(&objects).await.unwrap();
        for owner in [&store, &next_owner] {
            let early = owner.put(of_attempt(7, 0, 2)).await;
            assert!(matches!(early, Err(SliceError::OutOfOrder { next: 2 })));
        }

        next_owner.put(of_attempt(9, 2, 2)).await.unwrap();
        let last_owner = open(&objects).await.unwrap();
        last_owner.put(of_attempt(9, 2, 3)).await.unwrap();
    }
}

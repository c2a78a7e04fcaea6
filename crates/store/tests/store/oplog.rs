//! The oplog store: it stays one chain, whichever call fails and whichever process also writes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::fixture::{INCARNATION, WAYS, at, chain, fail_at, flipped, replica_set, slice};
use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::Optime;
use headwater_store::backend::memory::{Fault, MemoryObjects, Method};
use headwater_store::block_id::BlockNaming;
use headwater_store::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};
use headwater_store::oplog_store::{KeysOf, MergeSettings, OplogStore, SliceError, Walked};

async fn open(objects: &MemoryObjects) -> Result<Arc<OplogStore>, StoreError> {
    OplogStore::open(Arc::new(objects.clone()), "p/", &replica_set(), INCARNATION)
        .await
        .map(Arc::new)
}

async fn filled(slices: u32) -> (MemoryObjects, Arc<OplogStore>) {
    let objects = MemoryObjects::new();
    let store = open(&objects).await.unwrap();
    store.begin(at(0)).await.unwrap();
    for frame in chain(slices) {
        store.append(frame).await.unwrap();
    }
    (objects, store)
}

const ALL: MergeSettings = MergeSettings {
    segment_bytes: 1 << 20,
    min_slices: 1,
    keep_slices: 1,
    keys_of: None,
};

async fn last_positions(store: &Arc<OplogStore>, after: u32) -> Vec<Optime> {
    let mut reader = store.read(at(after));
    let mut found = Vec::new();
    while let Some(slice) = reader.next().await.unwrap() {
        found.push(slice.header.last);
    }
    found
}

#[tokio::test]
async fn slices_are_read_in_order_also_after_reopening() {
    let (objects, store) = filled(20).await;
    let due: Vec<_> = (1..=20).map(|n| at(2 * n)).collect();
    assert_eq!(last_positions(&store, 0).await, due);
    let again = open(&objects).await.unwrap();
    assert_eq!(last_positions(&again, 0).await, due);
    assert_eq!(
        last_positions(&again, 7).await,
        due[3..],
        "the slice that holds entry 8 comes first"
    );
    assert_eq!(again.range(), Some((at(0), at(40))));
    assert_eq!(again.slices_between(at(4), at(8)).0, 2);
}

#[tokio::test]
async fn a_reader_at_the_tip_continues_when_more_is_stored_and_polls_without_reading() {
    let (objects, store) = filled(3).await;
    let mut reader = store.read(at(6));
    assert!(reader.next().await.unwrap().is_none());
    let calls = objects.calls();
    assert!(reader.next().await.unwrap().is_none());
    assert_eq!(objects.calls(), calls);
    let tip = store.tip().await.unwrap().unwrap();
    store.append(slice(7, 9, &tip.previous_slice)).await.unwrap();
    assert_eq!(reader.next().await.unwrap().unwrap().header.last, at(9));
}

#[tokio::test]
async fn a_slice_sent_again_answers_the_tip_and_a_gap_says_where_to_go_on() {
    let (_, store) = filled(5).await;
    let tip = store.tip().await.unwrap().unwrap();
    for frame in chain(5) {
        assert_eq!(store.append(frame).await.unwrap(), tip);
    }
    for wrong in [
        slice(13, 14, &tip.previous_slice),
        slice(11, 12, "00"),
        slice(3, 5, ""),
        slice(4, 5, ""),
    ] {
        assert!(matches!(store.append(wrong).await, Err(SliceError::Gap { tail }) if tail == tip));
    }
}

#[tokio::test]
async fn of_two_writers_at_one_tip_one_wins_and_the_other_learns_where_to_go_on() {
    let (objects, one) = filled(3).await;
    let two = open(&objects).await.unwrap();
    let tip = one.tip().await.unwrap().unwrap();
    let won = one.append(slice(7, 8, &tip.previous_slice)).await.unwrap();
    let lost = two.append(slice(7, 9, &tip.previous_slice)).await;
    assert!(matches!(lost, Err(SliceError::Gap { tail }) if tail == won));
    assert_eq!(two.append(slice(9, 9, &won.previous_slice)).await.unwrap().after, at(9));
}

#[tokio::test]
async fn a_writer_that_slept_through_a_merge_cannot_fork_the_chain() {
    let (objects, awake) = filled(2).await;
    let asleep = open(&objects).await.unwrap();
    for frame in chain(12).into_iter().skip(2) {
        awake.append(frame).await.unwrap();
    }
    assert_eq!(awake.merge_small(ALL).await.unwrap().slices, 11);
    let old_tip = asleep.tip().await.unwrap().unwrap();
    assert_eq!(old_tip.after, at(4));
    let fork = asleep.append(slice(5, 30, &old_tip.previous_slice)).await;
    assert!(matches!(fork, Err(SliceError::Gap { tail }) if tail.after == at(24)));
    let again = open(&objects).await.unwrap();
    assert_eq!(again.verify().await.unwrap().range, (at(0), at(24)));
}

#[tokio::test]
async fn merged_slices_are_the_same_chain() {
    let (objects, store) = filled(12).await;
    let mut reading = store.read(at(0));
    reading.next().await.unwrap();
    assert_eq!(store.merge_small(ALL).await.unwrap().slices, 11);
    assert!(objects.contents().len() <= 4, "manifest, segment, last slice");
    while reading.next().await.unwrap().is_some() {}
    assert_eq!(reading.position(), at(24));
    for frame in chain(12) {
        assert_eq!(store.append(frame).await.unwrap().after, at(24));
    }
    let again = open(&objects).await.unwrap();
    let verified = again.verify().await.unwrap();
    assert_eq!(
        (verified.range, verified.slices, verified.broken),
        ((at(0), at(24)), 12, None)
    );
    assert_eq!(again.trim(at(23)).await.unwrap(), at(22));
    assert!(matches!(
        again.read(at(3)).next().await,
        Err(StoreError::Refused { .. })
    ));
    assert_eq!(
        open(&objects).await.unwrap().verify().await.unwrap().range,
        (at(22), at(24))
    );
}

#[tokio::test]
async fn oplog_between_two_needed_ranges_is_removed() {
    let (objects, store) = filled(0).await;
    for slices in [4, 8, 12, 16, 18] {
        for frame in chain(slices).into_iter().skip(slices as usize - 4) {
            _ = store.append(frame).await;
        }
        store.merge_small(ALL).await.unwrap();
    }
    // Segments end at 6, 14, 22, 30 and 34, and one slice is left.
    let before = objects.contents().len();
    assert_eq!(store.removable_between(at(7), at(13)), None);
    assert_eq!(store.removable_between(at(5), at(30)), Some((at(6), at(30))));
    assert_eq!(
        store.removable_between(at(5), at(36)),
        Some((at(6), at(30))),
        "the last one stays"
    );
    store.trim_between(at(5), at(22)).await.unwrap();
    assert_eq!(objects.contents().len(), before - 2);
    for store in [&store, &open(&objects).await.unwrap()] {
        assert_eq!(store.range(), Some((at(0), at(36))));
        assert_eq!(store.end_of_gap(at(5)), None);
        assert_eq!(store.end_of_gap(at(6)), Some(at(22)));
        assert_eq!(store.end_of_gap(at(22)), None);
        let mut reader = store.read(at(2));
        for last in [4, 6] {
            assert_eq!(reader.next().await.unwrap().unwrap().header.last, at(last));
        }
        assert!(matches!(reader.next().await, Err(StoreError::Refused { .. })));
        assert_eq!(last_positions(store, 22).await.len(), 7);
        assert_eq!(store.check_structure().await.unwrap(), (4, Vec::new()));
        let verified = store.verify().await.unwrap();
        assert_eq!(
            (verified.range, verified.slices, verified.broken),
            ((at(0), at(36)), 10, None)
        );
        let mut walk = store.walk(None).unwrap();
        let mut walked = 0;
        while let Some(step) = walk.next().await.unwrap() {
            assert!(
                matches!(step, headwater_store::oplog_store::Walked::Sound { .. }),
                "{step:?}"
            );
            walked += 1;
        }
        assert_eq!(walked, 10);
    }
    // Removed segments next to a gap extend it, and the start of the oplog moves past it.
    store.trim_between(at(22), at(30)).await.unwrap();
    assert_eq!(store.end_of_gap(at(6)), Some(at(30)));
    assert_eq!(store.trim(at(31)).await.unwrap(), at(30));
    let again = open(&objects).await.unwrap();
    assert_eq!(again.verify().await.unwrap().range, (at(30), at(36)));
}

#[tokio::test]
async fn whatever_call_fails_nothing_acknowledged_is_lost_and_sending_again_converges() {
    for way in WAYS {
        for k in 0..60 {
            let objects = MemoryObjects::new();
            let store = open(&objects).await.unwrap();
            fail_at(&objects, k, way);
            let mut acknowledged = at(0);
            let mut failures = 0;
            while store.begin(at(0)).await.is_err() {
                failures += 1;
            }
            for (n, frame) in chain(8).into_iter().enumerate() {
                loop {
                    match store.append(frame.clone()).await {
                        Ok(tip) => break acknowledged = tip.after,
                        Err(SliceError::Store(_)) => failures += 1,
                        Err(other) => panic!("{way:?} {k}: {other}"),
                    }
                    // The store that a crash at this moment would leave.
                    let left = open(&MemoryObjects::holding(objects.contents())).await.unwrap();
                    assert!(left.verify().await.unwrap().range.1 >= acknowledged, "{way:?} {k}");
                }
                if n == 5 {
                    while store.merge_small(ALL).await.is_err() {
                        failures += 1;
                        let left = open(&MemoryObjects::holding(objects.contents())).await.unwrap();
                        assert_eq!(left.verify().await.unwrap().range.1, acknowledged, "{way:?} {k}");
                    }
                }
            }
            objects.clear_hook();
            assert!(failures <= 1);
            let again = open(&objects).await.unwrap().verify().await.unwrap();
            assert_eq!(
                (again.range, again.slices, again.broken),
                ((at(0), at(16)), 8, None),
                "{way:?} {k}"
            );
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_any_object_is_found_and_what_comes_before_stays_readable() {
    let (objects, store) = filled(6).await;
    store
        .merge_small(MergeSettings { keep_slices: 3, ..ALL })
        .await
        .unwrap();
    for (key, bytes) in objects.contents() {
        for bit in (0..bytes.len() * 8).step_by(41) {
            let damaged = flipped(&objects, &key, bit);
            let Ok(store) = open(&damaged).await else {
                assert!(key.contains("/manifest/"), "{key} bit {bit}");
                continue;
            };
            let verified = store.verify().await;
            assert!(
                !matches!(&verified, Ok(found) if found.broken.is_none()),
                "{key} bit {bit}"
            );
        }
    }
}

#[tokio::test]
async fn what_a_former_owner_still_stores_is_found_by_its_successor() {
    let (objects, successor) = filled(3).await;
    let former = open(&objects).await.unwrap();
    let later = chain(5);
    for frame in &later[3..] {
        former.append(frame.clone()).await.unwrap();
    }
    assert_eq!(
        last_positions(&successor, 0).await.len(),
        3,
        "the reader was not notified"
    );
    assert!(successor.adopt_next().await.unwrap());
    assert!(successor.adopt_next().await.unwrap());
    assert!(!successor.adopt_next().await.unwrap());
    assert_eq!(last_positions(&successor, 0).await.len(), 5);
}

/// Found by the simulation (seed 179): the oldest slice was removed first, and an oplog that was half removed could not
/// be opened.
#[tokio::test]
async fn an_oplog_that_is_half_removed_can_be_opened_and_removed() {
    for way in WAYS {
        for k in 0..14 {
            let (objects, store) = filled(10).await;
            fail_at(&objects, k, way);
            let first = store.remove_all().await;
            objects.clear_hook();
            let again = open(&objects).await;
            let again = again.unwrap_or_else(|error| panic!("{way:?} {k} {first:?}: {error}"));
            again.remove_all().await.unwrap();
            assert!(objects.contents().is_empty(), "{way:?} {k}");
        }
    }
}

/// Found by the simulation (seed 12269): a delayed write added a slice again to an oplog that was half removed.
#[tokio::test]
async fn a_slice_for_an_oplog_that_was_removed_behind_its_writer_is_refused() -> Result<(), StoreError> {
    let (objects, writer) = filled(3).await;
    let tip = writer.tip().await?.unwrap();
    open(&objects).await?.remove_all().await?;
    for _ in 0..2 {
        let refused = writer.append(slice(7, 8, &tip.previous_slice)).await;
        assert!(
            matches!(refused, Err(SliceError::Store(StoreError::Refused { .. }))),
            "{refused:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn what_is_left_of_an_oplog_is_removed_whole_or_not() {
    let (objects, _) = filled(10).await;
    let all = objects.contents();
    let slices: Vec<_> = all.keys().filter(|key| is_slice(key)).collect();
    for left in 0..slices.len() - 1 {
        for (key, bytes) in &all {
            objects.put(key, bytes.clone()).await.unwrap();
        }
        for key in &slices[left..slices.len() - 1] {
            objects.delete(key).await.unwrap();
        }
        assert!(!faults(&objects).await.is_empty());
        let unread = OplogStore::open_without_scan(Arc::new(objects.clone()), "p/", &replica_set(), INCARNATION);
        let there = objects.contents().len() as u64;
        assert_eq!(unread.remove_all().await.unwrap(), there);
        assert!(objects.contents().is_empty());
        assert_eq!(unread.remove_all().await.unwrap(), 0);
    }
}

/// A folder that is listed without any order while others write: one listing lacks a slice although it has later ones.
struct Torn {
    objects: MemoryObjects,
    /// Which slice the next listing lacks, counted from the end.
    leaves_out: AtomicUsize,
}

const NONE: usize = usize::MAX;

fn is_slice(key: &str) -> bool {
    !key.contains("/manifest/") && !key.contains("/segment/")
}

impl Torn {
    fn leave_out(&self, from_end: usize) {
        self.leaves_out.store(from_end, Ordering::SeqCst);
    }
}

#[async_trait]
impl Objects for Torn {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.objects.put_new(key, bytes).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.objects.put(key, bytes).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.objects.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.objects.get_range(key, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        if self.leaves_out.load(Ordering::SeqCst) != NONE && !prefix.ends_with("manifest/") {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        let mut listed = self.objects.list_part(prefix, part).await?;
        let slices: Vec<_> = (0..listed.len()).filter(|n| is_slice(&listed[*n].key)).collect();
        if !slices.is_empty() {
            let from_end = self.leaves_out.swap(NONE, Ordering::SeqCst);
            if from_end < slices.len() {
                listed.remove(slices[slices.len() - 1 - from_end]);
            }
        }
        Ok(listed)
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.objects.delete(key).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.objects.put_new_uncached(key, bytes, room).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.objects.size(key).await
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.objects.note_size(object);
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.objects.make_durable(key).await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.objects.bills_requests(key)
    }

    fn naming(&self) -> BlockNaming {
        self.objects.naming()
    }
}

#[tokio::test]
async fn a_listing_that_shows_what_came_later_without_what_came_before_is_no_damage_and_leaves_no_hole() {
    let due: Vec<_> = (1..=8).map(|n| at(2 * n)).collect();
    // If the last but one is missing, the link to the last is broken; if an earlier one is missing, no link shows it.
    for from_end in 1..4 {
        let (objects, writer) = filled(4).await;
        let torn = Arc::new(Torn {
            objects: objects.clone(),
            leaves_out: AtomicUsize::new(NONE),
        });
        let reader = OplogStore::open(torn.clone(), "p/", &replica_set(), INCARNATION)
            .await
            .map(Arc::new)
            .unwrap();
        for frame in chain(8).into_iter().skip(4) {
            writer.append(frame).await.unwrap();
        }
        torn.leave_out(from_end);
        reader.refresh().await.unwrap();
        assert_eq!(last_positions(&reader, 0).await, due, "{from_end}");
        torn.leave_out(from_end);
        let fresh = OplogStore::open(torn, "p/", &replica_set(), INCARNATION)
            .await
            .map(Arc::new);
        assert_eq!(last_positions(&fresh.unwrap(), 0).await, due, "{from_end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_that_is_torn_by_appends_of_the_same_process_leaves_no_hole() {
    let torn = Arc::new(Torn {
        objects: filled(4).await.0,
        leaves_out: AtomicUsize::new(NONE),
    });
    let store = Arc::new(
        OplogStore::open(torn.clone(), "p/", &replica_set(), INCARNATION)
            .await
            .unwrap(),
    );
    torn.leave_out(2);
    let appending = async {
        for frame in chain(8).into_iter().skip(4) {
            store.append(frame).await.unwrap();
        }
    };
    tokio::join!(store.refresh(), appending).0.unwrap();
    assert_eq!(
        last_positions(&store, 0).await,
        Vec::from_iter((1..=8).map(|n| at(2 * n)))
    );
}

#[tokio::test]
async fn a_slice_that_is_gone_is_damage_however_often_one_looks() {
    let (objects, _) = filled(6).await;
    let slices: Vec<String> = objects.contents().into_keys().filter(|key| is_slice(key)).collect();
    objects.delete(&slices[4]).await.unwrap();
    assert_eq!(faults(&objects).await, [(at(6), at(10))]);
}

#[tokio::test]
async fn merging_and_trimming_go_on_without_the_right_to_delete() {
    let (objects, store) = filled(6).await;
    objects.set_hook(|call| match call.method {
        Method::Delete => Fault::Before(StoreError::refused(call.key, "denied")),
        _ => Fault::Succeed,
    });
    assert_eq!(store.trim(at(2)).await.unwrap(), at(2));
    assert_eq!(store.merge_small(ALL).await.unwrap().slices, 4);
    assert_eq!(last_positions(&open(&objects).await.unwrap(), 2).await.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn maintenance_without_work_rarely_reads_the_store_but_keeps_reporting_damage() {
    let (objects, store) = filled(6).await;
    let maintain = async || {
        store.trim(at(1)).await?;
        store.merge_small(MergeSettings::default()).await
    };
    maintain().await.unwrap();
    let calls = objects.calls();
    tokio::time::advance(Duration::from_mins(9)).await;
    maintain().await.unwrap();
    assert_eq!(objects.calls(), calls);

    let manifest = objects.contents().into_keys().find(|key| key.contains("/manifest/"));
    objects.put(&manifest.unwrap(), "rotten".into()).await.unwrap();
    tokio::time::advance(Duration::from_mins(1)).await;
    for _ in 0..2 {
        assert!(matches!(maintain().await, Err(StoreError::Damaged { .. })));
    }
}

/// The stretches that a check of the structure finds broken.
async fn faults(objects: &MemoryObjects) -> Vec<(Optime, Optime)> {
    let (_, found) = open(objects).await.unwrap().check_structure().await.unwrap();
    let stretch = |walked| match walked {
        Walked::Broken { after, until, .. } => Some((after, until)),
        Walked::Sound { .. } => None,
    };
    found.into_iter().filter_map(stretch).collect()
}

#[tokio::test]
async fn the_slices_after_a_missing_first_one_stay_readable_and_are_continued() {
    let (objects, _) = filled(6).await;
    let first = objects.contents().into_keys().find(|key| is_slice(key)).unwrap();
    objects.delete(&first).await.unwrap();
    assert_eq!(faults(&objects).await, [(at(0), at(2))]);
    let store = open(&objects).await.unwrap();
    let lost = store.read(at(0)).next().await;
    assert!(matches!(lost, Err(StoreError::Damaged { .. })), "{lost:?}");
    store.append(chain(7).pop().unwrap()).await.unwrap();
    assert_eq!(last_positions(&store, 2).await.len(), 6);
}

#[tokio::test]
async fn the_slices_before_a_damaged_last_one_stay_readable_and_nothing_follows_it() {
    let (objects, _) = filled(6).await;
    let last = objects.contents().into_keys().rfind(|key| is_slice(key)).unwrap();
    let objects = flipped(&objects, &last, 200);
    assert_eq!(faults(&objects).await, [(at(10), at(11))]);
    let store = open(&objects).await.unwrap();
    assert_eq!(last_positions(&store, 0).await.len(), 5);
    for frame in &chain(7)[5..] {
        assert!(store.append(frame.clone()).await.is_err());
    }
}

#[tokio::test]
async fn a_segment_with_a_damaged_key_index_is_read_whole() {
    let keys_of: KeysOf = |_, found| found(b"written");
    let (objects, store) = filled(5).await;
    store
        .merge_small(MergeSettings {
            keys_of: Some(keys_of),
            ..ALL
        })
        .await
        .unwrap();
    let key = objects.contents().into_keys().find(|key| key.ends_with(".2")).unwrap();
    let frames: usize = chain(4).iter().map(|frame| frame.bytes().len()).sum();
    let damaged = flipped(&objects, &key, (frames + 10) * 8);
    for (objects, unindexed, first) in [(objects, 0, 10), (damaged, 1, 2)] {
        let store = open(&objects).await.unwrap();
        let selection = store.select(at(0), at(10).ts, &[b"other"], keys_of).await.unwrap();
        assert_eq!(selection.unindexed, unindexed);
        let slice = store.read(at(0)).skipping(selection.skips).next().await.unwrap();
        assert_eq!(slice.unwrap().header.last, at(first));
        assert_eq!(store.verify().await.unwrap().broken, None);
    }
}

//! An oplog is read past damage, and healed, from another store that has merged its slices differently.

use std::sync::Arc;

use async_trait::async_trait;
use headwater_model::Optime;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::oplog_store::{MergeSettings, OplogStore, OtherOplogs, Walked};

use crate::fixture::{INCARNATION, at, chain, flipped, replica_set, slice};

const SLICES: u32 = 12;

async fn open(objects: &MemoryObjects) -> OplogStore {
    let objects = Arc::new(objects.clone());
    OplogStore::open(objects, "p/", &replica_set(), INCARNATION)
        .await
        .unwrap()
}

struct Other(MemoryObjects);

#[async_trait]
impl OtherOplogs for Other {
    async fn open(&self) -> Vec<Arc<OplogStore>> {
        vec![Arc::new(open(&self.0).await)]
    }
}

async fn with_other(own: &MemoryObjects, other: &MemoryObjects) -> Arc<OplogStore> {
    Arc::new(open(own).await.with_others(Arc::new(Other(other.clone()))))
}

/// The whole chain, with a segment of so many slices, of which the last four stay unmerged.
async fn stored(merged_at_once: u32) -> MemoryObjects {
    let objects = MemoryObjects::new();
    let oplog = open(&objects).await;
    oplog.begin(at(0)).await.unwrap();
    let settings = MergeSettings {
        min_slices: merged_at_once as usize,
        keep_slices: 4,
        ..MergeSettings::default()
    };
    for frame in chain(SLICES) {
        oplog.append(frame).await.unwrap();
        oplog.merge_small(settings).await.unwrap();
    }
    objects
}

async fn heal(oplog: &Arc<OplogStore>) {
    let mut faults = oplog.check_structure().await.unwrap().1;
    let mut walk = oplog.walk(None).unwrap();
    while let Some(walked) = walk.next().await.unwrap() {
        faults.push(walked);
    }
    for fault in faults {
        if let Walked::Broken { after, .. } = fault {
            oplog
                .heal(after, |_, _| unreachable!("no segment has keys"))
                .await
                .unwrap();
        }
    }
}

#[tokio::test]
async fn every_damaged_or_missing_object_is_read_from_the_other_store_and_healed() {
    let (whole, other) = (stored(3).await, stored(5).await);
    let last = whole.contents().into_keys().rfind(|key| key.matches('/').count() == 3);
    let objects = whole
        .contents()
        .into_iter()
        .filter(|(key, _)| !key.contains("/manifest/"));
    for (key, bytes) in objects {
        let missing = MemoryObjects::holding(whole.contents());
        missing.delete(&key).await.unwrap();
        let flips = [0, bytes.len() * 4, bytes.len() * 8 - 1].map(|bit| flipped(&whole, &key, bit));
        // Nothing shows that a last slice has ever existed.
        let is_last = Some(&key) == last.as_ref();
        for damaged in flips.into_iter().chain((!is_last).then_some(missing)) {
            let oplog = with_other(&damaged, &other).await;
            let (mut reader, mut read) = (oplog.read(at(0)), 0);
            while let Some(slice) = reader.next().await.unwrap() {
                assert_eq!(slice.header.previous, at(2 * read), "{key}");
                read += 1;
            }
            assert_eq!(read, SLICES - u32::from(is_last), "{key}");
            heal(&oplog).await;
            assert!(damaged.contents() == whole.contents(), "{key}");
        }
    }
}

#[tokio::test]
async fn slices_of_another_history_heal_nothing() {
    let other = MemoryObjects::new();
    let foreign = open(&other).await;
    foreign.begin(at(0)).await.unwrap();
    // The same entries, and from the second slice on the same boundaries.
    let mut previous = String::new();
    for (first, last) in [(1, 1), (2, 2)]
        .into_iter()
        .chain((1..SLICES).map(|n| (2 * n + 1, 2 * n + 2)))
    {
        let frame = slice(first, last, &previous);
        previous = hex::encode(frame.checksum());
        foreign.append(frame).await.unwrap();
    }
    let whole = stored(3).await;
    for key in whole.contents().into_keys().filter(|key| !key.contains("/manifest/")) {
        let damaged = flipped(&whole, &key, 800);
        let before = damaged.contents();
        heal(&with_other(&damaged, &other).await).await;
        assert!(damaged.contents() == before, "{key}");
    }
}

const ALL_BUT_ONE: MergeSettings = MergeSettings {
    segment_bytes: 1 << 20,
    min_slices: 1,
    keep_slices: 1,
    keys_of: None,
};

fn slice_keys(objects: &MemoryObjects) -> Vec<String> {
    let keys = objects.contents().into_keys();
    keys.filter(|key| key.matches('/').count() == 3).collect()
}

fn stretches(faults: Vec<Walked>) -> Vec<(Optime, Optime)> {
    let stretch = |walked| match walked {
        Walked::Broken { after, until, .. } => Some((after, until)),
        Walked::Sound { .. } => None,
    };
    faults.into_iter().filter_map(stretch).collect()
}

#[tokio::test]
async fn merging_goes_on_behind_lost_slices_which_stay_damage_until_another_store_heals_them() {
    let whole = stored(SLICES).await;
    for numbers in [0..1_u32, 4..5, 4..7] {
        let missing = MemoryObjects::holding(whole.contents());
        let mut changed = MemoryObjects::holding(whole.contents());
        for key in &slice_keys(&whole)[numbers.start as usize..numbers.end as usize] {
            missing.delete(key).await.unwrap();
            changed = flipped(&changed, key, 200);
        }
        let after = at(2 * numbers.start);
        let until = at(2 * numbers.end);

        for damaged in [missing, changed] {
            let oplog = Arc::new(open(&damaged).await);
            while oplog.merge_small(ALL_BUT_ONE).await.unwrap().slices > 0 {}
            assert!(
                oplog.segments().iter().all(|(_, last)| *last <= after),
                "the loss is not confirmed yet"
            );

            let lost = stretches(oplog.damage_after(after).await.unwrap());
            assert_eq!((lost[0].0, lost[lost.len() - 1].1), (after, until));
            while oplog.merge_past(ALL_BUT_ONE, &lost).await.unwrap().slices > 0 {}
            assert_eq!(slice_keys(&damaged).len(), 1);

            let reopened = Arc::new(open(&damaged).await);
            assert_eq!(stretches(reopened.check_structure().await.unwrap().1), [(after, until)]);
            assert!(matches!(
                reopened.read(after).next().await,
                Err(StoreError::Damaged { .. })
            ));
            assert_eq!(
                reopened.read(until).next().await.unwrap().unwrap().header.previous,
                until
            );

            heal(&with_other(&damaged, &whole).await).await;
            let verified = Arc::new(open(&damaged).await).verify().await.unwrap();
            assert_eq!((verified.slices, verified.broken), (u64::from(SLICES), None));
        }
    }
}

#[tokio::test]
async fn a_trim_that_ends_in_a_damaged_slice_removes_the_segments_before_it() {
    let whole = stored(3).await;
    let damaged = flipped(&whole, &slice_keys(&whole)[1], 200);
    let oplog = open(&damaged).await;
    assert_eq!(oplog.trim(at(15)).await.unwrap(), at(12));
    assert_eq!(oplog.trim(at(16)).await.unwrap(), at(16));
}

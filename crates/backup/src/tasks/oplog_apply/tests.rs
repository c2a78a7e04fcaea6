//! Steps of a head during and after a genuine initial sync.

use bson::raw::cstr;
use bson::{Binary, RawDocumentBuf, Timestamp, Uuid, rawdoc};
use headwater_daemon_context::settings::Tuning;
use headwater_model::{Level, Phase};
use headwater_protocol::agent::SyncEnd;
use headwater_protocol::frame::{self, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;
use headwater_store::oplog_store::MergeSettings;
use tokio::sync::oneshot;

use super::*;
use crate::replica_set::head_requests::WrittenImage;
use crate::replica_set::ingest::tests::{
    COLLECTION, at, begin, raise_level, register, registered, registered_with, slice,
};
use crate::tasks::initial_sync::SyncActor;
use crate::tasks::retention::RetentionActor;
use crate::tasks::window_images;

async fn after_transfer() -> Arc<ReplicaSetContext> {
    transfer(registered().await).await
}

async fn transfer(set: Arc<ReplicaSetContext>) -> Arc<ReplicaSetContext> {
    raise_level(&set, Level::THIRD).await;
    set.sync_begin(begin(&set).bytes().clone()).await.unwrap();
    set.sync_slice(slice(&set)).await.unwrap();
    let end = SyncEnd {
        incarnation: set.record().unwrap().1.incarnation,
        stop: at(5),
        dropped: Vec::new(),
        small_slices: 0,
        left_out: Vec::new(),
    };
    set.sync_end(end).await.unwrap();
    set
}

async fn after_initial_sync() -> OplogApplyActor {
    complete_sync(after_transfer().await).await
}

async fn complete_sync(set: Arc<ReplicaSetContext>) -> OplogApplyActor {
    let mut sync = SyncActor::open(set.clone()).await.unwrap();
    while set.record().unwrap().1.phase != Phase::Complete {
        sync.step().await.unwrap();
    }
    // A replica set has one head at a time.
    drop(sync);
    OplogApplyActor::open(set, false).await.unwrap()
}

async fn store_entry(work: &OplogApplyActor, mut entry: RawDocumentBuf) {
    let tip = work.oplog.tip().await.unwrap().unwrap();
    let time = tip.after.ts.seconds() + 1;
    let header = OplogSliceHeader {
        replica_set: work.set.id.clone(),
        incarnation: work.head.incarnation,
        previous: tip.after,
        previous_slice: tip.previous_slice,
        first: at(time),
        last: at(time),
        count: 1,
    };
    entry.append(cstr!("ts"), Timestamp { time, increment: 1 });
    entry.append(cstr!("t"), 1_i64);
    entry.append(cstr!("v"), 2);
    let frame = frame::seal(FrameKind::OplogSlice, &header, entry.as_bytes()).unwrap();
    work.set.oplog_slice(frame).await.unwrap();
}

fn request_image(work: &mut OplogApplyActor, is_snapshot: bool) -> oneshot::Receiver<WrittenImage> {
    let at_least = at(6).ts;
    let (answer, image) = oneshot::channel();
    work.request_image(ImageRequest {
        at_least,
        is_snapshot,
        answer,
    });
    image
}

async fn requested_image(work: &mut OplogApplyActor, is_snapshot: bool) -> WrittenImage {
    let mut image = request_image(work, is_snapshot);
    loop {
        work.step().await.unwrap();
        if let Ok(image) = image.try_recv() {
            return image;
        }
        tokio::task::yield_now().await;
    }
}

async fn publish_snapshot(set: &ReplicaSetContext, written: WrittenImage) {
    let record = set.record().unwrap().1;
    let id = snapshot::new_id(&set.ctx.host).unwrap();
    let request = Command::RequestSnapshot {
        set: set.id.clone(),
        id: id.clone(),
        incarnation: record.incarnation,
        reason: "demand".to_owned(),
        asked_ms: set.ctx.now_ms(),
    };
    submit(&set.ctx.control, request).await.unwrap();
    let complete = Command::CompleteSnapshot {
        set: set.id.clone(),
        id,
        epoch: record.epoch,
        image: written.image,
        stored_bytes: written.stored_bytes,
        completed_ms: set.ctx.now_ms(),
    };
    submit(&set.ctx.control, complete).await.unwrap();
}

#[tokio::test]
async fn a_snapshot_counts_what_recovery_images_and_failed_attempts_stored_before_it() {
    let mut work = after_initial_sync().await;
    let uuid = Binary::from_uuid(Uuid::from_bytes(COLLECTION.0));
    let insert = rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid, "o": { "_id": 2, "text": "x".repeat(10_000) } };
    store_entry(&work, insert).await;
    let set = work.set.clone();
    let in_store = || set.repository.blocks().stats().stored_bytes_written;
    let before = in_store();
    work.step().await.unwrap();
    work.publish_recovery_image().await.unwrap();
    assert!(in_store() > before);
    // A groom requests such an image, which includes what the compaction writes.
    work.head.flush_if_needed().await.unwrap();
    requested_image(&mut work, false).await;
    assert_eq!(requested_image(&mut work, true).await.stored_bytes, in_store() - before);
    let retried = requested_image(&mut work, true).await;
    assert_eq!(retried.stored_bytes, in_store() - before);
    publish_snapshot(&set, retried).await;
    for _attempt in 0..2 {
        assert_eq!(requested_image(&mut work, true).await.stored_bytes, 0);
    }
}

#[tokio::test]
async fn only_a_groom_waits_for_a_running_compaction_and_the_oplog_is_applied_meanwhile() {
    let mut work = after_initial_sync().await;
    let uuid = Binary::from_uuid(Uuid::from_bytes(COLLECTION.0));
    let insert = |id: i32| rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid.clone(), "o": { "_id": id } };
    store_entry(&work, insert(2)).await;
    requested_image(&mut work, true).await;
    work.head.flush_if_needed().await.unwrap();
    let hold = work.head.hold_compaction();

    let mut of_groom = request_image(&mut work, false);
    for id in 3..10 {
        store_entry(&work, insert(id)).await;
        let snapshot = requested_image(&mut work, true).await;
        assert_eq!(snapshot.image.at, at(id as u32 + 4));
        assert!(of_groom.try_recv().is_err());
    }
    assert!(work.head.compactions_begun() > 1, "newer layers were merged beside it");

    drop(hold);
    while of_groom.try_recv().is_err() {
        work.step().await.unwrap();
        tokio::task::yield_now().await;
    }
    assert!(work.head.has_ended_compactions(1));
    assert_eq!(work.head.head.count(COLLECTION).await.unwrap().documents, 9);
}

async fn with_a_hung_compaction() -> (OplogApplyActor, oneshot::Sender<()>) {
    let mut work = after_initial_sync().await;
    let uuid = Binary::from_uuid(Uuid::from_bytes(COLLECTION.0));
    store_entry(
        &work,
        rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid, "o": { "_id": 2 } },
    )
    .await;
    requested_image(&mut work, true).await;
    work.head.flush_if_needed().await.unwrap();

    let hold = work.head.hold_compaction();
    (work, hold)
}

#[tokio::test]
async fn a_compaction_ends_with_its_head() {
    let (work, hold) = with_a_hung_compaction().await;
    drop(work);
    tokio::task::yield_now().await;
    assert!(hold.is_closed());
}

#[tokio::test]
async fn a_hung_compaction_fails_the_head_and_the_next_one_answers_a_groom() {
    let (mut work, mut hold) = with_a_hung_compaction().await;
    tokio::time::pause();
    hold.closed().await;
    tokio::time::resume();
    let fault = work.step().await.unwrap_err();
    assert!(fault.to_string().contains("no progress"), "{fault}");

    let set = work.set.clone();
    drop(work);
    let mut work = OplogApplyActor::open(set, true).await.unwrap();
    assert_eq!(requested_image(&mut work, false).await.image.at, at(6));
}

#[tokio::test]
async fn a_former_head_gives_the_next_incarnation_neither_its_position_nor_its_stop() {
    let mut work = after_initial_sync().await;
    let set = work.set.clone();
    let former = work.head.incarnation;
    let unknown = rawdoc! { "op": "c", "ns": "shop.$cmd", "o": { "ofTheFuture": "c" } };
    store_entry(&work, unknown).await;
    assert!(matches!(work.step().await, Err(WorkError::Blocked(_))));
    assert!(set.record().unwrap().1.head_stop().is_some());
    drop(work);

    // The head is built again, and meets that entry just after the user has ordered a resync.
    let mut work = OplogApplyActor::open(set.clone(), true).await.unwrap();
    set.start_incarnation(former).await.unwrap();
    assert!(matches!(work.step().await, Err(WorkError::Blocked(_))));
    let (_, record) = set.record().unwrap();
    assert_eq!(record.head_stop(), None);
    assert_eq!(set.live_status.applied(former), Some(at(5)));
    assert_eq!(set.live_status.applied(record.incarnation), None);
}

#[tokio::test]
async fn a_former_sync_does_not_end_the_transfer_of_the_next_incarnation() {
    let set = after_transfer().await;
    let mut sync = SyncActor::open(set.clone()).await.unwrap();
    let former = set.record().unwrap().1.incarnation;
    set.start_incarnation(former).await.unwrap();
    set.sync_begin(begin(&set).bytes().clone()).await.unwrap();

    sync.step().await.unwrap();
    let (_, record) = set.record().unwrap();
    assert_eq!((record.phase, record.sync_stop), (Phase::Transferring, None));
    set.sync_slice(slice(&set)).await.unwrap();
}

/// Applies the entry one interval later, and returns whether a recovery image has it then.
async fn gets_an_image(work: &mut OplogApplyActor, entry: &RawDocumentBuf) -> bool {
    store_entry(work, entry.clone()).await;
    work.recovery_image_ms -= work.set.ctx.tuning.recovery_image_seconds as i64 * 1000;
    work.step().await.unwrap();
    work.set.record().unwrap().1.recovery_image.unwrap().at == work.head.head.applied()
}

#[tokio::test]
async fn only_the_no_ops_of_a_large_cluster_wait_longer_for_a_recovery_image() {
    let mut work = after_initial_sync().await;
    let noop = rawdoc! { "op": "n", "ns": "", "o": { "msg": "periodic noop" } };
    assert!(gets_an_image(&mut work, &noop).await);
    for number in 0..600 {
        register(&work.set.ctx.control, &format!("shop-{number}/rs0").parse().unwrap()).await;
    }
    let uuid = Binary::from_uuid(Uuid::from_bytes(COLLECTION.0));
    let insert = rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid, "o": { "_id": 2 } };
    assert!(gets_an_image(&mut work, &insert).await);
    for is_due in [false, false, false, false, true] {
        assert_eq!(gets_an_image(&mut work, &noop).await, is_due);
    }
}

#[tokio::test]
async fn only_a_backlog_takes_another_step_at_once() {
    let mut work = after_initial_sync().await;
    for _ in 0..=SLICES_PER_STEP {
        store_entry(&work, rawdoc! { "op": "n", "ns": "", "o": {} }).await;
    }
    assert_eq!(work.step().await.unwrap(), NextStep::Again);
    assert!(matches!(work.step().await.unwrap(), NextStep::After(_)));
    assert_eq!(work.head.head.applied(), work.oplog.range().unwrap().1);
}

#[tokio::test]
async fn a_head_that_catches_up_keeps_window_images_until_anything_is_damaged() {
    let mut work = after_initial_sync().await;
    raise_level(&work.set, Level::FOURTH).await;
    publish_snapshot(&work.set.clone(), work.head.snapshot_image(Some(at(5))).await.unwrap()).await;
    let uuid = Binary::from_uuid(Uuid::from_bytes(COLLECTION.0));
    for id in 2..2000 {
        store_entry(
            &work,
            rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid.clone(), "o": { "_id": id } },
        )
        .await;
        work.window.add(work.set.ctx.tuning.window_image_entries / 500 - 1);
        work.step().await.unwrap();
    }
    let kept = Vec::from_iter(work.set.record().unwrap().1.window_images.iter().map(|image| image.at));
    assert_eq!(kept, [at(505), at(1005), at(1505)]);
    window_images::drop_after_damage(&work.set).await.unwrap();
    assert_eq!(work.set.record().unwrap().1.window_images, []);
}

#[tokio::test]
async fn a_backlog_of_slices_is_merged_only_until_the_next_round_of_retention_is_due() {
    let merge = MergeSettings {
        segment_bytes: 1,
        min_slices: 1,
        keep_slices: 0,
        keys_of: None,
    };
    for (maintenance_seconds, leaves_slices) in [(0, true), (3600, false)] {
        let tuning = Tuning {
            merge,
            maintenance_seconds,
            ..Tuning::default()
        };
        let work = complete_sync(transfer(registered_with(tuning).await).await).await;
        for _ in 0..5 {
            store_entry(&work, rawdoc! { "op": "n", "ns": "", "o": {} }).await;
        }

        RetentionActor::new(work.set.clone(), true).step().await.unwrap();
        let backlog = MergeSettings {
            segment_bytes: u64::MAX,
            min_slices: 3,
            ..merge
        };
        assert_eq!(work.oplog.may_merge(backlog), leaves_slices);
    }
}

#[tokio::test]
async fn a_window_image_that_took_long_postpones_the_next() {
    let tuning = Tuning {
        recovery_image_seconds: 0,
        window_image_entries: 1,
        ..Tuning::default()
    };
    let mut work = complete_sync(transfer(registered_with(tuning).await).await).await;
    let set = work.set.clone();
    raise_level(&set, Level::OWN).await;

    let mut window = WindowImages::new(&set, &work.oplog, work.head.incarnation, at(5));
    window.add(1);
    let began = Instant::now() - Duration::from_secs(10);
    window.keep_if_due(&set, began).await.unwrap();
    work.window = window;

    work.window.add(1);
    let is_due = |seconds: u32| work.window.is_due(&set, work.head.incarnation, at(5 + seconds));
    assert_eq!([30, 50].map(is_due), [false, true]);
}

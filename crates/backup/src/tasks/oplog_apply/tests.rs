//! When a head publishes recovery images.

use bson::{RawDocumentBuf, Timestamp, rawdoc};
use headwater_model::Phase;
use headwater_protocol::agent::SyncEnd;
use headwater_protocol::frame::{self, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;

use super::*;
use crate::replica_set::ingest::tests::{COLLECTION, at, begin, registered, slice};
use crate::tasks::initial_sync::SyncWork;

async fn after_initial_sync() -> OplogApplyWork {
    let set = registered().await;
    set.sync_begin(begin(&set).bytes().clone()).await.unwrap();
    set.sync_slice(slice(&set)).await.unwrap();
    let end = SyncEnd {
        incarnation: set.record().unwrap().1.incarnation,
        stop: at(5),
        dropped: Vec::new(),
        small_slices: 0,
    };
    set.sync_end(end).await.unwrap();
    let mut sync = SyncWork::build(set.clone()).await.unwrap();
    while set.record().unwrap().1.phase != Phase::Complete {
        sync.step().await.unwrap();
    }
    // A replica set has one head at a time.
    drop(sync);
    OplogApplyWork::build(set, false).await.unwrap()
}

/// Applies the entry one interval later, and returns whether a recovery image has it then.
async fn gets_an_image(work: &mut OplogApplyWork, mut entry: RawDocumentBuf) -> bool {
    let tip = work.oplog.tip().await.unwrap().unwrap();
    let time = tip.after.ts.seconds() + 1;
    entry.append(bson::raw::cstr!("ts"), Timestamp { time, increment: 1 });
    entry.append(bson::raw::cstr!("t"), 1_i64);
    let header = OplogSliceHeader {
        replica_set: work.set.id.clone(),
        incarnation: work.set.record().unwrap().1.incarnation,
        previous: tip.after,
        previous_slice: tip.previous_slice,
        first: at(time),
        last: at(time),
        count: 1,
    };
    let frame = frame::seal(FrameKind::OplogSlice, &header, entry.as_bytes()).unwrap();
    work.set.oplog_slice(frame).await.unwrap();
    work.recovery_image_ms -= work.set.ctx.tuning.recovery_image_seconds as i64 * 1000;
    work.step().await.unwrap();
    work.set.record().unwrap().1.recovery_image.unwrap().at == at(time)
}

#[tokio::test]
async fn a_change_gets_the_next_recovery_image_and_no_ops_every_fifth() {
    let mut work = after_initial_sync().await;
    let noop = rawdoc! { "op": "n", "ns": "", "o": { "msg": "periodic noop" }, "v": 2 };
    let uuid = bson::Binary::from(bson::Uuid::from_bytes(COLLECTION.0));
    let insert = rawdoc! { "op": "i", "ns": "shop.c", "ui": uuid, "o": { "_id": 2 }, "v": 2 };
    assert!(!gets_an_image(&mut work, noop.clone()).await);
    assert!(gets_an_image(&mut work, insert).await);
    for is_due in [false, false, false, false, true] {
        assert_eq!(gets_an_image(&mut work, noop.clone()).await, is_due);
    }
}

//! A head that still works after another incarnation has begun.

use bson::{Timestamp, rawdoc};
use headwater_model::Phase;
use headwater_protocol::agent::SyncEnd;
use headwater_protocol::frame::{self, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;

use super::*;
use crate::replica_set::ingest::tests::{at, begin, raise_level, registered, slice};
use crate::tasks::initial_sync::SyncWork;

async fn after_initial_sync() -> OplogApplyWork {
    let set = registered().await;
    raise_level(&set, Level::THIRD).await;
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

#[tokio::test]
async fn a_former_head_gives_the_next_incarnation_neither_its_position_nor_its_stop() {
    let mut work = after_initial_sync().await;
    let (set, former) = (work.set.clone(), work.head.incarnation);
    let header = OplogSliceHeader {
        replica_set: set.id.clone(),
        incarnation: former,
        previous: at(5),
        previous_slice: String::new(),
        first: at(6),
        last: at(6),
        count: 1,
    };
    let ts = Timestamp { time: 6, increment: 1 };
    let unknown = rawdoc! { "op": "c", "ns": "shop.$cmd", "o": { "ofTheFuture": "c" }, "ts": ts, "t": 1_i64, "v": 2 };
    let frame = frame::seal(FrameKind::OplogSlice, &header, unknown.as_bytes()).unwrap();
    set.oplog_slice(frame).await.unwrap();
    assert!(matches!(work.step().await, Err(Fault::Blocked(_))));
    assert!(set.record().unwrap().1.head_stop().is_some());
    drop(work);

    // The head is built again, and meets that entry just after the user has ordered a resync.
    let mut work = OplogApplyWork::build(set.clone(), true).await.unwrap();
    set.start_incarnation(former).await.unwrap();
    assert!(matches!(work.step().await, Err(Fault::Blocked(_))));
    let (_, record) = set.record().unwrap();
    assert_eq!(record.head_stop(), None);
    assert_eq!(set.live_status.applied(former), Some(at(5)));
    assert_eq!(set.live_status.applied(record.incarnation), None);
}

//! Shared by the tests of stores with faults: stores that fail at the k-th call, and chains of slices.

use bytes::Bytes;
use headwater_model::{DeploymentName, Incarnation, Optime, ReplicaSetId, Ts};
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;
use headwater_store::backend::memory::{Fault, MemoryObjects};
use headwater_store::objects::StoreError;

pub fn replica_set() -> ReplicaSetId {
    ReplicaSetId::new(DeploymentName::new("shop").unwrap(), "rs0").unwrap()
}

pub const INCARNATION: Incarnation = Incarnation(1);

/// How a call may fail.
#[derive(Clone, Copy, Debug)]
pub enum Way {
    Before,
    After,
    Full,
}

pub const WAYS: [Way; 3] = [Way::Before, Way::After, Way::Full];

/// Makes the k-th call from now on fail, and only that one.
pub fn fail_at(objects: &MemoryObjects, k: u64, way: Way) {
    let at = objects.calls() + k;
    objects.set_hook(move |call| {
        if call.number != at {
            return Fault::Succeed;
        }
        match way {
            Way::Before => Fault::Before(StoreError::unavailable(call.key, "injected by the test")),
            Way::After => Fault::After(StoreError::unavailable(call.key, "injected by the test")),
            Way::Full => Fault::Before(StoreError::Full(call.key.to_owned())),
        }
    });
}

/// The n-th position of the test oplog.
pub fn at(n: u32) -> Optime {
    Optime::new(Ts::new(1000 + n / 2, 1 + n % 2), 3)
}

pub fn entry(n: u32) -> Vec<u8> {
    bson::serialize_to_vec(&bson::doc! { "ts": bson::Timestamp::from(at(n).ts), "t": 3_i64, "o": { "n": n as i64 } })
        .unwrap()
}

/// A slice of the entries `first..=last` after the slice with this checksum.
pub fn slice(first: u32, last: u32, previous_slice: &str) -> Frame {
    let header = OplogSliceHeader {
        replica_set: replica_set(),
        incarnation: INCARNATION,
        previous: at(first - 1),
        previous_slice: previous_slice.to_owned(),
        first: at(first),
        last: at(last),
        count: last - first + 1,
    };
    let payload: Vec<u8> = (first..=last).flat_map(entry).collect();
    let bytes = frame::seal(FrameKind::OplogSlice, &header, &payload).unwrap();
    Frame::open(FrameKind::OplogSlice, bytes).unwrap()
}

/// `count` slices of two entries each, from position 0 on.
pub fn chain(count: u32) -> Vec<Frame> {
    let mut chain: Vec<Frame> = Vec::new();
    for n in 0..count {
        let previous = chain
            .last()
            .map_or(String::new(), |frame| hex::encode(frame.checksum()));
        chain.push(slice(2 * n + 1, 2 * n + 2, &previous));
    }
    chain
}

/// The same store with one bit of one object flipped.
pub fn flipped(objects: &MemoryObjects, key: &str, bit: usize) -> MemoryObjects {
    let mut contents = objects.contents();
    let mut bytes = contents[key].to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    contents.insert(key.to_owned(), Bytes::from(bytes));
    MemoryObjects::holding(contents)
}

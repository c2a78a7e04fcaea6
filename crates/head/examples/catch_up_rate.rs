//! Measures what an entry costs on its way from the source's reply into the head, stage by stage, when the agent
//! catches up after an outage. The entries are inserts of small documents. Stores are in memory; it counts processor
//! time.
//!
//! `cargo run --release -p headwater-head --example catch_up_rate`

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

use std::error::Error;
use std::sync::Arc;

use bson::{RawDocument, doc};
use bytes::Bytes;
use headwater_head::{Begin, Builder, Head};
use headwater_model::{CollectionUuid, Incarnation, Optime, ReplicaSetId, Ts, limits};
use headwater_protocol::agent::CollectionMeta;
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_protocol::slices::{OplogSliceHeader, documents};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::blocks::Blocks;
use headwater_store::memory_blocks::MemoryBlocks;
use headwater_store::oplog_store::OplogStore;

type Outcome<T> = Result<T, Box<dyn Error>>;

const COLLECTION: CollectionUuid = CollectionUuid([7; 16]);
const ENTRIES: u64 = 2_000_000;

/// Seconds this process has run on a processor, as Linux counts them.
fn processor_seconds() -> f64 {
    let schedstat = std::fs::read_to_string("/proc/self/schedstat").unwrap_or_default();
    let nanos = schedstat.split(' ').next().and_then(|nanos| nanos.parse::<f64>().ok());
    nanos.unwrap_or(f64::NAN) / 1e9
}

struct Stages(Vec<(&'static str, f64)>);

impl Stages {
    fn time<T>(&mut self, stage: &'static str, work: impl FnOnce() -> T) -> T {
        let start = processor_seconds();
        let done = work();
        self.add(stage, start);
        done
    }

    fn add(&mut self, stage: &'static str, start: f64) {
        let took = processor_seconds() - start;
        match self.0.iter_mut().find(|(name, _)| *name == stage) {
            Some((_, sum)) => *sum += took,
            None => self.0.push((stage, took)),
        }
    }
}

fn uuid(bytes: [u8; 16]) -> bson::Binary {
    bson::Binary {
        subtype: bson::spec::BinarySubtype::Uuid,
        bytes: bytes.to_vec(),
    }
}

/// An entry as a 6.0 server logs it for `insertMany` of a driver.
fn entry(n: u64) -> Outcome<bson::Document> {
    let at = bson::Timestamp {
        time: 1 + (n >> 16) as u32,
        increment: 1 + (n & 0xFFFF) as u32,
    };
    let uid = bson::Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: vec![0xE3; 32],
    };
    Ok(doc! {
        "lsid": { "id": uuid([9; 16]), "uid": uid }, "txnNumber": (n / 10_000) as i64, "op": "i", "ns": "bench.small",
        "ui": uuid(COLLECTION.0), "o": { "_id": n as i64, "text": "some small document", "n": n as i64 },
        "o2": { "_id": n as i64 }, "stmtId": (n % 10_000) as i32, "ts": at, "t": 1i64, "v": 2i64,
        "wall": bson::DateTime::from_millis(n as i64), "prevOpTime": { "ts": at, "t": 1i64 },
    })
}

fn position(entry: &RawDocument) -> Outcome<Optime> {
    Ok(headwater_oplog::entry::position(entry.as_bytes())?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let set: ReplicaSetId = "shop/rs0".parse()?;
    let incarnation = Incarnation(1);
    let begin = Optime::new(Ts(1), 1);
    let blocks: Arc<dyn Blocks> = Arc::new(MemoryBlocks::new());
    let begins = Begin {
        tail_after: begin,
        begin_applying: begin,
    };
    let mut head = Head::new(blocks.clone(), "6.0.5", begins)?;
    let meta = CollectionMeta {
        db: "bench".into(),
        name: "small".into(),
        uuid: COLLECTION,
        options: bson::RawDocumentBuf::new(),
        indexes: Vec::new(),
    };
    let builder = Builder::new(blocks.clone());
    let run = builder.run(&meta, &[]).await?;
    head.add_collection(&meta, builder.merge(vec![run]).await?);
    let store = Arc::new(OplogStore::open(Arc::new(MemoryObjects::new()), "p/", &set, incarnation).await?);
    store.begin(begin).await?;
    let mut reader = store.read(begin);
    let mut stages = Stages(Vec::new());
    let (mut previous, mut previous_slice) = (begin, String::new());
    let (mut raw_bytes, mut shipped_bytes) = (0, 0);
    const BATCH: u64 = 13_000;
    for first in (0..ENTRIES).step_by(BATCH as usize) {
        let batch: Vec<_> = (first..(first + BATCH).min(ENTRIES))
            .map(entry)
            .collect::<Outcome<_>>()?;
        let reply = bson::serialize_to_vec(&doc! { "cursor": { "nextBatch": batch, "id": 1i64 }, "ok": 1.0 })?;
        let (payload, at, last, count) = stages.time("agent: read the reply", || -> Outcome<_> {
            let reply = RawDocument::from_bytes(&reply)?;
            let (mut payload, mut at, mut last, mut count) = (Vec::new(), None, begin, 0);
            for entry in reply.get_document("cursor")?.get_array("nextBatch")? {
                let entry = entry?.as_document().ok_or("no document")?;
                last = position(entry)?;
                at.get_or_insert(last);
                payload.extend_from_slice(entry.as_bytes());
                count += 1;
            }
            Ok((payload, at.ok_or("an empty batch")?, last, count))
        })?;
        let header = OplogSliceHeader {
            replica_set: set.clone(),
            incarnation,
            previous,
            previous_slice: previous_slice.clone(),
            first: at,
            last,
            count,
        };
        raw_bytes += payload.len();
        let sealed: Bytes = stages.time("agent: seal", || frame::seal(FrameKind::OplogSlice, &header, &payload))?;
        shipped_bytes += sealed.len();
        let frame = stages.time("daemon: check the frame", || Frame::open(FrameKind::OplogSlice, sealed))?;
        let unpacked = stages.time("daemon: unpack it", || frame.payload())?;
        stages.time("daemon: validate entries", || {
            documents(&unpacked)
                .try_for_each(|entry| -> Outcome<()> { Ok(headwater_oplog::validate::document(entry?)?) })
        })?;
        (previous, previous_slice) = (last, frame.checksum().iter().map(|b| format!("{b:02x}")).collect());
        let start = processor_seconds();
        store.append(frame).await?;
        stages.add("daemon: append", start);
        let start = processor_seconds();
        let slice = reader.next().await?.ok_or("nothing stored")?;
        stages.add("daemon: read the slice back", start);
        stages.time("daemon: apply", || -> Outcome<()> {
            for entry in documents(&slice.payload) {
                head.apply(slice.payload.slice_ref(entry?))?;
            }
            Ok(())
        })?;
        stages.time("daemon: drop the slice", || drop(slice));
        if head.memtable_bytes() > limits::MEMTABLE_BUDGET_BYTES {
            let start = processor_seconds();
            if let Some(job) = head.begin_flush() {
                let done = job.run(blocks.clone()).await?;
                head.finish_flush(done);
            }
            stages.add("daemon: flush", start);
            let start = processor_seconds();
            for job in head.plan_compaction() {
                let done = job.run(blocks.clone()).await?;
                head.finish_compaction(done);
            }
            stages.add("daemon: compact", start);
        }
    }
    let mut whole = 0.0;
    for (stage, seconds) in &stages.0 {
        println!("{stage:32} {:7.0} ns an entry", seconds * 1e9 / ENTRIES as f64);
        whole += seconds;
    }
    println!("{:32} {:7.0} ns an entry", "together", whole * 1e9 / ENTRIES as f64);
    println!(
        "{} bytes an entry, {} shipped",
        raw_bytes as u64 / ENTRIES,
        shipped_bytes as u64 / ENTRIES
    );
    Ok(())
}

//! Sends generated data to a daemon as an agent does: more collections or oplog than a server here holds or writes in time.

use anyhow::{Result, ensure};
use bson::{RawDocumentBuf, rawdoc};
use headwater_block::leaves::{Finished, LeafWriter};
use headwater_block::slice::LeafSlice;
use headwater_block::sort::Window;
use headwater_model::{CollectionUuid, Incarnation, Optime, ReplicaSetId, Ts};
use headwater_protocol::agent::{CollectionMeta, OpenReply, OplogAck, SyncBeginHeader};
use headwater_protocol::frame::{self, FrameKind};
use headwater_protocol::slices::{OplogSliceHeader, SMALL_COLLECTIONS, SyncSliceHeader};
use headwater_tests::{Headwater, corpus};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde_json::{Value, json};

use super::report::until_restorable;

const VERSION: &str = "8.0.0";
/// The customers in one sync slice: 30 MB.
const SLICE_DOCUMENTS: u64 = 100_000;

/// The stream of the deployment `bench`, whose collections are `company.c0` and so on.
pub struct GeneratedAgent {
    set: ReplicaSetId,
    incarnation: Incarnation,
    tip: OplogAck,
}

fn uuid(collection: u64) -> CollectionUuid {
    CollectionUuid(headwater_dbpath::derived_id("bench", &collection.to_le_bytes()))
}

async fn call(headwater: &Headwater, name: &str, body: Value) -> Result<Value> {
    headwater
        .json_by_http(&format!("POST /agent/v1/bench/rs0/{name}"), "agent.key", Some(&body))
        .await
}

async fn send(headwater: &Headwater, name: &str, frame: &[u8]) -> Result<Vec<u8>> {
    let (route, key) = (
        format!("POST /agent/v1/bench/rs0/{name}"),
        headwater.node_folder().join("agent.key"),
    );
    let (status, answer) = headwater
        .send(&route, Some(&key), "application/octet-stream", frame)
        .await?;
    ensure!(status == 200, "{route}: {}", String::from_utf8_lossy(&answer));
    Ok(answer)
}

impl GeneratedAgent {
    /// Completes an initial sync at the second `at`, of so many collections with so many customers each.
    pub async fn sync(headwater: &Headwater, at: u32, collections: u64, customers: u64) -> Result<GeneratedAgent> {
        let (at, set) = (Optime::new(Ts::new(at, 1), 1), "bench/rs0".parse::<ReplicaSetId>()?);
        let deployment = json!({ "name": "bench", "uri": "mongodb://generated.invalid" });
        headwater
            .request(
                "POST /api/v1/deployments",
                Some(&headwater.node_folder().join("admin.key")),
                Some(&deployment),
            )
            .await?;
        let open = json!({ "agent": "generated", "server_version": VERSION, "fcv": "8.0", "oplog_first": at, "oplog_last": at });
        let OpenReply { incarnation, .. } = serde_json::from_value(call(headwater, "open", open).await?)?;
        let agent = GeneratedAgent {
            set,
            incarnation,
            tip: OplogAck {
                tip: at,
                tip_slice: String::new(),
            },
        };
        agent.begin(headwater, collections).await?;
        let small_slices = agent.scan(headwater, collections, customers).await?;
        let end = json!({ "incarnation": incarnation, "stop": at, "dropped": [], "small_slices": small_slices });
        call(headwater, "sync/end", end).await?;
        until_restorable(headwater).await.map(|_| agent)
    }

    async fn begin(&self, headwater: &Headwater, collections: u64) -> Result<()> {
        let header = SyncBeginHeader {
            replica_set: self.set.clone(),
            incarnation: self.incarnation,
            server_version: VERSION.to_owned(),
            fcv: "8.0".to_owned(),
            tail_after: self.tip.tip,
            begin_applying: self.tip.tip,
            filter: Default::default(),
        };
        let names = (0..collections).map(|number| (corpus::DATABASE, format!("c{number}")));
        let mut metas = Vec::new();
        for (number, (db, name)) in (0..).zip(names.chain([("admin", "system.version".to_owned())])) {
            let indexes = vec![rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }];
            let meta = CollectionMeta {
                db: db.to_owned(),
                name,
                uuid: uuid(number),
                options: rawdoc! {},
                indexes,
            };
            metas.extend(bson::serialize_to_vec(&meta)?);
        }
        send(
            headwater,
            "sync/begin",
            &frame::seal(FrameKind::SyncBegin, &header, &metas)?,
        )
        .await
        .map(drop)
    }

    /// Sends small collections whole in common slices, and returns their number. A large one has slices of its own.
    async fn scan(&self, headwater: &Headwater, collections: u64, customers: u64) -> Result<u32> {
        let (mut random, mut leaves, mut count, mut number) = (SmallRng::seed_from_u64(1), Vec::new(), 0, 0);
        for collection in 0..=collections {
            let finished = if collection == collections {
                leaves_of(rawdoc! { "_id": "featureCompatibilityVersion", "version": "8.0" }.into_bytes())?
            } else if customers <= SLICE_DOCUMENTS {
                leaves_of(generated(0..customers, &mut random)?)?
            } else {
                for (number, first) in (0..).zip((0..customers).step_by(SLICE_DOCUMENTS as usize)) {
                    let end = customers.min(first + SLICE_DOCUMENTS);
                    let finished = leaves_of(generated(first..end, &mut random)?)?;
                    let header = SyncSliceHeader {
                        last: end == customers,
                        ..self.header(uuid(collection), number, finished.documents)
                    };
                    let leaves = vec![(uuid(collection), finished.leaves)];
                    send(headwater, "sync/slice", &LeafSlice { header, leaves }.seal()?.concat()).await?;
                }
                continue;
            };
            count += finished.documents;
            leaves.push((uuid(collection), finished.leaves));
            if u64::from(count) >= SLICE_DOCUMENTS || collection == collections {
                let header = self.header(SMALL_COLLECTIONS, number, std::mem::take(&mut count));
                let leaves = std::mem::take(&mut leaves);
                send(headwater, "sync/slice", &LeafSlice { header, leaves }.seal()?.concat()).await?;
                number += 1;
            }
        }
        Ok(number)
    }

    fn header(&self, collection: CollectionUuid, number: u32, count: u32) -> SyncSliceHeader {
        SyncSliceHeader {
            replica_set: self.set.clone(),
            incarnation: self.incarnation,
            collection,
            part: 0,
            plan: "generated".to_owned(),
            number,
            count,
            resume: bson::doc! {},
            last: false,
            attempt: None,
        }
    }

    /// Sends a slice of entries in one second, and returns the last position. Each sets `balance` of a customer, given by
    /// collection and `_id`, to that second.
    pub async fn update(&mut self, headwater: &Headwater, second: u32, customers: &[(u64, i64)]) -> Result<Ts> {
        let first = Ts(self.tip.tip.ts.max(Ts::new(second, 0)).0 + 1);
        let entries = (first.0..)
            .zip(customers)
            .map(|(at, customer)| entry(Ts(at), *customer).into_bytes());
        let header = OplogSliceHeader {
            replica_set: self.set.clone(),
            incarnation: self.incarnation,
            previous: self.tip.tip,
            previous_slice: self.tip.tip_slice.clone(),
            first: Optime::new(first, 1),
            last: Optime::new(Ts(first.0 + customers.len() as u64 - 1), 1),
            count: customers.len() as u32,
        };
        let frame = frame::seal(FrameKind::OplogSlice, &header, &Vec::from_iter(entries).concat())?;
        self.tip = serde_json::from_slice(&send(headwater, "oplog", &frame).await?)?;
        Ok(self.tip.tip.ts)
    }
}

fn generated(mut ids: std::ops::Range<u64>, random: &mut SmallRng) -> Result<Vec<u8>> {
    let mut documents = Vec::new();
    ids.try_for_each(|id| corpus::customer(id, random).to_writer(&mut documents))?;
    Ok(documents)
}

fn leaves_of(documents: Vec<u8>) -> Result<Finished> {
    let (mut window, mut writer) = (Window::default(), LeafWriter::default());
    window.push(documents.into())?;
    writer.add(&window.take_all());
    Ok(writer.finish())
}

fn entry(at: Ts, (collection, id): (u64, i64)) -> RawDocumentBuf {
    rawdoc! {
        "op": "u",
        "ns": format!("{}.c{collection}", corpus::DATABASE),
        "ui": bson::Binary::from_uuid(bson::Uuid::from_bytes(uuid(collection).0)),
        "o": { "$v": 2, "diff": { "u": { "balance": i64::from(at.seconds()) } } },
        "o2": { "_id": id },
        "ts": bson::Timestamp::from(at),
        "t": 1_i64,
        "v": 2_i64,
        "wall": bson::DateTime::from_millis(1000 * i64::from(at.seconds())),
    }
}

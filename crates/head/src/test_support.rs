//! Helpers for the tests of this crate.

use std::future::Future;
use std::sync::Arc;

use bson::{Binary, Document, doc, spec::BinarySubtype};
use bytes::Bytes;
use headwater_model::{CollectionUuid, Incarnation, Optime, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_protocol::agent::CollectionMeta;
use headwater_store::blocks::Blocks;

use crate::{Begin, Builder, Head, Image, SlicePayload};

/// Runs a future on a runtime of one thread.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(future)
}

/// BSON bytes of a document.
pub(crate) fn raw(document: &Document) -> Bytes {
    bson::serialize_to_vec(document).unwrap().into()
}

/// The key of `{_id: id}`.
pub(crate) fn key_of(id: impl Into<bson::Bson>) -> DocumentKey {
    DocumentKey::of_document(&raw(&doc! { "_id": id.into() })).unwrap()
}

/// A UUID that is easy to recognize in a failure.
pub(crate) fn uuid(n: u8) -> CollectionUuid {
    CollectionUuid([n; 16])
}

pub(crate) fn bson_uuid(uuid: CollectionUuid) -> Binary {
    Binary {
        subtype: BinarySubtype::Uuid,
        bytes: uuid.0.to_vec(),
    }
}

/// An optime; all tests use term 1.
pub(crate) fn at(n: u64) -> Optime {
    Optime::new(Ts(n), 1)
}

/// An entry at position `n`, with additional fields.
pub(crate) fn entry(n: u64, op: &str, collection: Option<CollectionUuid>, o: Document, more: Document) -> Bytes {
    let ts = bson::Timestamp {
        time: (n >> 32) as u32,
        increment: n as u32,
    };
    let ns = if op == "c" { "db.$cmd" } else { "db.c" };
    let mut entry = doc! { "op": op, "ns": ns, "o": o, "ts": ts, "t": 1i64, "v": 2i64 };
    if let Some(collection) = collection {
        entry.insert("ui", bson_uuid(collection));
    }
    entry.extend(more);
    raw(&entry)
}

/// A head without collections, whose oplog begins after position 1.
pub(crate) fn new_head(blocks: Arc<dyn Blocks>, version: &str) -> Head {
    let begin = Begin {
        tail_after: at(1),
        begin_applying: at(1),
    };
    Head::new(blocks, version, begin).unwrap()
}

/// Applies an entry for collection 1 at the next position.
pub(crate) fn apply(head: &mut Head, op: &str, o: Document, more: Document) {
    let next = head.applied().ts.0 + 1;
    head.apply(entry(next, op, Some(uuid(1)), o, more)).unwrap();
}

pub(crate) async fn image_of(head: &mut Head) -> Image {
    head.image(&"shop/rs0".parse().unwrap(), Incarnation(1)).await.unwrap()
}

/// A head after the initial sync of collection 7, whose documents have the ids from `from` to 29 999.
pub(crate) async fn synced(blocks: Arc<dyn Blocks>, from: i32) -> Head {
    let meta = CollectionMeta {
        db: "shop".into(),
        name: "orders".into(),
        uuid: uuid(7),
        options: bson::RawDocumentBuf::new(),
        indexes: Vec::new(),
    };
    let documents = (from..30_000).flat_map(|n| raw(&doc! { "_id": n, "text": "x".repeat(200) }).to_vec());
    let slices = [SlicePayload {
        number: 0,
        payload: documents.collect::<Vec<u8>>().into(),
    }];
    let builder = Builder::new(blocks.clone());
    let run = builder.run(&meta, &slices).await.unwrap();
    let mut head = new_head(blocks, "6.0.5");
    head.add_collection(&meta, builder.merge(vec![run]).await.unwrap());
    head
}

//! A reader that gives fewer documents than the backup has counted fails a restore to every kind of target.

use std::sync::Arc;

use bson::doc;
use futures::channel::mpsc;
use futures::{StreamExt, TryStreamExt};
use headwater_model::Namespace;
use headwater_point_in_time::source::{InMemoryCollections, PointInTimeCollection};
use headwater_protocol::admin::{Position, Topology};
use headwater_protocol::error::RequestError;
use headwater_restore::dbpath::Sender;
use headwater_restore::dump;
use headwater_restore::load::{Cursor, Settings, Stage, Target, load};

use crate::mongod::Mongod;
use crate::{Kept, chosen, collection, loaded, numbered, settings};

const MISCOUNTED: &str = "99 documents of shop.orders were sent, but the backup has 100";
const UNCOUNTED: &str = "whether all documents of shop.orders were sent, since the backup has no exact count of them";

/// A backup that has counted 100 documents, of which it gives 99.
fn skipping_one(is_estimate: bool) -> InMemoryCollections {
    let described = PointInTimeCollection {
        documents: 100,
        is_estimate,
        ..collection("shop.orders")
    };
    InMemoryCollections::default().with_described(described, numbered(99))
}

/// What the stream of a data directory leaves unchecked.
async fn streamed(source: InMemoryCollections) -> Result<Option<String>, RequestError> {
    let version = doc! { "_id": "featureCompatibilityVersion", "version": "8.0" };
    let version = bson::serialize_to_vec(&version).unwrap().into();
    let source = source.with(collection("admin.system.version"), vec![version]);
    let chosen = chosen(&source, &[], false).await;

    let (frames, _received) = mpsc::channel(100);
    let mut sender = Sender::new(frames, Position { t: 1, i: 1 }, 1);
    sender.single(&source, &chosen, &Topology::Standalone).await?;
    Ok(sender.unchecked())
}

#[tokio::test]
async fn a_skipped_document_fails_a_dump_and_a_data_directory() {
    let source = skipping_one(false);
    let chosen = Arc::new(chosen(&source, &[], false).await);
    let chunks = dump::archive(Arc::new(source.clone()), chosen, "8.0.0", Arc::default());
    let error = chunks.boxed().try_collect::<Vec<_>>().await.unwrap_err();
    assert!(error.to_string().contains(MISCOUNTED), "{error}");

    let error = streamed(source).await.unwrap_err();
    assert!(error.message.contains(MISCOUNTED), "{}", error.message);
    assert_eq!(streamed(skipping_one(true)).await.unwrap().unwrap(), UNCOUNTED);
}

#[tokio::test]
async fn a_skipped_document_fails_a_load_also_across_attempts() {
    let mongod = Mongod::start().await;
    let target = Target::new(&mongod.uri, 8).await.unwrap();
    let source = skipping_one(false);
    let chosen = chosen(&source, &[], false).await;
    for reads_back in [false, true] {
        let settings = Settings {
            reads_back,
            ..settings()
        };
        let error = loaded(&mongod, &source, &chosen, &settings).await.unwrap_err();
        assert!(error.to_string().contains(MISCOUNTED), "{error}");
        mongod.run("shop", doc! { "dropDatabase": 1 }).await;
    }

    let kept = Kept::default();
    let estimated = skipping_one(true);
    load(&estimated, &chosen, &target, &settings(), Cursor::default(), &kept)
        .await
        .unwrap();
    let cursor = kept.cursors.into_inner().unwrap().pop().unwrap();
    assert_eq!(cursor.findings().unchecked, [UNCOUNTED]);
    mongod.run("shop", doc! { "dropDatabase": 1 }).await;

    // The earlier attempt has passed the first document without sending it.
    let whole = InMemoryCollections::default().with(collection("shop.orders"), numbered(100));
    let after_first = Stage::Documents {
        after: Some(hex::encode(0_u64.to_be_bytes())),
        documents: 0,
        bytes: 0,
        sum: None,
        uuid: None,
    };
    let mut cursor = Cursor::default();
    cursor.set(&Namespace::new("shop", "orders"), after_first);
    let resumed = load(&whole, &chosen, &target, &settings(), cursor, &Kept::default()).await;
    let error = resumed.unwrap_err();
    assert!(error.to_string().contains(MISCOUNTED), "{error}");
}

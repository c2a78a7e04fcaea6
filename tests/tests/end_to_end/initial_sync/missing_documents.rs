//! Documents that the scan of an initial sync misses although the oplog changes them. The agent must fetch them from the
//! source, and a restore must equal the source. The same for collections that are renamed during the scan.

mod cursors;
mod field_order;
mod proxy;

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{Bson, Document, doc};
use headwater_tests::verification::{comes_back, compare, restored, until_complete, until_stored};
use headwater_tests::{Headwater, LogWatch, ReplicaSet, ReplicaSetSpec, TestEnvironment, replay};
use mongodb::{Client, Collection};
use proxy::{Gates, Proxy};

use crate::setup::held_fsync::HeldFsync;

const ASKING: &str = "asking the source for documents the scan missed";

/// Begins an initial sync that misses documents, and returns a watch once the scan is running. The end of the scan is held
/// back. The agent may fix the position of that end before any later write, so one of the `holes` changes before the scan.
async fn begin(
    headwater: &mut Headwater,
    source: &ReplicaSet,
    holes: &Collection<Document>,
) -> Result<(Proxy, LogWatch)> {
    let gates = Gates {
        holds_scan: true,
        ..Gates::default()
    };
    let (proxy, watch) = begin_with(headwater, source, gates).await?;

    holes.update_one(doc! { "_id": 0 }, doc! { "$set": { "n": 1 } }).await?;
    source.mark("a majority has the change").await?;
    proxy.open(|gates| gates.holds_scan = false);
    Ok((proxy, watch))
}

async fn begin_with(headwater: &mut Headwater, source: &ReplicaSet, gates: Gates) -> Result<(Proxy, LogWatch)> {
    headwater.start_daemon().await?;
    let mut watch = LogWatch::from_now(&headwater.log("daemon"))?;
    let proxy = Proxy::start(&headwater.service()).await?;
    proxy.open(|which| *which = gates);
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent_at(proxy.address()).await?;
    watch.until_logged("initial sync: transferring").await?;
    Ok((proxy, watch))
}

fn odd_ids() -> Vec<Bson> {
    let decimal: bson::Decimal128 = "12.50".parse().unwrap_or(bson::Decimal128::from_bytes([0; 16]));
    vec![
        Bson::String("text".into()),
        Bson::String(String::new()),
        Bson::Int64(1 << 40),
        Bson::Double(2.5),
        Bson::Double(f64::NAN),
        Bson::Decimal128(decimal),
        Bson::Boolean(true),
        Bson::Null,
        Bson::MinKey,
        Bson::MaxKey,
        Bson::DateTime(bson::DateTime::from_millis(-5)),
        Bson::Timestamp(bson::Timestamp { time: 5, increment: 6 }),
        Bson::ObjectId(bson::oid::ObjectId::from_bytes([7; 12])),
        Bson::Document(doc! { "b": 1, "a": { "c": [1, 2.0] } }),
        Bson::Binary(bson::Binary {
            subtype: bson::spec::BinarySubtype::UserDefined(0x80),
            bytes: vec![0, 255],
        }),
    ]
}

/// Inserts a hundred documents with numbers as ids and one with each unusual id, which the scan will miss, among as many
/// others.
async fn plant(collection: &Collection<Document>) -> Result<()> {
    let numbers = (0..100).map(Bson::Int32);
    for (n, id) in numbers.chain(odd_ids()).enumerate() {
        let kept = doc! { "_id": format!("kept {n}"), "n": 0 };
        let hole = doc! { "_id": id, "hole": true, "n": 0, "list": [1, 2, 3], "sub": { "a": 1 } };
        collection.insert_many([kept, hole]).await?;
    }
    Ok(())
}

/// Changes documents in every way while the scan misses them.
async fn fates(client: &Client, collection: &Collection<Document>) -> Result<()> {
    let id = |n: i32| doc! { "_id": n };
    for n in 0..100 {
        match n {
            0..30 => collection
                .update_one(id(n), doc! { "$set": { "sub.b": n } })
                .await
                .map(drop)?,
            30..40 => collection
                .update_one(id(n), doc! { "$push": { "list": n } })
                .await
                .map(drop)?,
            40..50 => {
                collection.update_one(id(n), doc! { "$inc": { "n": 1 } }).await?;
                collection.delete_one(id(n)).await?;
            }
            50..60 => collection
                .replace_one(id(n), doc! { "hole": true, "n": n })
                .await
                .map(drop)?,
            60..70 => {
                collection.update_one(id(n), doc! { "$unset": { "sub": 1 } }).await?;
                collection.delete_one(id(n)).await?;
                collection.insert_one(doc! { "_id": n, "hole": "again" }).await?;
            }
            _ => {
                let mut session = client.start_session().await?;
                session.start_transaction().await?;
                for n in [n, 170 - n] {
                    let change = doc! { "$set": { "in transaction": n } };
                    collection.update_one(id(n), change).session(&mut session).await?;
                }
                session.commit_transaction().await?;
            }
        }
    }
    for odd in odd_ids() {
        collection
            .update_one(doc! { "_id": odd }, doc! { "$set": { "n": 2 } })
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_that_the_scan_missed_are_fetched_whatever_became_of_them() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let database = source.client().database("holes");
    let collated = doc! { "create": "collated", "collation": { "locale": "en", "strength": 2 } };
    database.run_command(collated).await?;
    let collections = ["plain", "collated"].map(|name| database.collection::<Document>(name));
    for collection in &collections {
        plant(collection).await?;
    }
    let mut headwater = env.headwater()?;
    let (proxy, mut watch) = begin(&mut headwater, &source, &collections[0]).await?;
    for collection in &collections {
        fates(source.client(), collection).await?;
    }
    proxy.open(|gates| gates.scan_may_end = true);
    watch.until_logged(ASKING).await?;
    // The documents are read after these changes, so they contain changes that the head must still pass.
    for n in 0..30 {
        for collection in &collections {
            let change = doc! { "$push": { "list": n }, "$inc": { "n": 1 } };
            collection.update_one(doc! { "_id": n }, change).await?;
        }
    }
    proxy.open(|gates| gates.documents_may_arrive = true);
    until_complete(&headwater).await?;
    let middle = source.mark("middle").await?;
    for collection in &collections {
        collection.update_many(doc! {}, doc! { "$inc": { "n": 1 } }).await?;
    }
    comes_back(&env, &headwater, &source).await?;
    until_stored(&headwater, middle).await?;
    let target = restored(&env, &headwater, &middle.to_string()).await?;
    let model = replay::to(&env, &source, middle).await?;
    compare(model.client(), target.client(), "the end of the initial sync").await
}

/// The documents need more than one frame. A daemon that is killed while it has them in memory must request them again.
#[tokio::test(flavor = "multi_thread")]
async fn many_large_missing_documents_are_fetched_and_fetched_again_after_kills() -> Result<()> {
    const HOLES: i32 = 24;
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let large: Collection<Document> = source.client().database("holes").collection("large");
    for n in 0..HOLES {
        // Slices are sorted, and a daemon refuses an empty one. So a document that stays comes before each that is removed.
        large.insert_one(doc! { "_id": f64::from(n) - 0.5 }).await?;
        let text = format!("{n} is large ").repeat(300_000);
        large.insert_one(doc! { "_id": n, "hole": true, "text": text }).await?;
    }
    let images = HeldFsync::new(&env)?;
    let mut headwater = images.apply_to(env.headwater()?, "/images/")?;
    let (proxy, mut watch) = begin(&mut headwater, &source, &large).await?;
    large
        .update_many(doc! { "hole": true }, doc! { "$set": { "seen": true } })
        .await?;
    proxy.open(|gates| gates.scan_may_end = true);
    watch.until_logged(ASKING).await?;
    headwater.daemon()?.kill()?;
    ensure!(watch.is_between(ASKING, "initial sync: validating")?, "killed too late");
    let mut watch = LogWatch::from_now(&headwater.log("daemon"))?;
    headwater.start_daemon().await?;
    // The documents that the agent has fetched are held back by the proxy, and are lost with the agent.
    headwater.agent()?.kill()?;
    headwater.start_agent_at(proxy.address()).await?;
    watch.until_logged(ASKING).await?;
    // The validation ends by storing an image.
    images.hold()?;
    proxy.open(|gates| gates.documents_may_arrive = true);
    watch.until_logged("initial sync: validating").await?;
    headwater.daemon()?.kill()?;
    images.release()?;
    ensure!(
        watch.is_between("initial sync: validating", "initial sync: complete")?,
        "killed too late"
    );
    let mut watch = LogWatch::from_now(&headwater.log("daemon"))?;
    headwater.start_daemon().await?;
    until_complete(&headwater).await?;
    ensure!(
        watch.seen()?.contains(ASKING),
        "validated without asking again for what was missing"
    );
    tokio::time::timeout(Duration::from_secs(120), comes_back(&env, &headwater, &source)).await??;
    Ok(())
}

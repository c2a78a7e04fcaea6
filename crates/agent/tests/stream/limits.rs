//! Scans that must not disturb their source, and sources that refuse what they usually do. Servers are made to refuse by
//! their own test command `configureFailPoint`.

use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_agent::access::{Access, Demand};
use headwater_agent::source::Source;
use headwater_agent::source::driver::Driver;
use headwater_host::Host;
use headwater_protocol::agent::StreamProblem;
use mongodb::Client;
use tokio::time::Instant;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

const BYTES: usize = 32 << 10;

async fn fill(client: &Client, options: Document, documents: usize) {
    let db = client.database("shop");
    let mut create = doc! { "create": "large" };
    create.extend(options);
    db.run_command(create).await.unwrap();
    let ids: Vec<i32> = (0..documents as i32).collect();
    for ids in ids.chunks(200) {
        let documents = ids.iter().map(|id| doc! { "_id": id, "text": "y".repeat(BYTES) });
        db.collection::<Document>("large").insert_many(documents).await.unwrap();
    }
}

/// Sets how often the server refuses commands. Returns how often it has done so.
async fn refuse(client: &Client, mode: impl Into<Bson>, data: Document) -> i64 {
    let command = doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data };
    let reply = client.database("admin").run_command(command).await.unwrap();
    match reply.get("count") {
        Some(Bson::Int32(count)) => i64::from(*count),
        Some(Bson::Int64(count)) => *count,
        other => panic!("{other:?}"),
    }
}

async fn start() -> (Host, ReplicaSet, Client, Receiver) {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start(1, &[]).await;
    let client = set.client().clone();
    let receiver = Receiver::start(&host).await;
    (host, set, client, receiver)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_scans_together_keep_the_rate_that_is_set() {
    let (host, set, client, receiver) = start().await;
    fill(&client, doc! {}, 1280).await;
    protect(&receiver, &set.uri());
    // 40 MiB at 8 MiB/s take 5 s, of which the first second is free.
    let agent = Agent::start_with(&host, &receiver, |settings| settings.read_rate = Some(8 << 20));
    until("the initial sync has begun", || async {
        receiver.kept().begun.is_some()
    })
    .await;
    let begun = Instant::now();
    check::caught_up(&receiver, &client).await;
    let took = begun.elapsed();
    assert!(took >= Duration::from_millis(3500), "{took:?}");
    check::every_document_is_there(&receiver, &client).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_continues_after_the_pause_that_an_overloaded_server_asks_for() {
    let (host, set, client, receiver) = start().await;
    // More than one batch, in natural order.
    let in_one_part = doc! { "collation": { "locale": "en", "strength": 2 } };
    fill(&client, in_one_part, 700).await;
    let overloaded = doc! {
        "failCommands": ["getMore"], "namespace": "shop.large",
        "errorCode": 462, "errorLabels": ["SystemOverloadedError", "RetryableError"],
    };
    refuse(&client, doc! { "times": 1 }, overloaded).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start(&host, &receiver);
    check::caught_up(&receiver, &client).await;
    assert!(refuse(&client, "off", doc! {}).await > 0, "the server refused nothing");
    check::every_document_is_there(&receiver, &client).await;
    {
        let kept = receiver.kept();
        let uuid = kept.collection("large").uuid;
        assert_eq!(kept.parts[&(uuid, 0)].documents.len(), 700, "it did not start again");
        assert_eq!(kept.faults.len(), 0, "{:?}", kept.faults);
    }
    agent.stop().await;
}

#[tokio::test]
async fn a_source_that_shows_only_its_own_databases_is_refused_before_anything_is_read() {
    let (_host, set, client, _receiver) = start().await;
    let source = Source::connect(&Driver, &set.uri(), Duration::from_secs(20))
        .await
        .unwrap();
    let (node, _) = source.reader().await.unwrap();
    fill(&client, doc! {}, 1).await;
    assert_eq!(Access::of(&node, Demand::default()).await.unwrap().lack, None);
    // As a shard of MongoDB 8.0 answers to a user without the role `directShardOperations`.
    let refusal = doc! { "failCommands": ["listCollections"], "namespace": "shop", "errorCode": 13 };
    refuse(&client, "alwaysOn", refusal).await;
    let fault = Access::of(&node, Demand::default()).await.unwrap().lack;
    assert!(
        matches!(&fault, Some(StreamProblem::Refused { detail, .. }) if detail.contains("the collections of database shop")),
        "{fault:?}"
    );
}

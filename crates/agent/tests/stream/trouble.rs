//! Failures of the source: elections, crashes, a truncated oplog.

use std::time::Duration;

use bson::{Document, doc};
use headwater_host::Host;
use headwater_model::Incarnation;
use headwater_testkit::{MongodSpec, ReplicaSetSpec};
use mongodb::Client;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::{Receiver, contains};

async fn write_on(client: Client, rounds: i32) {
    let collection = client.database("shop").collection::<Document>("c");
    for round in 0..rounds {
        let _ = collection
            .insert_one(doc! { "_id": round, "text": "x".repeat(1000) })
            .await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_continues_through_elections_and_a_crashed_member() {
    let host = Host::real().unwrap();
    let mut set = ReplicaSet::start(3, &[]).await;
    let client = set.client().clone();
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start(&host, &receiver);
    let writer = host.spawn(write_on(client.clone(), 1500));
    until("the tail runs", || async { receiver.kept().slice_ends.len() > 3 }).await;
    for _ in 0..2 {
        let step_down = doc! { "replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 5, "force": true };
        let _ = client.database("admin").run_command(step_down).await;
        tokio::time::sleep(Duration::from_secs(4)).await;
    }
    set.crash(1).await;
    writer.await.unwrap();
    check::caught_up(&receiver, &client).await;
    check::the_chain_is_the_oplog(&receiver, &client).await;
    check::every_document_is_there(&receiver, &client).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_oplog_is_reported_and_a_new_incarnation_starts_over() {
    let host = Host::real().unwrap();
    let set = ReplicaSet::start_with(
        ReplicaSetSpec {
            mongod: MongodSpec::default().arguments(&["--syncdelay", "1"]),
            ..ReplicaSetSpec::single()
        }
        .oplog_mib(1),
    )
    .await;
    let client = set.client().clone();
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start(&host, &receiver);
    check::caught_up(&receiver, &client).await;
    agent.stop().await;
    let tip = receiver.kept().tip.clone().unwrap().after;
    let oplog = client.database("local").collection::<Document>("oplog.rs");
    let collection = client.database("shop").collection::<Document>("c");
    until("the oplog is truncated beyond the tip", || async {
        let documents = (0..20).map(|_| doc! { "text": "x".repeat(100 << 10) });
        collection.insert_many(documents).await.unwrap();
        let oldest = oplog
            .find_one(doc! {})
            .sort(doc! { "$natural": 1 })
            .await
            .unwrap()
            .unwrap();
        headwater_model::Ts::from(oldest.get_timestamp("ts").unwrap()) > tip.ts
    })
    .await;
    let agent = Agent::start(&host, &receiver);
    until("the fault is reported", || async {
        receiver.kept().faults.iter().any(|fault| fault.contains("OplogLost"))
    })
    .await;
    {
        let mut kept = receiver.kept();
        kept.incarnation = Incarnation(1);
        (kept.begun, kept.ended, kept.tip) = (None, None, None);
        kept.parts.clear();
        kept.entries.clear();
    }
    check::caught_up(&receiver, &client).await;
    check::every_document_is_there(&receiver, &client).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_read_arrives_although_source_and_service_fail_together() {
    let host = Host::real().unwrap();
    let mut set = ReplicaSet::start(1, &[]).await;
    let receiver = Receiver::start(&host).await;
    protect(&receiver, &set.uri());
    let agent = Agent::start_with(&host, &receiver, |settings| {
        settings.source_timeout = Duration::from_secs(3)
    });
    check::caught_up(&receiver, set.client()).await;
    let id = "the last order";
    receiver.kept().refuses_oplog_with = Some(id);
    let collection = set.client().database("shop").collection::<Document>("c");
    collection.insert_one(doc! { "_id": id }).await.unwrap();
    until("the agent has read it", || async { receiver.kept().slices_refused > 4 }).await;
    set.kill(0);
    until("the agent has lost its source", || async {
        !receiver.kept().faults.is_empty()
    })
    .await;
    // Its remaining attempts to read fail meanwhile.
    tokio::time::sleep(Duration::from_secs(10)).await;
    receiver.kept().refuses_oplog_with = None;
    let is_it = |entry: &Vec<u8>| contains(entry, id);
    until("it arrives", || async { receiver.kept().entries.iter().any(is_it) }).await;
    agent.stop().await;
}

//! The no-ops of an idle source, which an agent with many streams holds back.

use std::time::Duration;

use bson::doc;
use headwater_host::Host;
use headwater_model::Ts;
use headwater_protocol::agent::LookOrder;
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareRead, ComparedMember};
use mongodb::Client;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

fn is_stored(receiver: &Receiver, at: Ts) -> bool {
    receiver.kept().tip.as_ref().is_some_and(|tip| tip.after.ts >= at)
}

/// Writes no-ops until the stream is idle, and one has waited for ten times the usual age of a slice. Returns that one.
async fn held_noop(client: &Client, receiver: &Receiver) -> Ts {
    let mut at = Ts::ZERO;
    until("a no-op is held", async || {
        let note = doc! { "appendOplogNote": 1, "data": {}, "writeConcern": { "w": "majority" } };
        let reply = client.database("admin").run_command(note).await.unwrap();
        at = reply.get_timestamp("operationTime").unwrap().into();
        tokio::time::sleep(Duration::from_secs(2)).await;
        !is_stored(receiver, at)
    })
    .await;
    at
}

/// Orders a listing of the definitions, and waits for its report.
async fn list_definitions(receiver: &Receiver, number: u64, member: ComparedMember) {
    receiver.kept().compare = Some(CompareOrder {
        number,
        at: Ts::ZERO,
        member,
        read: CompareRead::Definitions,
    });
    until("the definitions are listed", async || {
        let report = receiver.kept().last_poll.clone().and_then(|poll| poll.compared);
        report.is_some_and(|report| report.number == number && matches!(report.outcome, CompareOutcome::Read { .. }))
    })
    .await;
    receiver.kept().compare = None;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_noops_delay_neither_a_write_nor_a_user() {
    let (host, set) = (Host::real().unwrap(), ReplicaSet::start(1, &[]).await);
    let (client, receiver) = (set.client(), Receiver::start(&host).await);
    let orders = client.database("shop").collection("orders");
    orders.insert_one(doc! { "_id": 1 }).await.unwrap();
    protect(&receiver, &set.uri());
    // No wait ends by itself within the test.
    let agent = Agent::start_with(&host, &receiver, |settings| {
        (settings.streams_per_held_noop, settings.noops_every) = (1, Duration::from_hours(1));
    });
    until("the scan has ended", async || receiver.kept().ended.is_some()).await;
    let stop = receiver.kept().ended.as_ref().unwrap().stop.ts;
    until("the end of the scan is stored", async || is_stored(&receiver, stop)).await;

    let held = held_noop(client, &receiver).await;
    orders.insert_one(doc! { "_id": 2 }).await.unwrap();
    until("the write is stored", async || is_stored(&receiver, Ts(held.0 + 1))).await;

    let held = held_noop(client, &receiver).await;
    receiver.kept().look = Some(LookOrder {
        number: 1,
        at_least: Ts::ZERO,
    });
    until("the no-op is stored", async || is_stored(&receiver, held)).await;

    let held = held_noop(client, &receiver).await;
    list_definitions(&receiver, 1, ComparedMember::Secondary).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!is_stored(&receiver, held), "a routine comparison ended the wait");
    // The service asks the primary only about a difference.
    list_definitions(&receiver, 2, ComparedMember::Primary).await;
    until("the no-op is stored", async || is_stored(&receiver, held)).await;
    check::every_document_is_there(&receiver, client).await;
    agent.stop().await;
}

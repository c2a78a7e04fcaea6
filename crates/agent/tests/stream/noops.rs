//! The no-ops of an idle source, which an agent with many streams holds back.

use std::cell::Cell;
use std::time::Duration;

use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_host::Host;
use headwater_model::Ts;
use headwater_protocol::agent::ProbeOrder;
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareRead, ComparedMember};
use mongodb::Client;

use crate::agent::{Agent, protect};
use crate::check;
use crate::mongod::{ReplicaSet, until};
use crate::receiver::Receiver;

fn is_stored(receiver: &Receiver, at: Ts) -> bool {
    receiver.kept().tip.as_ref().is_some_and(|tip| tip.after.ts >= at)
}

/// Whether a slice ends with `first`, or between it and `last`.
fn are_apart(receiver: &Receiver, first: Ts, last: Ts) -> bool {
    receiver.kept().slice_ends.iter().any(|end| (first..last).contains(end))
}

/// Runs a command that writes one entry, and returns its position once a majority has it.
async fn write(client: &Client, database: &str, mut command: Document) -> Ts {
    command.insert("writeConcern", doc! { "w": "majority" });
    let reply = client.database(database).run_command(command).await.unwrap();
    reply.get_timestamp("operationTime").unwrap().into()
}

async fn write_noop(client: &Client) -> Ts {
    write(client, "admin", doc! { "appendOplogNote": 1, "data": {} }).await
}

/// Waits until the agent has read every entry, and has had the time and the occasion to close a slice that is not held.
///
/// Of the next three batches of its cursor, the first may have begun already, and the second has the newest entry. The server
/// ends the third after a second without entries, which is five times the usual age of a slice.
async fn until_read(client: &Client) {
    let batches = async || {
        let tail = doc! { "ns": "local.oplog.rs", "cursor.tailable": true };
        let pipeline = [doc! { "$currentOp": { "idleCursors": true } }, doc! { "$match": tail }];
        let mut found = client.database("admin").aggregate(pipeline).await.unwrap();
        let operation = found.try_next().await.unwrap()?;
        operation
            .get_document("cursor")
            .unwrap()
            .get_i64("nBatchesReturned")
            .ok()
    };
    let first = Cell::new(None);
    until("the tail has read three batches", async || {
        let now = batches().await;
        first.set(first.get().or(now));
        now.zip(first.get()).is_some_and(|(now, first)| now >= first + 3)
    })
    .await;
}

/// Waits until the stream is idle, which a no-op shows by waiting for the next write. Returns a later no-op that is held.
async fn held_noop(client: &Client, receiver: &Receiver) -> Ts {
    until("a no-op waits for a write", async || {
        let noop = write_noop(client).await;
        until_read(client).await;
        let insert = write(client, "shop", doc! { "insert": "orders", "documents": [{}] }).await;
        until("the write is stored", async || is_stored(receiver, insert)).await;
        !are_apart(receiver, noop, insert)
    })
    .await;
    let held = write_noop(client).await;
    until_read(client).await;
    held
}

/// Starts an agent whose no-ops wait for longer than any test, and waits for the end of its initial sync.
async fn holding_agent(host: &Host, set: &ReplicaSet, receiver: &Receiver) -> Agent {
    write(set.client(), "shop", doc! { "insert": "orders", "documents": [{}] }).await;
    protect(receiver, &set.uri());
    let agent = Agent::start_with(host, receiver, |settings| {
        (settings.streams_per_held_noop, settings.noops_every) = (1, Duration::from_hours(1));
    });
    until("the scan has ended", async || receiver.kept().ended.is_some()).await;
    let stop = receiver.kept().ended.as_ref().unwrap().stop.ts;
    until("the end of the scan is stored", async || is_stored(receiver, stop)).await;
    agent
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
    let agent = holding_agent(&host, &set, &receiver).await;

    let held = held_noop(client, &receiver).await;
    receiver.kept().look = Some(ProbeOrder {
        number: 1,
        at_least: Ts::ZERO,
    });
    until("the no-op is stored", async || is_stored(&receiver, held)).await;

    let held = held_noop(client, &receiver).await;
    list_definitions(&receiver, 1, ComparedMember::Secondary).await;
    until_read(client).await;
    let later = write_noop(client).await;
    until_read(client).await;
    // The service asks the primary only about a difference.
    list_definitions(&receiver, 2, ComparedMember::Primary).await;
    until("the no-ops are stored", async || is_stored(&receiver, later)).await;
    assert!(
        !are_apart(&receiver, held, later),
        "a routine comparison ended the wait"
    );
    check::every_document_is_there(&receiver, client).await;
    agent.stop().await;
}

/// A held no-op is in an open slice that no timer closes, however late the source is killed.
#[tokio::test(flavor = "multi_thread")]
async fn entries_that_were_read_are_stored_although_the_source_never_returns() {
    let (host, mut set) = (Host::real().unwrap(), ReplicaSet::start(1, &[]).await);
    let receiver = Receiver::start(&host).await;
    let agent = holding_agent(&host, &set, &receiver).await;
    let held = held_noop(set.client(), &receiver).await;
    assert!(!is_stored(&receiver, held));
    set.member_mut(0).kill().unwrap();
    until("the no-op is stored", async || is_stored(&receiver, held)).await;
    agent.stop().await;
}

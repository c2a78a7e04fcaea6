//! A source that is never without a prepared transaction, like a shard whose distributed transactions overlap.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use bson::{Document, Timestamp, doc};
use headwater_tests::divergence::{caught_up, finds_nothing};
use headwater_tests::verification::compare;
use headwater_tests::{ReplicaSetSpec, TestEnvironment, until};
use mongodb::{Client, ClientSession};

const COLLECTIONS: [&str; 2] = ["orders", "entering"];
const DOCUMENTS: i32 = 1000;
/// The time between two transactions.
const PAUSE: Duration = Duration::from_millis(300);

/// A transaction whose coordinator is this test.
struct Prepared {
    session: ClientSession,
    at: Timestamp,
}

impl Prepared {
    async fn update(client: &Client, id: i32) -> Result<Prepared> {
        let mut session = client.start_session().await?;
        session.start_transaction().await?;
        for name in COLLECTIONS {
            let collection = client.database("shop").collection::<Document>(name);
            let update = collection.update_one(doc! { "_id": id }, doc! { "$inc": { "hits": 1 } });
            update.session(&mut session).await?;
        }

        let prepare = doc! { "prepareTransaction": 1, "writeConcern": { "w": "majority" } };
        let reply = client
            .database("admin")
            .run_command(prepare)
            .session(&mut session)
            .await?;
        let at = reply.get_timestamp("prepareTimestamp")?;
        Ok(Prepared { session, at })
    }

    /// Commits at the earliest time, so that the source shows the changes at every position before the commit's entry.
    async fn commit(mut self, client: &Client) -> Result<()> {
        let commit = doc! { "commitTransaction": 1, "commitTimestamp": self.at };
        client
            .database("admin")
            .run_command(commit)
            .session(&mut self.session)
            .await?;
        Ok(())
    }
}

/// Prepares each transaction before it commits the one before.
async fn overlap(client: &Client, mut open: Prepared, is_over: &Cell<bool>) -> Result<()> {
    for id in (0..DOCUMENTS).cycle().skip(1).take_while(|_| !is_over.get()) {
        let next = Prepared::update(client, id).await?;
        std::mem::replace(&mut open, next).commit(client).await?;
        tokio::time::sleep(PAUSE).await;
    }
    open.commit(client).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes half a minute; in the gate, simulated comparisons meet prepared transactions"]
async fn overlapping_transactions_hold_up_neither_a_comparison_nor_a_copy() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let client = source.client();
    for name in COLLECTIONS {
        let documents = (0..DOCUMENTS).map(|id| doc! { "_id": id, "hits": 0 });
        client.database("shop").collection(name).insert_many(documents).await?;
    }

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let uri = source.uri();
    headwater
        .json(&[
            "deployment",
            "add",
            "default",
            "--uri",
            &uri,
            "--ns-exclude",
            "shop.entering",
        ])
        .await?;
    caught_up(&headwater, &source).await?;

    let first = Prepared::update(client, 0).await?;
    let is_over = Cell::new(false);
    let checks = async {
        headwater.json(&["deployment", "update", "default", "--ns-all"]).await?;
        until("the copy", || async {
            let ended = headwater.run(["query", "default", "shop.entering", "--count"]).await?;
            Ok((ended.code == 0).then_some(()))
        })
        .await?;

        finds_nothing(&headwater, "default").await?;
        is_over.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(overlap(client, first, &is_over), checks)?;

    let end = caught_up(&headwater, &source).await?.to_string();
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    headwater
        .json(&["restore", "default", "--at", &end, "--to-uri", &target.uri(), "--yes"])
        .await?;
    compare(client, target.client(), "the end").await
}

//! A sharded cluster answers as one.

use headwater_testkit::until_with_backoff;
use headwater_tests::opened::Opened;
use headwater_tests::{Cluster, Router, Transaction};
use serde_json::json;

use super::*;

const ACCOUNTS: &str = "bank.accounts";

/// The present cluster time, once it can be read, and the accounts as a router shows them then.
async fn mark(headwater: &Headwater, router: &mut Router) -> Result<(String, Value)> {
    let at = router.level().await?;
    let mut accounts = router.read_at(ACCOUNTS, at).await?;
    accounts.sort_by_key(|account| account.get_i64("_id").ok());
    let at = format!("{},{}", at.time, at.increment);
    let query = format!("query {ACCOUNTS} --at {at}");
    until_with_backoff("the instant in every backup", || async {
        Ok(ask(headwater, &query).await.ok())
    })
    .await?;
    Ok((at, relaxed(&accounts)))
}

#[tokio::test(flavor = "multi_thread")]
async fn orphans_and_migrations_do_not_show() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let mut router = cluster.router().await?;
    router.create_database("bank", "sh0").await?;
    router.shard_collection(ACCOUNTS, "k").await?;
    router.split(ACCOUNTS, 0).await?;
    router.split(ACCOUNTS, -4).await?;
    router.move_chunk(ACCOUNTS, 0, "sh1").await?;
    // The order of `_id` alternates between the shards.
    for id in 0..10_i64 {
        let k = if id % 2 == 0 { id } else { -id };
        router
            .insert(ACCOUNTS, doc! { "_id": id, "k": k, "balance": 100 })
            .await?;
    }
    let orphan = doc! { "_id": 2_i64, "k": 2_i64, "balance": 999 };
    router.insert_on("sh0", ACCOUNTS, &[orphan]).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&cluster.uri(), "bank").await?;
    let headwater = &headwater;
    until_with_backoff("a snapshot of the cluster", || async {
        Ok(ask(headwater, "snapshot take bank --wait").await.ok())
    })
    .await?;

    let first = mark(headwater, &mut router).await?;
    let mut transfer = Transaction::default();
    for (k, amount) in [(2_i64, 5), (-7, -5)] {
        let update =
            doc! { "update": "accounts", "updates": [{ "q": { "k": k }, "u": { "$inc": { "balance": amount } } }] };
        transfer.run(&mut router, ACCOUNTS, &update).await?;
    }
    transfer.commit(&mut router).await?;
    router.move_chunk(ACCOUNTS, -7, "sh1").await?;
    let delete = doc! { "delete": "accounts", "deletes": [{ "q": { "k": -7_i64 }, "limit": 1 }] };
    router.run("bank", delete).await?;
    let second = mark(headwater, &mut router).await?;

    let changes = ask(headwater, &format!("changes --since {}", first.0)).await?;
    assert_eq!(
        pick(&changes["bursts"], &["operation", "count"]),
        json!([["update", 2], ["delete", 1]])
    );
    let before_transfer = (instant(&changes["bursts"][0]["before"])?, first.1.clone());
    for (at, accounts) in [&first, &before_transfer, &second] {
        assert_eq!(
            ask(headwater, &format!("query {ACCOUNTS} --at {at}")).await?["documents"],
            *accounts
        );
        let opened = Opened::start(headwater, &format!("--at {at}")).await?;
        let mut wire = opened.wire().await?;
        let found = wire.find("bank", "accounts", doc! {}).await?;
        assert_eq!(relaxed(&found), *accounts);
        let counted = wire.command("bank", &doc! { "count": "accounts" }).await?;
        assert_eq!(counted.get_i32("n")? as usize, found.len());
    }
    let member = format!("query bank/sh0 {ACCOUNTS} --filter {{balance:999}} --count");
    assert_eq!(text(headwater, &member).await?, "1\n");
    let diff = ask(headwater, &format!("diff --from {} --to {}", first.0, second.0)).await?;
    assert_eq!(
        pick(&diff["collections"], &["added", "removed", "changed"]),
        json!([[0, 1, 1]])
    );
    for (id, wanted) in [
        (2, json!([[null], ["update"]])),
        (7, json!([[null], ["update"], ["delete"]])),
    ] {
        let found = ask(headwater, &format!("history {ACCOUNTS} --id {id}")).await?;
        assert_eq!(pick(&found["versions"], &["operation"]), wanted, "{found}");
        assert_eq!(found["versions"][0]["document"]["balance"], 100);
    }
    let rewind = format!(
        "rewind bank --ns {ACCOUNTS} --to {} --to-uri {}",
        first.0,
        cluster.config().uri()
    );
    refused(headwater, &rewind, 5, "pass a mongos").await
}

//! Data disappears at the source: an alert names the last instant before, a hold keeps it, and it can be restored.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, MongodSpec, ReplicaSetSpec, TestEnvironment, until};
use serde_json::Value;

async fn losses(headwater: &Headwater) -> Result<Vec<Value>> {
    let alerts = headwater.json(&["alerts", "list"]).await?;
    let all = alerts.as_array().cloned().unwrap_or_default();
    Ok(all
        .into_iter()
        .filter(|alert| alert["kind"] == "loss" && alert["ended"].is_null())
        .collect())
}

async fn holds(headwater: &Headwater) -> Result<Vec<Value>> {
    let listed = headwater.json(&["hold", "list", "default"]).await?;
    Ok(listed[0]["holds"].as_array().cloned().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_source_is_noticed_and_what_it_held_comes_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let orders = source.client().database("shop").collection::<Document>("orders");
    orders.insert_many((0..500).map(|n| doc! { "_id": n })).await?;
    let events = source.client().database("logs").collection::<Document>("events");
    events.insert_many((0..900).map(|n| doc! { "_id": n })).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;

    // An announced purge is no loss.
    let expected = headwater.json(&["hold", "expect", "default", "logs.*"]).await?;
    ensure!(expected["expected_purges"][0] == "logs.*", "{expected}");
    events.drop().await?;
    until_stored(&headwater, source.mark("purged").await?).await?;
    ensure!(losses(&headwater).await?.is_empty(), "a purge was announced");

    let before = source.newest().await?;
    source.client().database("shop").drop().await?;
    let ransom = source.client().database("readme").collection::<Document>("ransom");
    ransom.insert_one(doc! { "pay": true }).await?;
    let alert = until("an alert about the loss", || async {
        Ok(losses(&headwater).await?.pop())
    })
    .await?;
    let text = alert["text"].as_str().unwrap_or_default();
    let position = format!("{},{}", before.seconds(), before.ordinal());
    ensure!(
        text.contains("of 500 documents") && text.contains("from shop.orders") && text.contains(&position),
        "{text} instead of {position}"
    );
    let first_command = text.split('`').nth(1).context("a command")?;
    let found = headwater.run(first_command.split(' ').skip(1)).await?;
    ensure!(
        found.stdout.contains("headwater undo default"),
        "{first_command}: {found:?}"
    );
    let held = holds(&headwater).await?;
    ensure!(held.len() == 1 && held[0]["cause"] == "loss", "{held:?}");

    let target = env.mongod(MongodSpec::default()).await?;
    let restore = [
        "restore",
        "default",
        "--at",
        &position,
        "--yes",
        "--to-uri",
        &target.uri(),
    ];
    let ended = headwater.run(restore).await?;
    ensure!(ended.code == 0, "{ended:?}");
    let back = target.client().database("shop").collection::<Document>("orders");
    ensure!(back.count_documents(doc! {}).await? == 500, "the orders came back");

    let number = held[0]["number"].as_u64().context("a number")?.to_string();
    headwater
        .json(&["hold", "release", "default", &number, "--yes"])
        .await?;
    until("the end of the alert", || async {
        Ok(losses(&headwater).await?.is_empty().then_some(()))
    })
    .await?;
    // After a restart, the daemon reads the oplog again, and must not place the released hold a second time.
    ensure!(holds(&headwater).await?.is_empty(), "it was released");
    let kept = headwater
        .json(&["hold", "add", "default", "--at", &position, "--reason", "audit"])
        .await?;
    ensure!(kept["holds"][0]["reason"] == "audit", "{kept}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_was_changed_without_its_oplog_is_noticed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let known = source.client().database("shop").collection::<Document>("known");
    known.insert_one(doc! { "_id": 1 }).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;

    // The member runs as a standalone for a while, as for maintenance.
    let member = source.member_mut(0);
    member.stop().await?;
    let set = member.spec_mut().replica_set.take();
    member.start_again().await?;
    let lonely = member.client().database("shop").collection::<Document>("lonely");
    lonely.insert_one(doc! { "_id": 1 }).await?;
    member.stop().await?;
    member.spec_mut().replica_set = set;
    member.start_again().await?;
    source.reconnect().await?;
    source.primary().await?;
    ensure!(losses(&headwater).await?.is_empty(), "nothing shows it yet");

    let lonely = source.client().database("shop").collection::<Document>("lonely");
    lonely.insert_one(doc! { "_id": 2 }).await?;
    let alert = until("an alert", || async { Ok(losses(&headwater).await?.pop()) }).await?;
    let text = alert["text"].as_str().unwrap_or_default();
    ensure!(
        text.contains("shop.lonely") && text.contains("verify source default --full"),
        "{text}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_was_set_back_is_noticed_and_what_it_lost_stays() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("does not continue where the backup ended");
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    source.mark("before").await?;
    let member = source.member_mut(0);
    member.stop().await?;
    let (data, copy) = (member.data(), env.new_folder("copy")?.join("data"));
    let copied = |from: &std::path::Path, to: &std::path::Path| -> Result<()> {
        let ended = std::process::Command::new("cp").arg("-r").args([from, to]).status()?;
        ensure!(ended.success(), "cp failed");
        Ok(())
    };
    copied(&data, &copy)?;
    member.start_again().await?;
    source.primary().await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let lost = source.mark("lost").await?;
    until_stored(&headwater, lost).await?;

    let member = source.member_mut(0);
    member.stop().await?;
    std::fs::remove_dir_all(&data)?;
    copied(&copy, &data)?;
    member.start_again().await?;
    source.primary().await?;
    source.mark("after").await?;
    until("an alert", || async { Ok(losses(&headwater).await?.pop()) }).await?;
    let held = holds(&headwater).await?;
    ensure!(held.len() == 1 && held[0]["cause"] == "new_incarnation", "{held:?}");
    until_complete(&headwater).await?;
    let position = format!("{},{}", lost.seconds(), lost.ordinal());
    let plan = headwater
        .run(["restore", "default", "--at", &position, "--to-dir", "d", "--dry-run"])
        .await?;
    ensure!(plan.code == 0, "{plan:?}");
    Ok(())
}

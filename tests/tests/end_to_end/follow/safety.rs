//! A follower harms nothing: no source, no collection of others, no promoted target, and no standby after a loss.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_tests::verification::instant_of;
use mongodb::Client;
use serde_json::Value;
use tokio::time::sleep;

use super::setup::{
    MARKS, Pair, command, contents_of, delete, follow, order, raise_orders, shop_of, until_alert, until_reached,
};
use crate::setup::case::{Case, count, fill, login, names, run, says, server};
use crate::setup::fail_point::FailPoint;

/// The last point in time before the loss that a restore shows.
fn before_the_loss(restore: &Value) -> Result<Ts> {
    let before = serde_json::json!({ "at": restore["follower"]["loss"]["before"] });
    instant_of(&before).with_context(|| format!("no loss in {restore}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_outlives_a_wiped_source_and_is_promoted_without_a_daemon() -> Result<()> {
    let mut pair = Pair::new().await?;
    let into_the_source = order(
        &pair.case.headwater,
        &pair.case.source.uri(),
        "--ns-rename shop.*=copy.*",
    )
    .await?;
    says(&into_the_source, 5, &["source"])?;
    ensure!(names(pair.case.source.client(), MARKS).await?.is_empty());

    pair.follow("").await?;
    pair.write([raise_orders(1)]).await?;
    let wanted = pair.source_contents().await?;
    pair.write([doc! { "drop": "orders" }]).await?;
    let before = before_the_loss(&pair.until_state("paused").await?)?;
    says(&pair.promote("--at latest").await?, 5, &[&format!("--at {before}")])?;
    ensure!(count(pair.target.client(), "shop", "orders").await? == 200);

    let store = pair.store().await?;
    pair.case.headwater.daemon()?.kill()?;
    says(&pair.promote(&format!("--at {before} --store {store}")).await?, 0, &[])?;
    pair.require_promoted(&wanted).await?;

    // The daemon returns, and may pass the loss. It knows nothing of the promotion.
    pair.case.headwater.start_daemon().await?;
    let release = || async {
        Ok(pair
            .case
            .headwater
            .json(&["hold", "release", "default", "1", "--yes"])
            .await
            .ok())
    };
    headwater_tests::until("the release of the hold", release).await?;
    pair.until_state("stopped").await?;
    pair.require_promoted(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_follower_raises_an_alert_until_a_user_accepts_the_loss() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    pair.write([doc! { "drop": "orders" }, doc! { "create": "refunds" }])
        .await?;
    pair.until_state("paused").await?;
    until_alert(&pair.case.headwater, true).await?;
    ensure!(names(pair.target.client(), "shop").await? == ["orders"]);

    says(&pair.command("restores resume 1").await?, 0, &[])?;
    pair.require_caught_up().await?;
    until_alert(&pair.case.headwater, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_owner_that_wakes_up_within_a_step_writes_nothing() -> Result<()> {
    let mut pair = Pair::new().await?;
    let store = pair.store().await?;
    let target = pair.target.client().clone();

    // The owner freezes before its transaction, and then within it.
    for command in ["find", "update"] {
        pair.follow("").await?;
        pair.catch_up().await?;
        let slow = doc! { "failCommands": [command], "namespace": "shop.orders", "blockConnection": true, "blockTimeMS": 3000 };
        let fail_point = FailPoint::set(&target, slow).await?;
        pair.write([raise_orders(1)]).await?;
        fail_point.until_hit().await?;
        pair.case.headwater.daemon()?.freeze()?;
        fail_point.clear().await?;

        says(
            &pair
                .promote(&format!("--at latest --source-lost --store {store}"))
                .await?,
            0,
            &[],
        )?;
        run(&target, "shop", raise_orders(1000)).await?;
        let wanted = contents_of(&target).await?;

        pair.case.headwater.daemon()?.resume()?;
        pair.until_state("stopped").await?;
        pair.require_promoted(&wanted).await?;
        target.database("shop").drop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_takes_no_transaction_stops_with_the_mark_too() -> Result<()> {
    let mut pair = Pair::new().await?;
    let target = pair.target.client().clone();
    pair.write([
        doc! { "create": "ring", "capped": true, "size": 8192 },
        doc! { "create": "readings", "timeseries": { "timeField": "at" } },
        doc! { "create": "empty" },
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "n": 1 }, "name": "n" }] },
    ])
    .await?;

    for change in [
        doc! { "insert": "ring", "documents": [{ "_id": 1 }] },
        doc! { "insert": "readings", "documents": [{ "at": bson::DateTime::now() }] },
        doc! { "dropIndexes": "orders", "index": "n" },
        doc! { "drop": "empty" },
    ] {
        // The step opens, and is held up at its write. The mark goes before the follower tries again.
        pair.follow("").await?;
        pair.catch_up().await?;
        let wanted = shop_of(&target).await?;
        let broken = doc! { "failCommands": ["insert", "dropIndexes", "drop"], "closeConnection": true };
        let fail_point = FailPoint::set(&target, broken).await?;
        pair.write([change]).await?;
        fail_point.until_hit().await?;
        target.database(MARKS).drop().await?;

        // A command that had checked the mark by then has failed after this.
        sleep(Duration::from_secs(3)).await;
        fail_point.clear().await?;
        pair.until_state("stopped").await?;
        pair.require_promoted(&wanted).await?;
        target.database("shop").drop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn collections_of_others_are_neither_written_nor_dropped() -> Result<()> {
    let mut pair = Pair::new().await?;
    let target = pair.target.client().clone();
    says(
        &order(&pair.case.headwater, &pair.target.uri(), "--drop").await?,
        2,
        &["--drop"],
    )?;
    fill(&target, "notes", 0..3).await?;
    pair.write([doc! { "create": "drafts" }]).await?;
    pair.follow("").await?;

    // Someone replaces a collection of the follower by their own, and then the source drops it.
    run(&target, "shop", doc! { "drop": "drafts" }).await?;
    fill(&target, "drafts", 0..3).await?;
    let wanted = shop_of(&target).await?;
    pair.write([
        doc! { "drop": "drafts" },
        doc! { "insert": "notes", "documents": [{ "_id": 7 }] },
    ])
    .await?;

    let names_one = |follower: &Value| {
        let reason = follower["held_up_by"].as_str().unwrap_or_default();
        reason.contains("shop.notes") || reason.contains("shop.drafts")
    };
    until_alert(&pair.case.headwater, true).await?;
    pair.until("the name that is taken", names_one).await?;
    pair.require_shop(&wanted).await?;

    for name in ["notes", "drafts"] {
        run(&target, "shop", doc! { "drop": name }).await?;
    }
    // It may have tried again by itself.
    pair.command("restores resume 1").await?;
    pair.require_caught_up().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_has_become_a_source_is_rejected_after_the_reconnection() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    let wanted = shop_of(pair.target.client()).await?;

    says(
        &pair
            .command(&format!("deployment add other --uri {}", pair.target.uri()))
            .await?,
        0,
        &[],
    )?;
    let is_protected = |shown: &Value| (shown["replica_sets"][0]["phase"] == "complete").then_some(());
    pair.case
        .headwater
        .until("its backup", &["deployment", "show", "other"], is_protected)
        .await?;

    pair.target.member_mut(0).kill()?;
    pair.write([raise_orders(1)]).await?;
    pair.target.member_mut(0).start_again().await?;
    let stopped = pair.until_state("stopped").await?;
    ensure!(stopped["error"].to_string().contains("source of other"), "{stopped}");
    pair.require_shop(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn applications_write_and_log_in_only_after_the_promotion() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..5).await?;
    case.protect().await?;
    let unguarded = case.target().await?;
    says(
        &order(&case.headwater, &unguarded.uri(), "--block-writes").await?,
        5,
        &["access control"],
    )?;
    drop(unguarded);

    let user = |name: &str| doc! { "createUser": name, "pwd": "x", "roles": ["readWrite"] };
    let (target, root) = case.guarded_set().await?;
    run(&root, "shop", user("early")).await?;
    let uri = login(target.member(0), "admin", "root");
    let id = follow(&case.headwater, &uri, "--block-writes --with-users").await?;

    case.run("shop", user("late")).await?;
    case.run("shop", raise_orders(1)).await?;
    case.run(
        "shop",
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "n": 1 }, "name": "n" }] },
    )
    .await?;
    until_reached(&case.headwater, id, case.source.mark("now").await?).await?;

    let write_as = async |name: &str| {
        let client = Client::with_uri_str(login(target.member(0), "shop", name)).await?;
        run(&client, "shop", raise_orders(1)).await
    };
    let blocked = write_as("early").await;
    ensure!(format!("{blocked:?}").contains("writes blocked"), "{blocked:?}");
    ensure!(write_as("late").await.is_err());

    says(
        &command(&case.headwater, "promote default --at latest --yes").await?,
        0,
        &[],
    )?;
    contents_of(case.source.client())
        .await?
        .require_equal(&contents_of(&root).await?)?;
    write_as("early").await?;
    write_as("late").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits over a minute for the alert"]
async fn a_target_that_hangs_raises_an_alert() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.case.headwater.daemon()?.stop().await?;
    pair.case.headwater = pair.case.headwater.with_env("HEADWATER_ALERTS_OPLOG_LAG", "60s");
    pair.case.headwater.start_daemon().await?;
    pair.case.stored().await?;
    pair.follow("").await?;

    let server = pair.target.member(0).process().context("the target is down")?;
    server.freeze()?;
    pair.case.run("shop", raise_orders(1)).await?;
    until_alert(&pair.case.headwater, true).await?;

    let key = pair.case.headwater.node_folder().join("admin.key");
    let (_, metrics) = pair.case.headwater.request("GET /metrics", Some(&key), None).await?;
    let metrics = String::from_utf8(metrics)?;
    let lag = metrics
        .lines()
        .find(|line| line.starts_with("headwater_follower_lag_seconds"));
    let seconds = lag.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    ensure!(seconds > Some(60.0), "{lag:?}");

    server.resume()?;
    pair.require_caught_up().await?;
    until_alert(&pair.case.headwater, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_has_passed_a_gradual_loss_stops_and_goes_back() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    let wanted = pair.source_contents().await?;

    pair.write([delete("orders", doc! { "_id": { "$lt": 40 } })]).await?;
    pair.require_caught_up().await?;
    pair.write([delete("orders", doc! {})]).await?;
    let before = before_the_loss(&pair.until_state("paused").await?)?;
    ensure!(count(pair.target.client(), "shop", "orders").await? >= 100);

    says(&pair.promote("--at latest").await?, 5, &[&format!("--at {before}")])?;
    says(&pair.promote(&format!("--at {before}")).await?, 0, &[])?;
    pair.require_promoted(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_server_that_replaces_the_source_is_not_followed() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.case.env.expect_error("does not continue where the backup ended");
    pair.follow("").await?;
    let wanted = pair.source_contents().await?;

    pair.case.source.lose_volume().await?;
    let is_copied = |set: &Value| set["incarnation"] == 2 && set["phase"] == "complete";
    pair.case
        .until_status("the copy of the empty server", is_copied)
        .await?;

    let before = before_the_loss(&pair.until_state("paused").await?)?;
    pair.require_shop(&wanted).await?;
    says(&pair.promote(&format!("--at {before}")).await?, 0, &[])?;
    pair.require_promoted(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_followed_is_rejected_before_any_write() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write([
        doc! { "insert": "fs.files", "documents": [{ "_id": 1, "length": 0, "chunkSize": 1024 }] },
        doc! { "createIndexes": "fs.chunks", "indexes": [{ "key": { "files_id": 1, "n": 1 }, "name": "files_id_1_n_1" }] },
    ])
    .await?;
    let older = pair.case.env.replica_set(server("6.0")).await?;

    for (target, options, code, word) in [
        (
            &pair.target,
            "--ns-include shop.orders --filter {n:{$ne:DaysAgo(3)}}",
            2,
            "DaysAgo",
        ),
        (&pair.target, "--ns-include shop.fs.* --filter {length:0}", 2, "GridFS"),
        (&pair.target, "--delay 1000h", 2, "window"),
        (&older, "", 5, "6.0"),
    ] {
        says(
            &order(&pair.case.headwater, &target.uri(), options).await?,
            code,
            &[word],
        )?;
        ensure!(contents_of(target.client()).await?.collections.is_empty());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_freezes_while_it_checks_the_mark_checks_it_again() -> Result<()> {
    let mut pair = Pair::new().await?;
    let target = pair.target.client().clone();
    pair.write([doc! { "createIndexes": "orders", "indexes": [{ "key": { "n": 1 }, "name": "n" }] }])
        .await?;
    pair.follow("").await?;
    let wanted = pair.source_contents().await?;
    let promotion = format!("--at {} --store {}", pair.catch_up().await?, pair.store().await?);

    // After a failed attempt to drop the index, the next commit is that of the check before another.
    let broken = FailPoint::set(
        &target,
        doc! { "failCommands": ["dropIndexes"], "closeConnection": true },
    )
    .await?;
    pair.write([doc! { "dropIndexes": "orders", "index": "n" }]).await?;
    broken.until_hit().await?;
    let slow = doc! { "failCommands": ["commitTransaction"], "blockConnection": true, "blockTimeMS": 2000 };
    let slow = FailPoint::set(&target, slow).await?;
    slow.until_hit().await?;
    pair.case.headwater.daemon()?.freeze()?;
    slow.clear().await?;

    // The check succeeds, and its reply waits for the owner.
    sleep(Duration::from_secs(3)).await;
    says(&pair.promote(&promotion).await?, 0, &[])?;
    pair.case.headwater.daemon()?.resume()?;
    pair.until_state("stopped").await?;
    pair.require_promoted(&wanted).await
}

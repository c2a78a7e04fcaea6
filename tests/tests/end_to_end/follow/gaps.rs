//! What the backup lacks is never taken for a deletion, and never ends a standby.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_tests::damage::{PACK_IS_DAMAGED, PACK_IS_REPAIRED, flip, objects};
use headwater_tests::replica_set::copy_data;
use headwater_tests::verification::instant_of;
use headwater_tests::{Cluster, TestEnvironment, until};
use serde_json::Value;

use super::setup::{Pair, command, delete, follow, protect, raise_orders, shop_of, until_alert, until_shown, uuid_of};
use crate::setup::case::{Case, count, fill, says, server};
use crate::setup::shop;

#[tokio::test(flavor = "multi_thread")]
async fn a_target_whose_point_in_time_is_gone_reloads_only_what_differs() -> Result<()> {
    let mut pair = Pair::new().await?;
    fill(pair.case.source.client(), "products", 0..50).await?;
    pair.follow("").await?;
    let products = uuid_of(pair.target.client(), "products").await?;
    let old = pair.catch_up().await?;

    says(&pair.command("restores cancel 1").await?, 0, &[])?;
    let snapshots = pair.case.headwater.json(&["snapshot", "list"]).await?;
    let first = snapshots[0]["id"].as_str().context("no snapshot")?;
    pair.write([raise_orders(1)]).await?;
    pair.resync().await?;
    until("the target's point in time to go", || async {
        // The deletion is rejected until the resync has a snapshot.
        pair.command(&format!("snapshot delete default {first} --yes")).await?;
        let plan = pair
            .command(&format!("restore default --at {old} --to-archive - --dry-run"))
            .await?;
        Ok((plan.code == 8).then_some(()))
    })
    .await?;

    pair.follow("").await?;
    pair.require_caught_up().await?;
    ensure!(uuid_of(pair.target.client(), "products").await? == products);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_store_that_ends_before_the_target_promotes_it() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    let at = pair.catch_up().await?;
    let wanted = pair.source_contents().await?;

    pair.store().await?;
    let copy = pair.case.env.new_folder("copy")?;
    pair.case.headwater.daemon()?.kill()?;
    copy_data(&pair.case.headwater.node_folder().join("store"), &copy)?;
    pair.case.headwater.start_daemon().await?;

    pair.write([raise_orders(1), doc! { "create": "later" }]).await?;
    pair.require_caught_up().await?;
    pair.case.headwater.daemon()?.kill()?;

    says(
        &pair
            .promote(&format!("--at {at} --store file:{}", copy.display()))
            .await?,
        0,
        &[],
    )?;
    pair.require_promoted(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_leaves_the_filter_stays_also_through_a_resync() -> Result<()> {
    let mut pair = Pair::new().await?;
    fill(pair.case.source.client(), "logs", 0..50).await?;
    pair.follow("").await?;

    says(
        &pair
            .command("deployment update default --ns-exclude shop.logs --yes")
            .await?,
        0,
        &[],
    )?;
    pair.write([raise_orders(1)]).await?;
    pair.require_caught_up().await?;

    pair.resync().await?;
    pair.write([raise_orders(1)]).await?;
    pair.require_caught_up().await?;
    says(&pair.command("restores show 1").await?, 0, &["shop.logs"])?;

    says(&pair.promote("--at latest").await?, 12, &["shop.logs"])?;
    pair.require_promoted(&pair.source_contents().await?).await
}

/// A follower whose backup of `shop.archive` has a flipped bit, and whose daemon has no block in memory.
pub(super) async fn damaged_after_the_load(options: &str) -> Result<Pair> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    env.expect_error(PACK_IS_REPAIRED);
    let source = shop::source(&env).await?;
    // A comparison with the source would fetch the range again.
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let mut pair = Pair::of(Case { source, headwater, env }).await?;

    pair.follow(options).await?;
    pair.case.headwater.daemon()?.kill()?;
    let packs = objects(&pair.case.headwater, "/blocks/")?;
    flip(packs.first().context("no packs")?, |length| length / 2)?;
    pair.case.headwater.start_daemon().await?;
    Ok(pair)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_range_stops_the_follower_and_deletes_nothing() -> Result<()> {
    // With a filter, the follower reads every changed document from the store.
    let pair = damaged_after_the_load("--filter {_id:{$gte:0}}").await?;
    says(&pair.command("verify data default --full").await?, 10, &[])?;
    shop::change(&pair.case.headwater, &pair.case.source).await?;

    until_alert(&pair.case.headwater, true).await?;
    ensure!(count(pair.target.client(), "shop", "archive").await? == 3000);

    // The target has the only whole copy, and must be usable.
    says(&pair.promote("--at latest").await?, 12, &["shop.archive"])?;
    ensure!(count(pair.target.client(), "shop", "archive").await? == 3000);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn one_id_on_two_shards_stops_the_follower_and_a_drop_pauses_it() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let mut router = cluster.router().await?;
    router.create_database("shop", "sh0").await?;
    router.shard_collection("shop.orders", "k").await?;
    router.split("shop.orders", 0).await?;
    router.move_chunk("shop.orders", 0, "sh1").await?;
    router.insert("shop.orders", doc! { "_id": 1, "k": -1 }).await?;

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    protect(&headwater, &cluster.uri()).await?;
    let target = env.replica_set(server(cluster.config().release())).await?;
    let id = follow(&headwater, &target.uri(), "").await?;
    let wanted = shop_of(target.client()).await?;

    router.insert("shop.orders", doc! { "_id": 1, "k": 1 }).await?;
    until_alert(&headwater, true).await?;
    let names_it = |follower: &Value| follower["held_up_by"].to_string().contains("shop.orders");
    until_shown(&headwater, id, "the collection", names_it).await?;
    wanted.require_equal(&shop_of(target.client()).await?)?;

    router.run("shop", delete("orders", doc! { "k": 1 })).await?;
    let orders = Vec::from_iter((2..=300).map(|id| doc! { "_id": id, "k": id - 150 }));
    router
        .run("shop", doc! { "insert": "orders", "documents": orders })
        .await?;
    let filled = Ts::from(router.level().await?);
    until("the follower to go on", || async {
        // It fails again until the backup has the deletion.
        command(&headwater, "restores resume 1").await?;
        let restore = headwater.json(&["restores", "show", "1"]).await?;
        Ok(instant_of(&restore["follower"]).filter(|at| *at >= filled))
    })
    .await?;

    router.run("shop", doc! { "dropDatabase": 1 }).await?;
    let paused = until_shown(&headwater, id, "the pause", |follower| follower["state"] == "paused").await?;
    let at = instant_of(&paused["follower"]).context("no point in time")?;
    headwater.daemon()?.kill()?;

    let store = headwater.node_folder().join("store");
    let promote = format!(
        "promote default --at {at} --yes --to-uri {} --store file:{}",
        target.uri(),
        store.display()
    );
    says(&command(&headwater, &promote).await?, 0, &[])?;
    ensure!(count(target.client(), "shop", "orders").await? == 300);
    Ok(())
}

//! Every loss at the source gets a hold, and no standby repeats it. What loses nothing pauses no standby.

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::{Cluster, Headwater, Router, TestEnvironment, until};
use serde_json::Value;

use super::setup::{Pair, follow, protect, raise_orders, until_reached, until_shown};
use crate::setup::case::{Case, count, fill, names, says, server};

async fn holds(headwater: &Headwater) -> Result<Vec<Value>> {
    let listed = headwater.json(&["hold", "list", "default"]).await?;
    Ok(listed[0]["holds"].as_array().cloned().unwrap_or_default())
}

fn insert(collection: &str, documents: i32) -> Document {
    doc! { "insert": collection, "documents": Vec::from_iter((0..documents).map(|id| doc! { "_id": id })) }
}

/// Waits until the follower has paused before a loss with these words.
async fn until_paused(headwater: &Headwater, id: u64, words: &str) -> Result<Value> {
    let is_paused = |follower: &Value| follower["state"] == "paused" && follower["loss"].to_string().contains(words);
    until_shown(headwater, id, &format!("the pause before {words}"), is_paused).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drop_during_an_outage_that_outlasts_the_span_is_held() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server(&xtask::mongod::default_release())).await?;
    fill(source.client(), "orders", 0..200).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_LOSS_WITHIN", "1m");
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let mut pair = Pair::of(Case { source, headwater, env }).await?;
    pair.follow("").await?;

    pair.case.headwater.agent()?.kill()?;
    pair.case.run("shop", doc! { "dropDatabase": 1 }).await?;
    tokio::time::sleep(Duration::from_secs(62)).await;
    pair.case.source.mark("later").await?;
    pair.case.headwater.start_agent().await?;

    until_paused(&pair.case.headwater, pair.restore, "at the source within 1 min").await?;
    ensure!(count(pair.target.client(), "shop", "orders").await? == 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn accepting_one_drop_does_not_accept_the_next() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write([insert("logs", 600), insert("stock", 20)]).await?;
    pair.follow("").await?;

    pair.write([doc! { "drop": "logs" }]).await?;
    until_paused(&pair.case.headwater, 1, "shop.logs").await?;
    says(&pair.command("restores resume 1").await?, 0, &[])?;
    pair.require_caught_up().await?;

    pair.write([doc! { "drop": "orders" }]).await?;
    until_paused(&pair.case.headwater, 1, "shop.orders").await?;
    ensure!(count(pair.target.client(), "shop", "orders").await? == 200);
    ensure!(holds(&pair.case.headwater).await?.len() == 2);

    says(&pair.command("hold release default 2 --yes").await?, 0, &["Follower 1"])?;
    pair.require_caught_up().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_new_source_is_a_loss() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    let empty = pair.case.target().await?;

    let update = format!("deployment update default --new-source --uri {} --yes", empty.uri());
    let updated = pair.command(&update).await?;
    until_paused(&pair.case.headwater, 1, "200 of 200 documents").await?;
    says(&updated, 0, &["Follower 1", "data of the new source"])?;
    let held = holds(&pair.case.headwater).await?;
    ensure!(held.len() == 1 && held[0]["cause"] == "new_incarnation", "{held:?}");

    says(&pair.promote("--at latest --source-lost").await?, 5, &["after a loss"])?;
    ensure!(count(pair.target.client(), "shop", "orders").await? == 200);

    says(&pair.command("restores resume 1").await?, 0, &[])?;
    until("the accepted loss to reach the target", || async {
        Ok(names(pair.target.client(), "shop").await?.is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_a_small_part_finds_the_loss_of_that_part_itself() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.write([insert("logs", 2000)]).await?;
    pair.follow("").await?;
    let other = pair.case.target().await?;
    let partial = follow(&pair.case.headwater, &other.uri(), "--ns-include shop.orders").await?;

    pair.write([doc! { "drop": "orders" }]).await?;
    until_paused(&pair.case.headwater, partial, "of a follower").await?;
    pair.require_caught_up().await?;
    ensure!(count(other.client(), "shop", "orders").await? == 200);

    says(&pair.command(&format!("restores resume {partial}")).await?, 0, &[])?;
    until_reached(&pair.case.headwater, partial, pair.case.source.mark("now").await?).await?;
    ensure!(names(other.client(), "shop").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_temporary_result_is_no_loss() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;

    let tripled = [
        doc! { "$project": { "_id": 0, "copy": [1, 2, 3] } },
        doc! { "$unwind": "$copy" },
        doc! { "$out": "view" },
    ];
    pair.write([
        doc! { "createIndexes": "view", "indexes": [{ "key": { "copy": 1 }, "name": "copy" }] },
        doc! { "aggregate": "orders", "pipeline": tripled.to_vec(), "cursor": {} },
    ])
    .await?;
    pair.require_caught_up().await?;

    pair.write([doc! { "drop": "view" }, raise_orders(1)]).await?;
    pair.require_caught_up().await?;
    ensure!(holds(&pair.case.headwater).await?.is_empty());
    Ok(())
}

async fn until_level(headwater: &Headwater, router: &mut Router, id: u64) -> Result<()> {
    until_reached(headwater, id, Ts::from(router.level().await?))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_cluster_a_move_is_no_loss_and_drops_on_all_shards_add_up() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let quick = server("8.0").parameter("reshardingMinimumOperationDurationMillis", 0);
    let cluster = Cluster::start_with(&env, 2, quick).await?;
    let mut router = cluster.router().await?;
    router.create_database("shop", "sh0").await?;
    router.run("shop", insert("orders", 200)).await?;

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    protect(&headwater, &cluster.uri()).await?;
    let target = env.replica_set(server(cluster.config().release())).await?;
    let id = follow(&headwater, &target.uri(), "").await?;

    for command in [
        doc! { "movePrimary": "shop", "to": "sh1" },
        doc! { "moveCollection": "shop.orders", "toShard": "sh0" },
        doc! { "moveCollection": "shop.orders", "toShard": "sh1" },
    ] {
        router.admin(command).await?;
        until_level(&headwater, &mut router, id).await?;
    }
    ensure!(count(target.client(), "shop", "orders").await? == 200);
    ensure!(holds(&headwater).await?.is_empty());

    // Neither shard has enough collections for a percentage, and each keeps one.
    router.create_database("crm", "sh0").await?;
    router.run("crm", doc! { "create": "kept" }).await?;
    let dropped = ["crm", "shop"].map(|db| ["a", "b", "c", "d"].map(|name| (db, name)));
    for (db, name) in dropped.as_flattened() {
        router.run(db, doc! { "create": *name }).await?;
    }
    until_level(&headwater, &mut router, id).await?;
    for (db, name) in dropped.as_flattened() {
        router.run(db, doc! { "drop": *name }).await?;
    }
    until_paused(&headwater, id, "on all shards together").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn a_write_reaches_the_standby_although_the_other_members_write_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let silent = server("8.0").parameter("writePeriodicNoops", false);
    let cluster = Cluster::start_with(&env, 2, silent).await?;
    let mut router = cluster.router().await?;
    router.create_database("shop", "sh0").await?;
    router.run("shop", doc! { "create": "orders" }).await?;

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    protect(&headwater, &cluster.uri()).await?;
    let target = env.replica_set(server(cluster.config().release())).await?;
    follow(&headwater, &target.uri(), "").await?;

    // A write of the servers themselves might carry one insert along.
    for id in 1..=3 {
        let insert = doc! { "insert": "orders", "documents": [{ "_id": id }] };
        router.run("shop", insert).await?;
        until("the insert to reach the target", || async {
            Ok((count(target.client(), "shop", "orders").await? == id as u64).then_some(()))
        })
        .await?;
    }
    Ok(())
}

//! All thresholds are lowered at once, so that little data takes every second path, while processes are killed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_model::limits::thresholds::OF_PROCESSES;
use headwater_tests::verification::{compare, instants_come_back, until_complete, until_stored};
use headwater_tests::{Headwater, Mongod, ReplicaSet, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::follow::setup::{command, contents_of, follow};
use crate::setup::case::{run, says, server};

/// Most are small, and some are a hundred times as large.
fn mixed_documents(count: i64, random: &mut SmallRng) -> Vec<Document> {
    let document = |n| {
        let length = 1 << random.random_range(2..12);
        doc! { "_id": random.random::<i64>(), "n": n, "text": "x".repeat(length) }
    };
    (0..count).map(document).collect()
}

async fn fill(source: &ReplicaSet, random: &mut SmallRng) -> Result<()> {
    let client = source.client();
    let mixed = client.database("mixed");
    run(
        client,
        "mixed",
        doc! { "create": "log", "capped": true, "size": 256 << 10 },
    )
    .await?;
    let index = doc! { "key": { "n": -1 }, "name": "n" };
    run(client, "mixed", doc! { "createIndexes": "orders", "indexes": [index] }).await?;

    mixed
        .collection("log")
        .insert_many(mixed_documents(1000, random))
        .await?;
    mixed
        .collection("orders")
        .insert_many(mixed_documents(2000, random))
        .await?;
    for n in 0..32 {
        mixed
            .collection(&format!("small{n}"))
            .insert_many(mixed_documents(3, random))
            .await?;
    }
    let index = doc! { "key": { "tags": 1 }, "name": "tags" };
    run(client, "mixed", doc! { "createIndexes": "tagged", "indexes": [index] }).await?;
    let tagged = (0..3).map(|id| doc! { "_id": id, "tags": Vec::from_iter(0..1000) });
    mixed.collection("tagged").insert_many(tagged).await?;

    for user in ["a", "b", "c"] {
        run(client, "admin", doc! { "createUser": user, "pwd": "x", "roles": [] }).await?;
    }
    Ok(())
}

/// Changes many documents a little, and one very often.
async fn update(source: &ReplicaSet) -> Result<()> {
    let orders = source.client().database("mixed").collection::<Document>("orders");
    orders
        .update_many(doc! { "n": { "$mod": [3, 0] } }, doc! { "$inc": { "changes": 1 } })
        .await?;
    for n in 0..40 {
        orders
            .update_one(doc! { "n": 1 }, doc! { "$set": { "note": format!("{n:100}") } })
            .await?;
    }
    Ok(())
}

/// Only up to 6.0 does `applyOps` log a `$set` as it is. An initial sync then cannot know the order of the fields.
async fn back_up_patched_source(env: &TestEnvironment, headwater: &Headwater) -> Result<()> {
    let source = env.replica_set(server("6.0")).await?;
    crate::setup::case::fill(source.client(), "patched", 0..3).await?;
    let patch_for_ever = async {
        for n in 1.. {
            let patch =
                |id: i32| doc! { "op": "u", "ns": "shop.patched", "o2": { "_id": id }, "o": { "$set": { "n": n } } };
            run(
                source.client(),
                "admin",
                doc! { "applyOps": Vec::from_iter((0..3).map(patch)) },
            )
            .await?;
        }
        anyhow::Ok(())
    };

    let sync = async {
        headwater
            .json(&["deployment", "add", "patched", "--uri", &source.uri()])
            .await?;
        let is_complete = |status: &Value| (status["replica_sets"][0]["phase"] == "complete").then_some(());
        headwater
            .until("its initial sync", &["status", "patched"], is_complete)
            .await
    };
    tokio::select! {
        synced = sync => synced?,
        failed = patch_for_ever => failed?,
    }
    says(&command(headwater, "verify source patched --full").await?, 0, &[])
}

async fn kill_both(headwater: &mut Headwater, random: &mut SmallRng) -> Result<()> {
    tokio::time::sleep(Duration::from_millis(random.random_range(100..900))).await;
    headwater.daemon()?.kill()?;
    headwater.start_daemon().await?;

    tokio::time::sleep(Duration::from_millis(random.random_range(100..900))).await;
    headwater.agent()?.kill()?;
    headwater.start_agent().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_target_equals_the_source_beyond_every_threshold() -> Result<()> {
    let seed = std::env::var("HEADWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let random = &mut SmallRng::seed_from_u64(seed);
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let standby = env.replica_set(server(source.release())).await?;
    fill(&source, random).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(seed).rate(50).without_ddl()).await?;

    let crossed = env.new_folder("crossed")?;
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_TEST_LOW_LIMITS", &crossed.to_string_lossy());
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent().await?;
    kill_both(&mut headwater, random).await?;
    until_complete(&headwater).await?;

    follow(&headwater, &standby.uri(), "").await?;
    update(&source).await?;
    kill_both(&mut headwater, random).await?;
    until_stored(&headwater, source.mark("snapshot").await?).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let before = source.mark("before").await?;
    update(&source).await?;
    workload.stop().await?;
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;

    says(
        &command(&headwater, "history default mixed.orders --id 1").await?,
        0,
        &[],
    )?;

    let target = env.mongod(server(source.release()).mongod).await?;
    let restore = format!("restore default --at {end} --with-users --verify --yes");
    says(
        &command(&headwater, &format!("{restore} --to-uri {}", target.uri())).await?,
        0,
        &[],
    )?;
    compare(source.client(), target.client(), "a server").await?;
    drop(target);

    let directory = env.new_folder("restored")?;
    let programs = xtask::mongod::install(source.release())?;
    let to_directory = format!(
        "--to-dbpath {}/data --mongod {}",
        directory.display(),
        programs.display()
    );
    says(
        &command(&headwater, &format!("{restore} {to_directory}")).await?,
        0,
        &[],
    )?;
    let target = Mongod::start(server(source.release()).mongod, directory).await?;
    compare(source.client(), target.client(), "a data directory").await?;
    drop(target);

    let promotion = format!("promote default --at {end} --to-uri {} --verify --yes", standby.uri());
    says(&command(&headwater, &promotion).await?, 0, &[])?;
    let wanted = contents_of(source.client()).await?;
    wanted.require_equal(&contents_of(standby.client()).await?)?;
    instants_come_back(&env, &headwater, &source, random, 1).await?;

    let rewind = format!(
        "rewind default --ns-include mixed.orders --at {before} --to-uri {} --yes",
        source.uri()
    );
    says(&command(&headwater, &rewind).await?, 0, &[])?;
    let orders = source.client().database("mixed").collection::<Document>("orders");
    ensure!(orders.count_documents(doc! { "changes": 1 }).await? == 667);
    let past = format!("query default mixed.orders --at {end} --count");
    says(&command(&headwater, &past).await?, 0, &["2000"])?;
    back_up_patched_source(&env, &headwater).await?;

    // Some need more slices or flushes than this test is sure to have. The standard seeds must reach their marks.
    let marks = include_str!("../../../simulation/src/trace.rs");
    let is_simulated = |name: &&str| marks.contains(&format!("\"threshold: {name}\""));
    let names = OF_PROCESSES.iter().map(|threshold| threshold.name);
    let missed = BTreeSet::from_iter(names.filter(|name| !is_simulated(name) && !crossed.join(name).exists()));
    ensure!(missed.is_empty(), "never crossed: {missed:?}");
    Ok(())
}

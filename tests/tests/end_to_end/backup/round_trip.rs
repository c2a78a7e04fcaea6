//! The main path with real servers: a restore equals the source, at the end and at any instant before.

use std::time::Duration;

use anyhow::{Context, Result};
use bson::doc;
use headwater_tests::verification::{compare, instants_come_back, until_complete, until_stored};
use headwater_tests::{
    Headwater, LogWatch, MongodSpec, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec, is_long_run,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use xtask::mongod::default_release;

/// Writes of every kind continue during the whole initial sync and afterwards. Restores are compared with the source at its
/// end, and with a model that a real mongod replayed at earlier instants.
async fn a_busy_set_comes_back(release: &str, seed: u64, mishaps: bool, points_in_time: usize) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().release(release)).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(seed).rate(150)).await?;
    workload.reach(600).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent().await?;
    let mut random = SmallRng::seed_from_u64(seed);
    if mishaps {
        for _ in 0..6 {
            mishap(&mut headwater, &mut random).await?;
        }
    }
    until_complete(&headwater).await?;
    let done = workload.report().total();
    workload.reach(done + 900).await?;
    if mishaps {
        for _ in 0..4 {
            mishap(&mut headwater, &mut random).await?;
        }
    }
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let done = workload.report().total();
    workload.reach(done + 600).await?;
    workload.stop().await?;
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;
    let target = env
        .replica_set(ReplicaSetSpec::single().release(release).not_replayable())
        .await?;
    let restore = format!(
        "restore default --at {end} --to-uri {} --with-users --verify --yes",
        target.uri()
    );
    headwater.json(&Vec::from_iter(restore.split(' '))).await?;
    compare(source.client(), target.client(), "the end").await?;

    instants_come_back(&env, &headwater, &source, &mut random, points_in_time).await
}

async fn mishap(headwater: &mut Headwater, random: &mut SmallRng) -> Result<()> {
    tokio::time::sleep(Duration::from_millis(random.random_range(100..900))).await;
    if random.random_bool(0.5) {
        headwater.daemon()?.kill()?;
        headwater.start_daemon().await
    } else {
        headwater.agent()?.kill()?;
        headwater.start_agent().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_written_to_all_the_time_comes_back_at_its_end_and_at_random_instants() -> Result<()> {
    // Each point in time needs two new servers, so the gate restores fewer.
    let points_in_time = if is_long_run() { 10 } else { 4 };
    a_busy_set_comes_back(&default_release(), 11, false, points_in_time).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_busy_set_of_5_0_comes_back() -> Result<()> {
    a_busy_set_comes_back("5.0", 12, false, 10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_busy_set_of_6_0_comes_back() -> Result<()> {
    a_busy_set_comes_back("6.0", 13, false, 10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_busy_set_of_7_0_comes_back() -> Result<()> {
    a_busy_set_comes_back("7.0", 14, false, 10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_busy_set_of_8_3_comes_back() -> Result<()> {
    a_busy_set_comes_back("8.3", 15, false, 10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over two minutes; the gate kills each process alone in chosen phases"]
async fn daemon_and_agent_killed_at_random_moments_lose_nothing() -> Result<()> {
    a_busy_set_comes_back(&default_release(), 42, true, 4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instant_outside_of_the_restorable_range_is_refused_and_the_nearest_is_named() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    source
        .client()
        .database("shop")
        .collection::<bson::Document>("a")
        .insert_one(doc! { "_id": 1 })
        .await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let folder = env.new_folder("dump")?.join("out");
    let folder = folder.to_str().context("a path that is no text")?;
    for instant in ["1,1", "4294967295,1"] {
        let ended = headwater
            .run(["restore", "default", "--at", instant, "--to-dir", folder])
            .await?;
        assert_eq!(ended.code, 8, "{}", ended.stderr);
        assert!(ended.stderr.contains("restorable point"), "{}", ended.stderr);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_replica_set_is_refused_with_a_reason() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let alone = env.mongod(MongodSpec::default()).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&alone.uri(), "default").await?;
    let refused = |status: &Value| {
        let alerts = status.get("alerts")?.as_array()?;
        let text = alerts
            .iter()
            .filter_map(Value::as_str)
            .find(|alert| alert.contains("--replSet"))?;
        Some(text.to_owned())
    };
    let alert = headwater
        .until("an alert about the missing replica set", &["status"], refused)
        .await?;
    eprintln!("{alert}");
    Ok(())
}

/// The actor of the sync is stopped by its own last command, so several syncs give that race its chance.
#[tokio::test(flavor = "multi_thread")]
async fn every_initial_sync_logs_its_end_and_removes_its_slices() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    for name in ["a", "b", "c", "d", "e", "f"] {
        let mut watch = LogWatch::from_now(&headwater.log("daemon"))?;
        headwater
            .json(&["deployment", "add", name, "--uri", &source.uri()])
            .await?;
        watch.until_logged("initial sync: complete").await?;
        let sync = headwater
            .node_folder()
            .join(format!("store/rs/{name}/{}/sync/{:016x}", source.name(), 1));
        let is_removed = |_: &Value| (sync.join("removed").exists() && !sync.join("begin").exists()).then_some(());
        headwater
            .until("the removal of the slices", &["status"], is_removed)
            .await?;
    }
    Ok(())
}

//! What means the present has every confirmed write, or says how old it is.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_tests::verification::{instant_of, position};
use headwater_tests::{Cluster, TestEnvironment};
use serde_json::Value;
use tokio::time::Instant;

use crate::setup::case::{Case, fill, json, may_have_given_up, says};

/// Inserts one document with majority write concern, and returns the position of that write.
async fn write(case: &Case, id: i32) -> Result<Ts> {
    let insert = doc! { "insert": "orders", "documents": [{ "_id": id }], "writeConcern": { "w": "majority" } };
    Ok(case.run("shop", insert).await?.get_timestamp("operationTime")?.into())
}

/// Runs a command at once after each of several writes, and requires that its instant has that write. An answer
/// may instead say that it is behind, but only after the whole wait, and most answers must not.
async fn has_every_write(command: &[&str], instant: impl Fn(&Value) -> &Value) -> Result<()> {
    let case = Case::new().await?;
    case.protect().await?;
    let mut late = 0;
    for id in 0..5 {
        let written = write(&case, id).await?;
        let began = Instant::now();
        let answer = case.headwater.json(command).await?;
        if answer["behind"].is_object() && may_have_given_up(began) {
            late += 1;
            ensure!(late <= 2, "{answer:#}");
            case.stored().await?;
            continue;
        }

        ensure!(instant_of(instant(&answer)) >= Some(written), "{written}: {answer:#}");
        ensure!(answer["behind"].is_null(), "{answer:#}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_the_write_before_its_command() -> Result<()> {
    has_every_write(&["snapshot", "take", "--wait"], |snapshot| snapshot).await
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_has_the_write_before_its_command() -> Result<()> {
    has_every_write(
        &["restore", "--at", "latest", "--to-archive", "-", "--dry-run"],
        |plan| plan,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_has_the_write_before_its_command() -> Result<()> {
    fn newest(view: &Value) -> &Value {
        let holds = view["holds"].as_array().into_iter().flatten();
        holds.max_by_key(|hold| hold["number"].as_u64()).unwrap_or(view)
    }
    has_every_write(&["hold", "add", "default", "--at", "latest"], newest).await
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_of_a_cluster_has_the_write_before_its_command() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let mut router = cluster.router().await?;
    router.insert("shop.orders", doc! { "_id": 0 }).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&cluster.uri(), "default").await?;
    let is_whole = |timeline: &Value| timeline["whole_cluster"].get(0).map(drop);
    let is_added = |all: &Value| all.get(0).map(drop);
    headwater
        .until("the deployment", &["deployment", "list"], is_added)
        .await?;
    headwater
        .until("a restorable instant", &["timeline", "default"], is_whole)
        .await?;
    let mut late = 0;
    for id in 1..4 {
        router.insert("shop.orders", doc! { "_id": id }).await?;
        let began = Instant::now();
        let counted = headwater
            .json(&["query", "default", "shop.orders", "--at", "latest", "--count"])
            .await?;
        if counted["count"] != id + 1 {
            late += 1;
            let says_so = counted.to_string().contains("later writes may be missing");
            ensure!(says_so && may_have_given_up(began) && late == 1, "{counted:#}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_agent_a_snapshot_fails_or_says_how_old_it_is() -> Result<()> {
    let mut case = Case::new().await?;
    fill(case.source.client(), "orders", 0..1).await?;
    case.protect().await?;
    case.headwater.agent()?.kill()?;
    fill(case.source.client(), "orders", 1..100).await?;
    let waited = case.headwater.run(["snapshot", "take", "--wait"]).await?;
    ensure!(waited.code != 0 && waited.stderr.contains("no agent"), "{waited:?}");
    for command in [
        &["snapshot", "take"][..],
        &["hold", "add", "default", "--at", "latest"],
        &[
            "hold",
            "add",
            "default",
            "--at",
            &case.source.mark("later").await?.to_string(),
        ],
        &["query", "default", "shop.orders", "--at", "latest"],
    ] {
        says(&case.headwater.run(command).await?, 0, &[" s old", "no agent"])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_is_restored_when_the_source_is_gone_and_says_how_old_it_is() -> Result<()> {
    let mut case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    case.source.member_mut(0).kill()?;
    let ended = case.restore_at("latest", &["--to-dir", &case.path("dump")?]).await?;
    ensure!(ended.code == 0 && ended.stdout.contains(" s old"), "{ended:?}");
    let ended = case
        .restore_at("latest", &["--to-dir", &case.path("dump")?, "--output", "json"])
        .await?;
    let reason = json(&ended)?["plan"]["behind"]["reason"].to_string();
    ensure!(reason.contains("source"), "{ended:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restorable_range_ends_before_an_entry_that_stops_the_head() -> Result<()> {
    let case = Case::on("6.0").await?;
    case.env.expect_error("cannot be interpreted");
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    let good = case.source.mark("good").await?;
    let update = doc! { "op": "u", "ns": "shop.orders", "o2": { "_id": 1 }, "o": { "$inc": { "n": 1 } } };
    let stop = case.run("admin", doc! { "applyOps": [update] }).await?;
    let stop = Ts::from(stop.get_timestamp("operationTime")?);
    let later = write(&case, 10).await?;
    let pair = |at: Ts| Some((u64::from(at.seconds()), u64::from(at.ordinal())));
    let has_stopped = |set: &Value| position(&set["tip"]) >= pair(later) && !set["problem"].is_null();
    let status = case.until_status("the head to stop", has_stopped).await?;
    let end = position(&status["restorable"]["to"]).context("no range")?;
    ensure!((pair(good)..pair(stop)).contains(&Some(end)), "{status:#}");
    let ended = case.restore_at("latest", &["--to-dir", &case.path("dump")?]).await?;
    says(&ended, 0, &["cannot be interpreted"])?;
    let ended = case
        .restore_at(&later.to_string(), &["--to-dir", &case.path("dump")?])
        .await?;
    says(&ended, 8, &["cannot be interpreted", "nearest"])?;
    let waited = case.headwater.run(["snapshot", "take", "--wait"]).await?;
    ensure!(
        waited.code != 0 && waited.stderr.contains("cannot be interpreted"),
        "{waited:?}"
    );
    Ok(())
}

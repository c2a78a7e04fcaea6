//! The state names the store when that hangs, is emptied, or fails an fsync.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use headwater_model::BackupState;
use headwater_tests::daemon_logs::VERBOSE_LOG;
use headwater_tests::damage::{PACK_IS_DAMAGED, objects};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::shown::everywhere;
use headwater_tests::verification::comes_back;
use headwater_tests::{S3, TestEnvironment, s3, until};

use crate::setup::shop::{self, protect, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_hangs_is_unreachable_until_it_answers_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let mut headwater = env.headwater()?.with_store(&service.uri("p"));
    protect(&mut headwater, &source, &[]).await?;
    service.process().freeze()?;
    let reason = everywhere(&headwater, "default", BackupState::StoreUnreachable).await?;
    ensure!(reason.contains("the store"), "{reason}");
    service.process().resume()?;
    comes_back(&env, &headwater, &source).await?;
    let is_well = |status: &serde_json::Value| (status["deployments"][0]["state"] == "protected").then_some(());
    headwater.until("the state protected", &["status"], is_well).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_emptied_is_damaged_and_so_are_its_snapshots() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("the store no longer records");
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    headwater.daemon()?.freeze()?;
    let store = headwater.node_folder().join("store");
    std::fs::remove_dir_all(&store)?;
    std::fs::create_dir(&store)?;
    headwater.daemon()?.resume()?;
    let is_marked = |snapshots: &serde_json::Value| snapshots[0]["damaged"].as_str().map(drop);
    headwater
        .until("a damaged snapshot", &["snapshot", "list"], is_marked)
        .await?;
    let reason = everywhere(&headwater, "default", BackupState::Damaged).await?;
    ensure!(reason.contains("the store has lost"), "{reason}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_deletes_the_oldest_objects_shows_without_a_scrub() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    protect(&mut headwater, &source, &[]).await?;
    let is_written = || async { Ok(objects(&headwater, "/catalog/")?.pop()) };
    until("a catalog", is_written).await?;
    std::fs::remove_file(objects(&headwater, "/blocks/")?.first().context("no packs")?)?;
    std::fs::remove_file(headwater.node_folder().join("store/cluster"))?;
    everywhere(&headwater, "default", BackupState::Damaged).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_fsync_nothing_is_acknowledged_and_the_daemon_ends() -> Result<()> {
    fsync_fails("/oplog/", true).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test for another kind of fsync"]
async fn a_failed_fsync_of_a_file_counts_like_one_of_a_directory() -> Result<()> {
    fsync_fails("/store/.tmp/", false).await
}

/// Lets one fsync fail whose path has this part. `leaves_object` says whether an object has its name by then.
async fn fsync_fails(part: &str, leaves_object: bool) -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("fsync");
    let (library, trigger) = (env.path().join("failing_fsync.so"), env.path().join("fail"));
    let code = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/stores/failing_fsync.c");
    xtask::preload::compile(code.as_ref(), &[], &library)?;
    let source = shop::source(&env).await?;
    let headwater = env.headwater()?.with_env("LD_PRELOAD", text(&library)?);
    let mut headwater = headwater
        .with_env("FAILING_PATH", part)
        .with_env("FAILING_FSYNC", text(&trigger)?)
        .with_env("HEADWATER_LOG", VERBOSE_LOG);
    protect(&mut headwater, &source, &[]).await?;
    std::fs::write(&trigger, "")?;
    source.mark("not durable").await?;

    let ended = until("the daemon to end", || {
        let ended = headwater.daemon().and_then(|daemon| daemon.ended());
        async { ended }
    });
    ensure!(ended.await?.code() == Some(74), "{}", headwater.log_tail("daemon"));
    let log = std::fs::read_to_string(headwater.log("daemon"))?;
    let (_, afterwards) = log
        .split_once("an fsync in the store failed")
        .context("no fsync failed")?;
    ensure!(!afterwards.contains("oplog slice stored"), "{afterwards}");
    ensure!(
        afterwards.contains("store_unreachable:default/rs0"),
        "no alert began: {afterwards}"
    );
    let store = headwater.node_folder().join("store");
    let in_doubt = std::fs::read_to_string(store.join(".in-doubt")).unwrap_or_default();
    ensure!(in_doubt.contains(part) == leaves_object, "{in_doubt}");
    // An open file keeps its inode, so that a new one has another number.
    let before: Vec<_> = in_doubt.lines().map(|key| (key, File::open(store.join(key)))).collect();
    headwater.start_daemon().await?;
    for (key, file) in before {
        let is_same = file?.metadata()?.ino() == store.join(key).metadata()?.ino();
        ensure!(!is_same, "{key} was not written again");
    }
    ensure!(!store.join(".in-doubt").exists());
    comes_back(&env, &headwater, &source).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_answers_while_a_store_is_being_opened() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let is_stuck = Arc::new(AtomicBool::new(false));
    let stuck = is_stuck.clone();
    let decide = move |request: &Request| {
        let lists_packs = request.target.contains("list-type") && request.target.contains("blocks");
        if lists_packs && stuck.load(Ordering::Relaxed) {
            Mishap::Throttled
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(service.port(), decide).await?;
    let mut headwater = env.headwater()?.with_store(&s3::uri(front.port(), "p"));
    protect(&mut headwater, &source, &[]).await?;
    headwater.daemon()?.kill()?;
    is_stuck.store(true, Ordering::Relaxed);
    headwater.start_daemon().await?;
    let status = headwater.status_by_http().await?;
    let deployment = &status["deployments"][0];
    ensure!(
        deployment["state"] != "protected" && deployment.to_string().contains("being opened"),
        "{status}"
    );
    is_stuck.store(false, Ordering::Relaxed);
    shop::change(&headwater, &source).await.map(drop)
}

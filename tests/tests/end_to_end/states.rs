//! Causes every state of a backup with real servers, and checks it in every place that shows it. A full store is tested in
//! `stores/directories.rs`, writes that no majority confirms in `source/changes.rs`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_model::BackupState;
use headwater_tests::damage::{PACK_IS_DAMAGED, flip, objects};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::shown::everywhere;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment, filler_data};

async fn set_password(source: &ReplicaSet, command: &str, password: &str) -> Result<()> {
    let mut user = doc! { command: "backup", "pwd": password };
    if command == "createUser" {
        user.insert("roles", vec![doc! { "role": "backup", "db": "admin" }]);
    }
    source.client().database("admin").run_command(user).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_state_is_shown_in_every_place() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 400, 5000).await?;
    set_password(&source, "createUser", "old").await?;
    // Otherwise the daemon heals the damage from the source, sometimes before every place has shown it.
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    headwater.start_daemon().await?;
    let uri = format!(
        "mongodb://backup:old@{}/?replicaSet={}&authSource=admin",
        source.member(0).address(),
        source.name()
    );
    headwater.run(["deployment", "add", "default", "--uri", &uri]).await?;
    let never = everywhere(&headwater, "default", BackupState::NoAgent).await?;
    ensure!(never.contains("headwater agent"), "{never}");

    // The initial sync cannot end before every place has shown it.
    let may_end = Arc::new(AtomicBool::new(false));
    let permission = may_end.clone();
    let decide = move |request: &Request| {
        if request.target.ends_with("/sync/end") && !permission.load(Ordering::Relaxed) {
            Mishap::Throttled
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(headwater.port(), decide).await?;
    headwater
        .start_agent_at(&format!("http://127.0.0.1:{}", front.port()))
        .await?;

    let transfer = |status: &serde_json::Value| (status["replica_sets"][0]["phase"] == "transferring").then_some(());
    headwater.until("the transfer", &["status"], transfer).await?;
    everywhere(&headwater, "default", BackupState::Copying).await?;
    may_end.store(true, Ordering::Relaxed);
    until_complete(&headwater).await?;
    everywhere(&headwater, "default", BackupState::Protected).await?;

    headwater.json(&["deployment", "stop", "default"]).await?;
    let stopped = everywhere(&headwater, "default", BackupState::Stopped).await?;
    ensure!(stopped.contains("headwater deployment restart default"), "{stopped}");
    headwater.json(&["deployment", "restart", "default"]).await?;
    // Until the agent is back, the state rests on a report from before the stop, which may be about to expire.
    until_stored(&headwater, source.mark("restarted").await?).await?;
    everywhere(&headwater, "default", BackupState::Protected).await?;

    source.member_mut(0).kill()?;
    everywhere(&headwater, "default", BackupState::SourceUnreachable).await?;
    source.member_mut(0).start_again().await?;
    source.primary().await?;
    everywhere(&headwater, "default", BackupState::Protected).await?;

    // Open connections keep working, so the agent notices the new password only after a restart.
    set_password(&source, "updateUser", "new").await?;
    headwater.agent()?.kill()?;
    headwater.start_agent().await?;
    let refused = everywhere(&headwater, "default", BackupState::SourceRefuses).await?;
    ensure!(refused.contains("check user, password"), "{refused}");
    set_password(&source, "updateUser", "old").await?;
    everywhere(&headwater, "default", BackupState::Protected).await?;

    headwater.agent()?.kill()?;
    everywhere(&headwater, "default", BackupState::NoAgent).await?;
    // A new daemon has not heard from that agent either, so the alert must stay.
    headwater.daemon()?.kill()?;
    headwater.start_daemon().await?;
    everywhere(&headwater, "default", BackupState::NoAgent).await?;
    headwater.start_agent().await?;
    everywhere(&headwater, "default", BackupState::Protected).await?;

    let packs = objects(&headwater, ".pack")?;
    flip(packs.first().context("no pack")?, |length| length / 2)?;
    headwater.run(["check", "default", "--data"]).await?;
    everywhere(&headwater, "default", BackupState::Damaged).await.map(drop)
}

/// Whether only their owner can read the files and folders of a node. Logs are excluded, since the test creates them.
fn is_private(folder: &Path) -> Result<bool> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.permissions().mode() & 0o077 != 0 || metadata.is_dir() && !is_private(&entry.path())? {
            eprintln!("{} can be read by others", entry.path().display());
            return Ok(false);
        }
    }
    Ok(true)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; the gate shows the other states"]
async fn a_backup_that_does_not_keep_up_is_behind() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_OPLOG_BEHIND", "1m");
    headwater.start_daemon().await?;
    let is_stuck = Arc::new(AtomicBool::new(false));
    let stuck = is_stuck.clone();
    let decide = move |request: &Request| {
        if request.target.ends_with("/oplog") && stuck.load(Ordering::Relaxed) {
            Mishap::Answered(503, "SlowDown")
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(headwater.port(), decide).await?;
    headwater
        .start_agent_at(&format!("http://127.0.0.1:{}", front.port()))
        .await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    until_complete(&headwater).await?;
    ensure!(is_private(&headwater.node_folder())?);
    is_stuck.store(true, Ordering::Relaxed);
    let written = source.client().database("later").collection::<Document>("c");
    written.insert_one(doc! { "_id": 1 }).await?;
    everywhere(&headwater, "default", BackupState::Behind).await?;
    is_stuck.store(false, Ordering::Relaxed);
    everywhere(&headwater, "default", BackupState::Protected)
        .await
        .map(drop)
}

//! Daemons whose every fsync takes two seconds. Many more cases run in virtual time, in `cluster/tests/members/slow_disks.rs`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_tests::{TestEnvironment, ThreeDaemons};

use super::quiet_source;
use crate::setup::held_fsync::HeldFsync;

const FSYNC: Duration = Duration::from_secs(2);
/// A part of the path of each daemon's own directory.
const NODE_DIRECTORIES: &str = "/node";

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_elected_and_commits_and_doctor_names_the_disk() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let disks = HeldFsync::new(&env)?;
    let mut trio = ThreeDaemons::start(disks.slow_down(env.headwater()?, NODE_DIRECTORIES, FSYNC)?, 3).await?;
    let lost = trio.leader().await?;
    let lost_id = trio.node_at(lost).await?;

    disks.hold()?;
    trio.daemon(lost)?.kill()?;
    trio.ask_all_but(Some(lost));
    let successor = |view: &serde_json::Value| view["leader"].as_u64().filter(|leader| *leader != lost_id);
    let leader = trio.until("another leader", &["cluster", "status"], successor).await?;

    let add = ["deployment", "add", "shop", "--uri", "mongodb://127.0.0.1:1"];
    trio.commands().json(&add).await?;
    ensure!(trio.view().await?["leader"] == leader, "{}", trio.logs());

    let doctor = trio.commands().run(["doctor"]).await?;
    let line = doctor.stdout.lines().find(|line| line.contains("a flush to"));
    let line = line.with_context(|| format!("{doctor:?}"))?;
    ensure!(line.starts_with("WARNING"), "{line}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes several minutes"]
async fn a_cluster_begins_and_its_backup_fails_over() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let disks = HeldFsync::new(&env)?;
    disks.hold()?;
    let mut trio = ThreeDaemons::start(disks.slow_down(env.headwater()?, NODE_DIRECTORIES, FSYNC)?, 3).await?;

    // An initial sync needs a dozen commands, which would take minutes.
    disks.release()?;
    let add = ["deployment", "add", "default", "--uri", &source.uri()];
    trio.commands().json(&add).await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;

    let leader = trio.leader().await?;
    disks.hold()?;
    trio.daemon(leader)?.kill()?;
    trio.until_applied(source.mark("after the kill").await?).await?;

    disks.release()?;
    trio.comes_back(&env, &source).await
}

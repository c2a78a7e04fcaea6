//! The owner is lost in chosen phases of its work, and another daemon continues.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::select_all;
use headwater_tests::daemon_logs::VERBOSE_LOG;
use headwater_tests::filler_data::{self, Churn};
use headwater_tests::{LogWatch, ReplicaSetSpec, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec, verification};

use super::faults::Fault;

/// Daemons that flush after every mebibyte, and log every step.
async fn talkative(env: &TestEnvironment) -> Result<ThreeDaemons> {
    let headwater = env.headwater()?;
    let headwater = headwater
        .with_env("HEADWATER_HEAD_MEMTABLE_BUDGET", "1MiB")
        .with_env("HEADWATER_LOG", VERBOSE_LOG);
    ThreeDaemons::start_gated(headwater, 3).await
}

/// Waits until any daemon logs `message`, and returns its index.
async fn until_logged(watches: &mut [LogWatch], message: &str) -> Result<usize> {
    let (logged, daemon, _) = select_all(watches.iter_mut().map(|watch| Box::pin(watch.until_logged(message)))).await;
    logged.map(|()| daemon)
}

fn watches(trio: &ThreeDaemons) -> Result<Vec<LogWatch>> {
    (0..trio.daemons())
        .map(|number| LogWatch::from_now(&trio.commands().log(&format!("daemon-{number}"))))
        .collect()
}

/// Applies a fault to the daemon that logs `message` first, waits until another one continues, and ends the fault.
async fn struck(
    trio: &mut ThreeDaemons,
    mut seen: Vec<LogWatch>,
    message: &str,
    strike: fn(usize) -> Fault,
) -> Result<()> {
    let owner = until_logged(&mut seen, message).await?;
    let fault = strike(owner);
    fault.begin(trio).await?;
    eprintln!("{message:?}: {fault}");
    trio.until_moved_from(owner)
        .await
        .with_context(|| format!("{message}: {fault}"))?;
    fault.end(trio).await?;
    trio.until_whole().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes; the gate kills a single daemon in these phases"]
async fn an_owner_lost_in_any_phase_of_an_initial_sync_is_followed_by_another() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    filler_data::fill(source.client(), 4000, 12_000).await?;
    let mut trio = talkative(&env).await?;
    let uri = source.uri();
    trio.commands()
        .json(&["deployment", "add", "default", "--uri", &uri])
        .await?;
    let faults = [
        ("initial sync: transferring", Fault::DaemonKilled as fn(usize) -> Fault),
        ("initial sync: building", Fault::DaemonFrozen),
        ("initial sync: applying oplog", Fault::Isolated),
        ("initial sync: validating", Fault::DaemonKilled),
    ];
    // Each fault gets a sync of its own: the successor may finish this one before the lost daemon is back.
    for (round, (message, strike)) in (0..).zip(faults) {
        let workload = Workload::start(&source, WorkloadSpec::seeded(31 + round).rate(60)).await?;
        let seen = watches(&trio)?;
        match round {
            0 => trio.start_agent(0)?,
            _ => drop(trio.commands().json(&["deployment", "resync", "default"]).await?),
        }
        struck(&mut trio, seen, message, strike).await?;
        trio.until_complete().await?;
        workload.stop().await?;
        trio.comes_back(&env, &source).await.context(message)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_lost_in_flush_compaction_snapshot_or_restore_is_followed_by_another() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    filler_data::fill(source.client(), 4000, 12_000).await?;
    let mut trio = talkative(&env).await?;
    let uri = source.uri();
    trio.commands()
        .json(&["deployment", "add", "default", "--uri", &uri])
        .await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(32).rate(60)).await?;
    let churn = Churn::start(source.client(), 32, Duration::from_millis(3));
    for (message, strike) in [
        ("flush begins", Fault::DaemonKilled as fn(usize) -> Fault),
        ("flush begins", Fault::DaemonFrozen),
        ("compaction begins", Fault::Isolated),
        ("image begins", Fault::DaemonKilled),
        ("image begins", Fault::DaemonFrozen),
    ] {
        let seen = watches(&trio)?;
        if message.starts_with("image") {
            // The last fault has only just ended, so an election may still reject the request.
            let take = ["snapshot", "take", "default"];
            trio.until("a snapshot to be asked for", &take, |_| Some(())).await?;
        }
        struck(&mut trio, seen, message, strike).await?;
    }
    churn.stop().await?;
    workload.stop().await?;
    let end = source.mark("end").await?;
    trio.until_applied(end).await?;

    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let seen = watches(&trio)?;
    let (at, to) = (end.to_string(), target.uri());
    let arguments = [
        "restore",
        "default",
        "--at",
        &at,
        "--to-uri",
        &to,
        "--with-users",
        "--yes",
    ];
    let follower = tokio::process::Command::from(trio.commands().command(arguments))
        .kill_on_drop(true)
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()?;
    struck(&mut trio, seen, "restore step=documents", Fault::DaemonKilled).await?;
    let followed = follower.wait_with_output().await?;
    ensure!(
        followed.status.success(),
        "{}\n{}",
        String::from_utf8_lossy(&followed.stderr),
        trio.logs()
    );
    verification::compare(source.client(), target.client(), "the restore whose owner was lost").await
}

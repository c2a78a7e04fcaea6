//! Three daemons as one cluster: killed, frozen, isolated, reduced to a minority, restarted, replaced. Nothing acknowledged
//! may be lost, and a restore must equal the source.
//!
//! How long a failover may take is tested in virtual time, by `simulation/src/failover.rs`.

use anyhow::{Result, ensure};
use headwater_tests::until::until_with_backoff;
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec};
use serde_json::Value;
use tokio::time::Instant;

mod abilities;
mod checkpoints;
mod faults;
mod partitions;
mod phases;
mod slow_disks;
mod storm;

async fn protected(env: &TestEnvironment, source: &ReplicaSet, agents: usize) -> Result<ThreeDaemons> {
    let mut trio = ThreeDaemons::start_gated(env.headwater()?, 3).await?;
    trio.commands()
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    for number in 0..agents {
        trio.start_agent(number)?;
    }
    Ok(trio)
}

async fn quiet_source(env: &TestEnvironment) -> Result<ReplicaSet> {
    env.replica_set(ReplicaSetSpec::single().not_replayable()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_killed_another_goes_on() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(3).rate(100)).await?;
    let mut trio = protected(&env, &source, 2).await?;
    trio.until_complete().await?;
    for _ in 0..2 {
        let owner = trio.owner().await?;
        let killed = Instant::now();
        trio.daemon(owner)?.kill()?;
        let ts = source.mark("after the kill").await?;
        trio.until_applied(ts).await?;
        let took = killed.elapsed();
        eprintln!("another head had caught up {:.1} s after the kill", took.as_secs_f64());
        ensure!(trio.owner().await? != owner);
        trio.start_daemon(owner).await?;
        trio.until_whole().await?;
    }
    workload.stop().await?;
    trio.comes_back(&env, &source).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate has a rolling update on Kubernetes"]
async fn all_three_are_restarted_one_after_the_other_without_a_gap() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(5).rate(100)).await?;
    let mut trio = protected(&env, &source, 1).await?;
    trio.until_complete().await?;
    for number in 0..trio.daemons() {
        let began = Instant::now();
        let status = trio.daemon(number)?.stop().await?;
        ensure!(status.success(), "daemon {number} ended with {status}\n{}", trio.logs());
        let ts = source.mark("after a daemon left").await?;
        trio.until_applied(ts).await?;
        let took = began.elapsed();
        eprintln!(
            "daemon {number} left; another head had caught up {:.1} s after it was asked to",
            took.as_secs_f64()
        );
        trio.start_daemon(number).await?;
        trio.until_whole().await?;
    }
    workload.stop().await?;
    trio.comes_back(&env, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_nothing_changes_and_everything_heals() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let mut trio = protected(&env, &source, 1).await?;
    trio.until_complete().await?;
    let owner = trio.owner().await?;
    let (one, other) = ((owner + 1) % 3, (owner + 2) % 3);
    trio.daemon(one)?.kill()?;
    trio.daemon(other)?.kill()?;
    let refused = trio
        .commands()
        .run(["deployment", "add", "second", "--uri", &source.uri()])
        .await?;
    ensure!(
        matches!(refused.code, 7 | 75),
        "{} {}\n{}",
        refused.code,
        refused.stderr,
        trio.logs()
    );
    // The owner continues without a majority: its writes are protected by fences in the store.
    let ts = source.mark("in the minority").await?;
    trio.until_applied(ts).await?;
    trio.start_daemon(one).await?;
    trio.start_daemon(other).await?;
    trio.until_whole().await?;
    let added = trio
        .commands()
        .run(["deployment", "add", "third", "--uri", &source.uri()])
        .await?;
    ensure!(added.code == 0, "{}\n{}", added.stderr, trio.logs());
    trio.commands().run(["deployment", "remove", "third", "--yes"]).await?;
    trio.comes_back(&env, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_is_drained_removed_and_one_that_lost_its_disk_is_replaced() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("this node was removed from its cluster");
    let source = quiet_source(&env).await?;
    let mut trio = protected(&env, &source, 1).await?;
    trio.until_complete().await?;
    let owner = trio.owner().await?;
    let node = trio.node_at(owner).await?.to_string();
    trio.commands().json(&["cluster", "drain", &node]).await?;
    let elsewhere = |view: &Value| {
        let nodes = view["nodes"].as_array()?;
        let drained = nodes.iter().find(|known| known["id"].as_u64() == node.parse().ok())?;
        drained["replica_sets"].as_array()?.is_empty().then_some(())
    };
    trio.until("the drained node to own nothing", &["cluster", "status"], elsewhere)
        .await?;
    trio.until_applied(source.mark("after the drain").await?).await?;
    // Not the first daemon, whose folder has the keys that this test uses.
    let lost = (1..3).find(|number| *number != owner).unwrap_or(1);
    let before = trio.node_at(lost).await?;
    trio.wipe(lost)?;
    trio.start_daemon(lost).await?;
    // A daemon that has not heard of the new node yet still shows a whole cluster, with the old one.
    until_with_backoff("the daemon to get a new number", || async {
        Ok((trio.node_at(lost).await? > before).then_some(()))
    })
    .await?;
    trio.until_whole().await?;
    trio.until_applied(source.mark("after the loss").await?).await?;
    let leaving = trio.node_at(owner).await?.to_string();
    trio.commands().json(&["cluster", "remove", &leaving]).await?;
    let gone = |view: &Value| (view["nodes"].as_array()?.len() == 2).then_some(());
    trio.until("the node to be gone", &["cluster", "status"], gone).await?;
    trio.comes_back(&env, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agent_that_streams_is_killed_then_frozen_and_the_other_goes_on() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(8).rate(50)).await?;
    let mut trio = protected(&env, &source, 2).await?;
    trio.until_complete().await?;
    for kill in [true, false] {
        let agent = trio.streaming_agent().await?;
        let began = Instant::now();
        if kill {
            trio.agent(agent)?.kill()?
        } else {
            trio.agent(agent)?.freeze()?
        }
        trio.until_applied(source.mark("after the agent was lost").await?)
            .await?;
        let took = began.elapsed();
        eprintln!("the other agent streams, {:.1} s after", took.as_secs_f64());
        // The status names an agent after its first report, which may follow its first slice.
        until_with_backoff("the status to name the other agent", || async {
            Ok((trio.streaming_agent().await? != agent).then_some(()))
        })
        .await?;
        if kill {
            trio.start_agent(agent)?
        } else {
            trio.agent(agent)?.resume()?
        }
        // The former agent learns that it has lost the lease, and does not disturb the stream.
        let ts = source.mark("both are there").await?;
        trio.until_applied(ts).await?;
        ensure!(trio.streaming_agent().await? != agent);
    }
    workload.stop().await?;
    trio.comes_back(&env, &source).await
}

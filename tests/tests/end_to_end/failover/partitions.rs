//! Daemons that do not reach each other, in every combination. Agents and users reach all of them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_tests::{TestEnvironment, Workload, WorkloadSpec};
use tokio::time::{Instant, sleep};

use super::faults::Fault;
use super::{protected, quiet_source};

/// A daemon that does not reach the others, or is not reached, must not block the cluster. Meanwhile a snapshot is taken, and
/// writes are applied, whichever daemon received them.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_or_leader_that_is_isolated_in_either_direction_blocks_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(21).rate(60)).await?;
    let mut trio = protected(&env, &source, 2).await?;
    trio.until_complete().await?;
    for of_leader in [false, true] {
        for partition in [Fault::Isolated, Fault::Deaf, Fault::Mute] {
            let at = if of_leader {
                trio.leader().await?
            } else {
                trio.owner().await?
            };
            let fault = partition(at);
            fault.begin(&mut trio).await?;
            let began = Instant::now();
            let ts = source.mark("while it lasts").await?;
            trio.until_applied(ts).await.with_context(|| fault.to_string())?;
            let applied = began.elapsed();
            trio.until_snapshot_taken().await.with_context(|| fault.to_string())?;
            eprintln!(
                "{fault}: a head had caught up after {:.1} s, a snapshot was taken after {:.1} s",
                applied.as_secs_f64(),
                began.elapsed().as_secs_f64()
            );
            fault.end(&mut trio).await?;
            trio.until_whole().await.with_context(|| fault.to_string())?;
        }
    }
    workload.stop().await?;
    trio.comes_back(&env, &source).await
}

/// Lost answers, and two of three daemons that do not reach each other. The roles may stay as they are, but the work must
/// continue.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate isolates an owner and a leader"]
async fn what_does_not_reach_its_asker_or_only_goes_around_stops_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = quiet_source(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(22).rate(60)).await?;
    let mut trio = protected(&env, &source, 1).await?;
    trio.until_complete().await?;
    let owner = trio.owner().await?;
    let leader = trio.leader().await?;
    let aside = (0..3).find(|daemon| *daemon != owner && *daemon != leader).unwrap_or(0);
    for fault in [
        Fault::Unanswered(owner),
        Fault::Unanswered(leader),
        Fault::Parted(owner, aside),
        Fault::Parted(leader, aside),
        Fault::Isolated(leader),
        Fault::Isolated(aside),
    ] {
        fault.begin(&mut trio).await?;
        sleep(Duration::from_secs(4)).await;
        let ts = source.mark("while it lasts").await?;
        trio.until_applied(ts).await.with_context(|| fault.to_string())?;
        fault.end(&mut trio).await?;
        trio.until_whole().await.with_context(|| fault.to_string())?;
    }
    workload.stop().await?;
    ensure!(trio.owner().await.is_ok());
    trio.comes_back(&env, &source).await
}

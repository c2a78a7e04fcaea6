//! Many faults under load, one after the other.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use headwater_tests::{ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::faults::Fault;
use super::protected;

/// Number of faults in a test, unless `HEADWATER_FAULTS` sets another.
const FAULTS: usize = 12;

async fn a_storm_is_weathered(seed: u64) -> Result<()> {
    let faults: usize = std::env::var("HEADWATER_FAULTS").map_or(Ok(FAULTS), |text| text.parse())?;
    let points_in_time = if faults > FAULTS { 10 } else { 2 };
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(seed).rate(60)).await?;
    workload.reach(300).await?;
    let mut trio = protected(&env, &source, 2).await?;
    let mut counts = BTreeMap::<_, usize>::new();
    let mut random = SmallRng::seed_from_u64(seed);
    // The first faults hit the initial sync, in whatever phase it is.
    for number in 0..faults {
        if number == faults / 3 {
            trio.until_complete().await?;
        }
        sleep(Duration::from_millis(random.random_range(100..1500))).await;
        let fault = Fault::draw(&trio, &mut random).await;
        let lasts = Duration::from_millis(random.random_range(200..4500));
        eprintln!("fault {} of {faults}: {fault}, for {lasts:?}", number + 1);
        fault.begin(&mut trio).await.with_context(|| trio.logs())?;
        sleep(lasts).await;
        fault.end(&mut trio).await.with_context(|| trio.logs())?;
        *counts.entry(fault.kind()).or_default() += 1;
        trio.require_running()?;
    }
    eprintln!("weathered {counts:?}");
    trio.until_whole().await?;
    trio.until_complete().await?;
    let done = workload.report().total();
    workload.reach(done + 100).await?;
    workload.stop().await?;
    trio.comes_back(&env, &source).await?;
    trio.instants_come_back(&env, &source, &mut random, points_in_time)
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes three minutes"]
async fn a_storm_of_kills_and_freezes_loses_nothing() -> Result<()> {
    let seed = std::env::var("HEADWATER_SEED").map_or(Ok(71), |text| text.parse())?;
    a_storm_is_weathered(seed).await
}

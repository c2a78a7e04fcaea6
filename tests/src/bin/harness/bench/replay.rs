//! The processor time in which a daemon stores and applies updates of random documents.

use anyhow::Result;
use headwater_model::Ts;
use headwater_tests::{Headwater, TestEnvironment, usage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::comparison::{Comparison, Program, rounds};
use super::generated_agent::GeneratedAgent;
use super::initial_sync::remove;
use super::report::{ts, until_status};

const CUSTOMERS: f64 = 500_000.0;
/// Each slice has the updates of one second.
const SLICES: f64 = 600.0;
const SLICE_ENTRIES: u32 = 5000;

/// Lets all programs take turns with the same updates.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let customers = (CUSTOMERS * scale).ceil() as u64;
    let slices = (SLICES * scale).ceil() as u32;
    println!(
        "\n| {} updates | {customers} documents |\n|---|---|",
        slices * SLICE_ENTRIES
    );

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        for program in Program::all() {
            let mut headwater = program.headwater(&env)?.with_env("HEADWATER_ALERTS_AGENT_DOWN", "1d");
            let seconds = processor_seconds(&mut headwater, customers, slices).await?;
            figures.add("replay, processor time of the daemon", &program, seconds, "s");
            remove(headwater)?;
        }
    }
    figures.print();
    Ok(())
}

async fn processor_seconds(headwater: &mut Headwater, customers: u64, slices: u32) -> Result<f64> {
    headwater.start_daemon().await?;
    let daemon = headwater.daemon()?.id();
    let start = u32::try_from(jiff::Timestamp::now().as_second())? - slices;
    let mut agent = GeneratedAgent::sync(headwater, start, 1, customers).await?;

    let before = usage::processor_seconds(daemon)?;
    let mut random = SmallRng::seed_from_u64(1);
    let mut last = Ts::ZERO;
    for second in start + 1..=start + slices {
        let updated = Vec::from_iter((0..SLICE_ENTRIES).map(|_| (0, random.random_range(0..customers as i64))));
        last = agent.update(headwater, second, &updated).await?;
    }

    until_status(headwater, |set| (ts(&set["applied"])? >= last).then_some(())).await?;
    Ok(usage::processor_seconds(daemon)? - before)
}

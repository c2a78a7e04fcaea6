//! Updates of a collection that is 50 times the default memtable, until they have changed a quarter of its documents. Half of
//! them are scattered, and half go to a few busy documents.

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use headwater_tests::{Headwater, TestEnvironment, usage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::generated_agent::GeneratedAgent;
use super::report::{gb, now, row, timed, ts, until_status};

/// 5 GB of BSON.
const CUSTOMERS: f64 = 17_000_000.0;
/// One second of updates.
const SLICE_ENTRIES: usize = 2000;
/// The documents that get every second update, as counters and popular products do.
const BUSY_CUSTOMERS: i64 = 3;

/// Reports each tenth of the updates.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_AGENT_DOWN", "1d");
    headwater.start_daemon().await?;
    let count = (CUSTOMERS * scale).ceil() as u64;
    let slices = (count / 20).div_ceil(SLICE_ENTRIES as u64) as u32;
    let mut second = u32::try_from(jiff::Timestamp::now().as_second())? - 10 * slices;
    let mut agent = GeneratedAgent::sync(&headwater, second, 1, count).await?;
    let (snapshot, _) = timed(&headwater, "snapshot take bench").await?;
    let data = until_complete(&headwater, &snapshot).await?["logical_bytes"].as_u64();
    println!("\n| {:.2} GB of BSON | |\n|---|---|", gb(data.context("no size")?));
    let mut random = SmallRng::seed_from_u64(1);
    for tenth in 1..=10 {
        let (before, mut last) = (written(&headwater).await?, (Ts::ZERO, (0, 0)));
        for _ in 0..slices {
            let customer = |()| {
                let among = if random.random_bool(0.5) {
                    BUSY_CUSTOMERS
                } else {
                    count as i64
                };
                (0, random.random_range(0..among))
            };
            let customers = [(); SLICE_ENTRIES].map(customer);
            second += 1;
            last = (agent.update(&headwater, second, &customers).await?, customers[0]);
        }
        let ((at, (collection, id)), stored) = (last, now());
        until_status(&headwater, |set| (ts(&set["applied"])? >= at).then_some(())).await?;
        let (lag, began) = (stored.elapsed(), now());
        until_complete(&headwater, &timed(&headwater, "snapshot take bench").await?.0).await?;
        let snapshot = began.elapsed();
        let (found, lookup) = timed(
            &headwater,
            &format!("query company.c{collection} --at {at} --filter {{_id:{id}}}"),
        )
        .await?;
        ensure!(found["documents"][0]["balance"] == second, "at {at}: {found}");
        let each = (written(&headwater).await? - before) / (f64::from(slices) * SLICE_ENTRIES as f64);
        let memory = usage::memory_kib(headwater.daemon()?.id(), "VmRSS")? >> 10;
        row(
            &format!("tenth {tenth}: bytes written for each update; lag; snapshot; lookup; memory"),
            format!("{each:.1}; {lag:.1?}; {snapshot:.1?}; {lookup:.2} s; {memory} MiB"),
        );
    }
    Ok(())
}

async fn until_complete(headwater: &Headwater, taken: &Value) -> Result<Value> {
    let complete = |all: &Value| {
        let mut all = all.as_array()?.iter();
        all.find(|one| one["id"] == taken["id"] && one["complete"] == true)
            .cloned()
    };
    headwater
        .until("the snapshot", &["snapshot", "list", "bench"], complete)
        .await
}

/// The bytes of blocks that the daemon has stored.
async fn written(headwater: &Headwater) -> Result<f64> {
    let metrics = headwater.get("/metrics").await?;
    let line = metrics
        .lines()
        .find(|line| line.starts_with("headwater_written_bytes_total"));
    Ok(line
        .and_then(|line| line.rsplit(' ').next())
        .context("no metric")?
        .parse()?)
}

//! Reads of six hours of oplog after one snapshot, in a directory and in a distant bucket.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::{Headwater, TestEnvironment, usage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::io::AsyncReadExt;

use super::generated_agent::GeneratedAgent;
use super::report::{gb, now, row, spread, timed, ts, until_restorable};

/// The default interval of snapshots.
const SECONDS: f64 = 6.0 * 3600.0;
/// Two slices a second, as agents send them for a bucket, make 1000 updates.
const SLICE_ENTRIES: usize = 500;
const COLLECTIONS: u64 = 7;
const CUSTOMERS: i64 = 100_000;
const LOOKUPS: u32 = 9;
/// Within this time a daemon has merged the slices, and has moved its recovery image to the end.
const SETTLED: Duration = Duration::from_secs(65);

/// A position, and a customer that was updated in its second.
type Probe = (Ts, (u64, i64));

/// Generates the oplog, and reads it from both stores.
pub async fn measure(scale: f64) -> Result<()> {
    let (env, bucket) = (TestEnvironment::new().await?, DistantBucket::start(LATENCY).await?);
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_AGENT_DOWN", "1d");
    headwater.start_daemon().await?;
    let seconds = (SECONDS * scale) as u32 / LOOKUPS * LOOKUPS;
    let ((probes, of_snapshot), entries) = (
        generate(&headwater, seconds).await?,
        2 * SLICE_ENTRIES as u64 * u64::from(seconds),
    );
    let store = headwater.node_folder().join("store");
    println!(
        "\n| {entries} entries | {:.2} GB in the store |\n|---|---|",
        gb(usage::stored_bytes(&store))
    );
    let (groomed, _) = timed(&headwater, "groom run bench").await?;
    let living = groomed[0]["last"]["living_bytes"]
        .as_u64()
        .with_context(|| groomed.to_string())?;
    row(
        "blocks of the snapshot; with the window images and the head",
        format!("{} MB; {} MB", of_snapshot / 1_000_000, living / 1_000_000),
    );
    let worst = before_the_widest_gap(&headwater, &probes, seconds).await?;
    row("**store**", "a directory".to_owned());
    read(&mut headwater, &probes, entries, worst).await?;
    headwater.daemon()?.kill()?;
    timed(
        &headwater,
        &format!(
            "store move --yes --store file:{} --to {}",
            store.display(),
            bucket.uri()
        ),
    )
    .await?;
    let mut headwater = headwater.with_store(&bucket.uri());
    row("**store**", format!("a bucket {LATENCY:?} away"));
    read(&mut headwater, &probes, entries, worst).await
}

/// The point in time with the longest replay: the last second before one of the window images.
async fn before_the_widest_gap(headwater: &Headwater, probes: &[Probe], length_s: u32) -> Result<Ts> {
    let (mut at, mut gaps) = (probes.last().context("no oplog")?.0, Vec::new());
    loop {
        let (plan, _) = timed(headwater, &format!("restore --at {at} --to-archive unused --dry-run")).await?;
        let base = ts(&plan["base_at"]).with_context(|| plan.to_string())?;
        gaps.push((at.seconds() - base.seconds(), at));
        at = Ts::new(base.seconds() - 1, 1);
        if gaps.iter().map(|(seconds, _)| seconds + 1).sum::<u32>() >= length_s {
            break;
        }
    }
    let (seconds, at) = gaps.iter().max().copied().context("no image")?;
    row(
        "window images; the longest time between two",
        format!("{}; {seconds} s", gaps.len() - 1),
    );
    Ok(at)
}

/// Also returns the bytes of the store before the oplog.
async fn generate(headwater: &Headwater, seconds: u32) -> Result<(Vec<Probe>, u64)> {
    let start = u32::try_from(jiff::Timestamp::now().as_second())? - seconds;
    let mut agent = GeneratedAgent::sync(headwater, start, COLLECTIONS, CUSTOMERS as u64).await?;
    let has_snapshot = |listed: &Value| listed.to_string().contains("\"complete\":true").then_some(());
    headwater
        .until("the first snapshot", &["snapshot", "list", "bench"], has_snapshot)
        .await?;
    let of_snapshot = usage::stored_bytes(&headwater.node_folder().join("store"));
    let (mut random, mut probes) = (SmallRng::seed_from_u64(1), Vec::new());
    // One more slice follows the last probe, so that the recovery image is of no use for that.
    for slice in 1..=2 * seconds + 1 {
        let customers =
            [(); SLICE_ENTRIES].map(|()| (random.random_range(0..COLLECTIONS), random.random_range(0..CUSTOMERS)));
        let at = agent.update(headwater, start + slice.div_ceil(2), &customers).await?;
        probes.extend((slice % (2 * seconds / LOOKUPS) == 0).then_some((at, customers[0])));
    }
    tokio::time::sleep(SETTLED).await;
    Ok((probes, of_snapshot))
}

async fn read(headwater: &mut Headwater, probes: &[Probe], entries: u64, worst: Ts) -> Result<()> {
    let (mut lookups, mut first) = (Vec::new(), Ts::ZERO);
    for (at, (collection, id)) in probes {
        headwater.daemon()?.kill()?;
        headwater.start_daemon().await?;
        first = until_restorable(headwater).await?;
        let (found, took) = timed(
            headwater,
            &format!("query company.c{collection} --at {at} --filter {{_id:{id}}}"),
        )
        .await?;
        ensure!(found["documents"][0]["balance"] == at.seconds(), "at {at}: {found}");
        lookups.push(took);
    }
    row("lookup by _id after a restart of the daemon", spread(lookups, "s"));
    let ((last, _), began) = (probes.last().context("no oplog")?, now());
    let changes = headwater
        .run(format!("changes --since {first} --until {last} --limit 100000 --output json").split(' '))
        .await?;
    let found: Value = serde_json::from_str(&changes.stdout).context(changes.stderr.clone())?;
    let counts = found["bursts"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|burst| burst["count"].as_u64());
    ensure!(counts.sum::<u64>() == entries, "{found}");
    let lines = changes.stderr.matches("searching").count();
    row(
        "changes",
        format!("{:.1?}, with {lines} lines of progress", began.elapsed()),
    );
    restore(headwater, worst).await?;
    let peak = usage::memory_kib(headwater.daemon()?.id(), "VmHWM")?;
    row("peak memory of the daemon", format!("{} MiB", peak >> 10));
    Ok(())
}

async fn restore(headwater: &Headwater, at: Ts) -> Result<()> {
    let (command, began) = (
        headwater.command(["restore", "--at", &at.to_string(), "--to-archive", "-"]),
        now(),
    );
    let mut child = tokio::process::Command::from(command)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut archive = child.stdout.take().context("no output")?;
    tokio::io::copy(&mut (&mut archive).take(1 << 20), &mut tokio::io::sink()).await?;
    let writes = began.elapsed();
    tokio::io::copy(&mut archive, &mut tokio::io::sink()).await?;
    let ended = child.wait_with_output().await?;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    row(
        "restore of the worst point in time to an archive: its first megabyte; its end",
        format!("{writes:.1?}; {:.1?}", began.elapsed()),
    );
    Ok(())
}

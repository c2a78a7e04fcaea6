//! What the latency of a bucket costs, and how many requests it bills.

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::corpus::{self, Shape};
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::{ReplicaSetSpec, TestEnvironment};
use tokio::time::{sleep, timeout};

use super::report::{memory, row, spread, timed};
use super::{initial_sync, lag, until_stored, written_source};

const ROUNDS: usize = 3;
const STEPS: [&str; 4] = [
    "initial sync",
    "lookup by _id",
    "restore to a dump directory",
    "restore to a data directory",
];
/// Requests are counted for so long at scale 1. A busy replica set merges its slices once in that time.
const COUNTED_SECONDS: f64 = 900.0;
/// Dollars for a million requests to S3 Standard in us-east-1. Deletions are free.
const PRICES: [(&str, f64); 5] = [("PUT", 5.0), ("POST", 5.0), ("LIST", 5.0), ("GET", 0.4), ("HEAD", 0.4)];

/// Alternates between MinIO with and without latency, each behind the same link.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = written_source::start(&env, Shape::Company, scale).await?;
    let mut runs = Vec::new();
    for latency in [Duration::ZERO, LATENCY].repeat(ROUNDS) {
        let bucket = DistantBucket::start(latency).await?;
        let mut headwater = env.headwater()?.with_store(&bucket.uri());
        let (_, [sync, ..]) = initial_sync::sync(&mut headwater, &source).await?;
        // Scattered changes make a restore read leaves that are not adjacent.
        let customers = source
            .client()
            .database(corpus::DATABASE)
            .collection::<bson::Document>("customers");
        let round = runs.len() as i64;
        customers
            .update_many(
                doc! { "_id": { "$mod": [1000, 7] } },
                doc! { "$set": { "round": round } },
            )
            .await?;
        let at = source.mark("changed").await?;
        until_stored(&headwater, at).await?;
        let (found, lookup) = timed(
            &headwater,
            &format!("query company.customers --at {at} --filter {{_id:7}}"),
        )
        .await?;
        ensure!(found["documents"][0]["round"] == round, "{found}");
        let mut seconds = vec![sync, lookup];
        for target in ["--to-dir", "--to-dbpath"] {
            let folder = tempfile::tempdir_in(env.path())?;
            let line = format!("restore bench --at {at} {target} {}/restored", folder.path().display());
            seconds.push(timed(&headwater, &line).await?.1);
        }
        row(
            &format!("seconds of the steps with {latency:?}"),
            format!("{seconds:.2?}"),
        );
        runs.push(seconds);
        if runs.len() == 2 * ROUNDS {
            row("their requests", format!("{:?}", bucket.take_requests()));
            lag(&source, &headwater).await?;
            memory(&mut headwater, "peak of the run")?;
        }
    }
    for (n, step) in STEPS.into_iter().enumerate() {
        let (seconds, ratios) = runs.chunks(2).map(|pair| (pair[1][n], pair[1][n] / pair[0][n])).unzip();
        row(
            step,
            format!("{} = {}", spread(seconds, "s"), spread(ratios, "× without latency")),
        );
    }
    Ok(())
}

/// Counts the requests of one daemon with one replica set, and extrapolates them to a day.
pub async fn requests(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let start = || env.replica_set(ReplicaSetSpec::single().not_replayable());
    let (idle, busy, mut cases) = (start().await?, start().await?, Vec::new());
    for (name, source, interval) in [
        ("idle", &idle, ""),
        ("busy", &busy, ""),
        ("busy, store.oplogInterval: 3s", &busy, "3s"),
    ] {
        let bucket = DistantBucket::start(LATENCY).await?;
        let mut headwater = env
            .headwater()?
            .with_store(&bucket.uri())
            .with_env("HEADWATER_STORE_OPLOG_INTERVAL", interval);
        initial_sync::sync(&mut headwater, source).await?;
        cases.push((name, headwater, bucket));
    }
    cases.iter().for_each(|(.., bucket)| drop(bucket.take_requests()));
    let (events, seconds) = (
        busy.client().database("shop").collection("events"),
        COUNTED_SECONDS * scale,
    );
    let writing = async {
        loop {
            events.insert_many(vec![doc! { "text": "an event" }; 10]).await?;
            sleep(Duration::from_millis(40)).await;
        }
    };
    timeout(Duration::from_secs_f64(seconds), writing)
        .await
        .unwrap_or(anyhow::Ok(()))?;
    println!("\n| replica set | requests of a day |\n|---|---|");
    for (name, _, bucket) in &cases {
        let mut daily = bucket.take_requests();
        daily
            .values_mut()
            .for_each(|count| *count = (*count as f64 * 86_400.0 / seconds) as u64);
        let dollars = PRICES.map(|(kind, price)| price * daily.get(kind).copied().unwrap_or(0) as f64 / 1e6);
        row(
            name,
            format!("{daily:?}: ${:.2} in 30 days", 30.0 * dollars.iter().sum::<f64>()),
        );
    }
    Ok(())
}

//! What the requests of one daemon with one replica set cost in a bucket.

use std::time::Duration;

use anyhow::Result;
use bson::doc;
use headwater_tests::distant_bucket::{DistantBucket, LATENCY, Requests};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment};
use tokio::time::{interval, sleep};

use super::initial_sync;

/// The first groom and the first checks follow the initial sync within this time. They would count as if they never ended.
const SETTLES_WITHIN: Duration = Duration::from_secs(150);
/// Requests are counted for so long at scale 1. A quiet replica set writes one recovery image in that time, and a busy one
/// merges its slices once.
const COUNTED_SECONDS: f64 = 900.0;
/// Dollars for a million requests to S3 Standard in us-east-1. Deletions are free.
const WRITE_PRICE: f64 = 5.0;
const READ_PRICE: f64 = 0.4;

/// Counts all requests of each case, and extrapolates them to 30 days.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let start = || env.replica_set(ReplicaSetSpec::single().not_replayable());
    let idle = start().await?;
    let quiet = start().await?;
    let busy = start().await?;

    let mut cases = Vec::new();
    for (load, source, oplog_interval) in [
        ("idle", &idle, None),
        ("one write a second", &quiet, Some("1m")),
        ("one write a second", &quiet, Some("10s")),
        ("one write a second", &quiet, None),
        ("25 writes a second", &busy, None),
    ] {
        let bucket = DistantBucket::start(LATENCY).await?;
        let mut headwater = env
            .headwater()?
            .with_store(&bucket.uri())
            .with_env("HEADWATER_STORE_OPLOG_INTERVAL", oplog_interval.unwrap_or_default());
        initial_sync::sync(&mut headwater, source).await?;
        cases.push((load, oplog_interval, headwater, bucket));
    }

    let counted = Duration::from_secs_f64(COUNTED_SECONDS * scale);
    let counting = async {
        sleep(SETTLES_WITHIN).await;
        cases.iter().for_each(|(.., bucket)| drop(bucket.take_requests()));
        sleep(counted).await;
    };
    tokio::select! {
        () = counting => {}
        failed = write_every(&quiet, Duration::from_secs(1)) => failed?,
        failed = write_every(&busy, Duration::from_millis(40)) => failed?,
    }

    println!("\n| source | `store.oplogInterval` | writes and listings a day | reads a day | 30 days |");
    println!("|---|---|---|---|---|");
    for (load, oplog_interval, _, bucket) in &cases {
        let requests = bucket.take_requests();
        let writes = daily(&requests, &["PUT", "POST", "LIST"], counted);
        let reads = daily(&requests, &["GET", "HEAD"], counted);
        let dollars = 30.0 * (writes * WRITE_PRICE + reads * READ_PRICE) / 1e6;
        let oplog_interval = oplog_interval.unwrap_or("default");
        println!("| {load} | {oplog_interval} | {writes:.0} | {reads:.0} | ${dollars:.2} |");
    }
    Ok(())
}

async fn write_every(source: &ReplicaSet, period: Duration) -> Result<()> {
    let events = source.client().database("shop").collection("events");
    let mut ticks = interval(period);
    loop {
        ticks.tick().await;
        events.insert_one(doc! { "text": "an event" }).await?;
    }
}

/// The requests of these kinds in a day.
fn daily(requests: &Requests, kinds: &[&str], counted: Duration) -> f64 {
    let count: u64 = kinds.iter().filter_map(|kind| requests.get(*kind)).sum();
    count as f64 * 86_400.0 / counted.as_secs_f64()
}

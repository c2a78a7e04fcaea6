//! What the latency of a bucket costs.

use std::time::Duration;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::TestEnvironment;
use headwater_tests::corpus::{self, Shape};
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};

use super::report::{memory, row, spread, timed};
use super::{initial_sync, lag, until_stored, written_source};

const ROUNDS: usize = 3;
const STEPS: [&str; 4] = [
    "initial sync",
    "lookup by _id",
    "restore to a dump directory",
    "restore to a data directory",
];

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

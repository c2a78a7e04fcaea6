//! Whether transfers fill a line on which each connection is slow. A proxy before MinIO emulates that line.

use std::time::Duration;

use anyhow::{Result, ensure};
use headwater_tests::corpus::Shape;
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::latent_link::Line;
use headwater_tests::{ReplicaSet, TestEnvironment};

use super::comparison::{Comparison, Program, rounds};
use super::initial_sync::{content_of_dump, content_of_source, remove, sync};
use super::report::timed;
use super::{own, written_source};

const SLOW: Line = Line {
    latency: LATENCY,
    bytes_per_second: Some(5_000_000),
};
const STEPS: [&str; 3] = [
    "initial sync",
    "restore to a dump directory",
    "restore to a data directory",
];

/// Alternates between a proxy that only forwards, and one that delays and limits. It takes the user's data if there is any.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = match std::env::var_os(written_source::OWN_DATA) {
        Some(_) => written_source::start_own(&env, own::CACHE_MIB).await?,
        None => written_source::start(&env, Shape::Company, scale).await?,
    };
    source.mark("filled").await?;
    let content = content_of_source(&source).await?;

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        for program in Program::all() {
            let unlimited = steps(&env, &program, &source, Duration::ZERO.into(), content).await?;
            let limited = steps(&env, &program, &source, SLOW, content).await?;
            for ((step, unlimited), limited) in STEPS.into_iter().zip(unlimited).zip(limited) {
                figures.add(step, &program, limited, "s");
                figures.add(step, &program, limited / unlimited, "× without the limits");
            }
        }
    }
    figures.print();
    Ok(())
}

/// The seconds of the [`STEPS`]. The dump is compared with the `content` of the source.
async fn steps(
    env: &TestEnvironment,
    program: &Program,
    source: &ReplicaSet,
    line: Line,
    content: u128,
) -> Result<[f64; STEPS.len()]> {
    let bucket = DistantBucket::start(line).await?;
    let mut headwater = program.headwater(env)?.with_store(&bucket.uri());
    let (at, [synced, ..]) = sync(&mut headwater, source).await?;

    let dump = headwater.folder().join("dump");
    let (_, dumped) = timed(
        &headwater,
        &format!("restore bench --at {at} --to-dir {}", dump.display()),
    )
    .await?;
    ensure!(
        content_of_dump(&dump)? == content,
        "the restore differs from the source"
    );
    std::fs::remove_dir_all(dump)?;

    let data = headwater.folder().join("restored");
    let (_, written) = timed(
        &headwater,
        &format!("restore bench --at {at} --to-dbpath {}", data.display()),
    )
    .await?;
    remove(headwater)?;
    Ok([synced, dumped, written])
}

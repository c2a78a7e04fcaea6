//! Shapes at which a writer could cost more than its data: small documents, many collections, and a large capped collection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::filler_data::noise;
use headwater_tests::latent_link::LatentLink;
use headwater_tests::{ReplicaSet, ReplicaSetSpec, Scope, TestEnvironment, contents};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::report::{row, spread, timed};
use super::{CACHE_MIB, initial_sync, protected};

/// The cache that MongoDB chooses on a machine with 1.5 GB.
const SMALLEST_CACHE_MIB: u32 = 256;
const RUNS: usize = 3;
const INSERTED_AT_ONCE: usize = 10_000;
/// A server inserts into a capped collection one document at a time, so a million smaller ones would take it very long.
const CAPPED_DOCUMENT_BYTES: usize = 10_000;

async fn server(env: &TestEnvironment, cache_mib: u32) -> Result<ReplicaSet> {
    env.replica_set(ReplicaSetSpec::single().not_replayable().cache_mib(cache_mib))
        .await
}

async fn insert(source: &ReplicaSet, name: &str, mut documents: impl Iterator<Item = Document>) -> Result<()> {
    let collection = source.client().database("bench").collection::<Document>(name);
    while let some @ [_, ..] = &Vec::from_iter(documents.by_ref().take(INSERTED_AT_ONCE))[..] {
        collection.insert_many(some).await?;
    }
    Ok(())
}

async fn require_equal(source: &ReplicaSet, target: &ReplicaSet) -> Result<()> {
    let wanted = contents::hashes(source.client(), Scope::Users).await?;
    ensure!(
        wanted == contents::hashes(target.client(), Scope::Users).await?,
        "dbHash of source and target differ"
    );
    Ok(())
}

/// Compares the first load of a follower with a plain restore, each into a new server with the smallest cache.
pub async fn first_load(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = server(&env, CACHE_MIB).await?;
    let documents = (400_000.0 * scale) as i32;
    insert(&source, "visits", (0..documents).map(|n| doc! { "_id": n, "user": n })).await?;
    let headwater = protected(&env, &source).await?;

    let mut plain_seconds = Vec::new();
    let mut ratios = Vec::new();
    for _ in 0..RUNS {
        let mut seconds = Vec::new();
        for follow in ["", " --follow"] {
            let target = server(&env, SMALLEST_CACHE_MIB).await?;
            let line = format!("restore bench --at latest --to-uri {} --yes{follow}", target.uri());
            seconds.push(timed(&headwater, &line).await?.1);
            if !follow.is_empty() {
                timed(&headwater, "promote bench --at latest --yes").await?;
            }
            require_equal(&source, &target).await?;
        }
        plain_seconds.push(seconds[0]);
        ratios.push(seconds[1] / seconds[0]);
    }

    row(
        &format!("plain restore of {documents} small documents"),
        spread(plain_seconds, "s"),
    );
    row("**first load of a follower**", spread(ratios, "× of that"));
    Ok(())
}

/// Promotes a distant target whose collections have not changed.
pub async fn promotion(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, target) = tokio::try_join!(server(&env, CACHE_MIB), server(&env, CACHE_MIB))?;
    let collections = (2000.0 * scale) as usize;
    for tenant in 0..collections {
        insert(&source, &format!("tenant{tenant}"), [doc! { "_id": 1 }].into_iter()).await?;
    }
    let headwater = protected(&env, &source).await?;

    // The load takes the near way, which is only faster. The same command then continues at the mark.
    let follow = |uri: &str| format!("restore bench --at latest --to-uri {uri} --follow --every 1s --yes");
    timed(&headwater, &follow(&target.uri())).await?;
    let commands = Arc::new(AtomicU64::new(0));
    let counted = commands.clone();
    let count = move |_: &[u8]| _ = counted.fetch_add(1, Ordering::Relaxed);
    let link = LatentLink::start(target.member(0).port(), LATENCY, Arc::new(count)).await?;
    timed(
        &headwater,
        &follow(&format!("mongodb://127.0.0.1:{}/?directConnection=true", link.port)),
    )
    .await?;

    commands.store(0, Ordering::Relaxed);
    let (_, seconds) = timed(&headwater, "promote bench --at latest --yes").await?;
    row(
        &format!("**promotion of {collections} unchanged collections behind {LATENCY:?}**"),
        format!("{seconds:.1} s, {} commands", commands.load(Ordering::Relaxed)),
    );
    require_equal(&source, &target).await
}

/// Compares the dump of a capped collection with that of an ordinary one, at a tenth of the scale and at the scale.
pub async fn capped(scale: f64) -> Result<()> {
    for bytes in [1e8 * scale, 1e9 * scale] {
        let env = TestEnvironment::new().await?;
        let source = server(&env, CACHE_MIB).await?;
        let create = doc! { "create": "capped", "capped": true, "size": 2 * bytes as i64 };
        source.client().database("bench").run_command(create).await?;
        for name in ["ordinary", "capped"] {
            let mut random = SmallRng::seed_from_u64(1);
            // The keys descend, so their order is never that of insertion.
            let document = |n: i64| doc! { "_id": -n, "noise": noise(&mut random, CAPPED_DOCUMENT_BYTES) };
            insert(
                &source,
                name,
                (0..bytes as i64 / CAPPED_DOCUMENT_BYTES as i64).map(document),
            )
            .await?;
        }

        let bucket = DistantBucket::start(Duration::ZERO).await?;
        let mut headwater = env.headwater()?.with_store(&bucket.uri());
        initial_sync::sync(&mut headwater, &source).await?;

        let mut costs = Vec::new();
        for name in ["ordinary", "capped"] {
            let dump = env.new_folder("dump")?.join(name);
            let line = format!(
                "restore bench --at latest --ns-include bench.{name} --to-dir {} --yes",
                dump.display()
            );
            bucket.take_requests();
            let (_, seconds) = timed(&headwater, &line).await?;
            costs.push((
                seconds,
                bucket.take_requests().get("GET").copied().unwrap_or_default() as f64,
            ));
        }
        row(
            &format!("**dump of a capped collection of {:.0} MB**", bytes / 1e6),
            format!(
                "{:.1} s: {:.2} × the time and {:.2} × the reads of an ordinary one",
                costs[1].0,
                costs[1].0 / costs[0].0,
                costs[1].1 / costs[0].1
            ),
        );
    }
    Ok(())
}

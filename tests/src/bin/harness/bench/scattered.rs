//! `diff` after updates of random documents: against a scan in a directory, and in documents a second from a distant bucket.

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::corpus::{DATABASE, Shape};
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::{Headwater, ReplicaSet, TestEnvironment};
use mongodb::Collection;

use super::comparison::{Comparison, Program, rounds};
use super::initial_sync::sync;
use super::report::{timed, ts, until_status};
use super::{CACHE_MIB, until_stored, written_source};

/// So many documents change for the distant bucket. They are few, so that most have a leaf of their own.
const DISTANT_DOCUMENTS: f64 = 2000.0;

/// The updates of one round.
struct Updates {
    before: Ts,
    after: Ts,
    documents: u64,
}

/// Measures in a directory and in a distant bucket.
pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = start_source(&env, scale).await?;

    in_a_directory(&env, &source).await?.print();
    in_a_distant_bucket(&env, &source).await?.print();
    Ok(())
}

/// Measures only in a distant bucket.
pub async fn measure_distant(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = start_source(&env, scale).await?;

    in_a_distant_bucket(&env, &source).await?.print();
    Ok(())
}

/// A source with the user's data if there are any, or else with generated data.
async fn start_source(env: &TestEnvironment, scale: f64) -> Result<ReplicaSet> {
    if std::env::var_os(written_source::OWN_DATA).is_some() {
        written_source::start_own(env, CACHE_MIB).await
    } else {
        written_source::start(env, Shape::Company, scale).await
    }
}

async fn in_a_directory(env: &TestEnvironment, source: &ReplicaSet) -> Result<Comparison> {
    let mut backups = Vec::new();
    for program in Program::all() {
        let mut headwater = program.headwater(env)?;
        sync(&mut headwater, source).await?;
        backups.push((program, headwater));
    }

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        let updates = update(source, 0.01).await?;
        for (program, headwater) in &mut backups {
            restart(headwater, &updates).await?;
            let diff = diff_seconds(headwater, &updates).await?;
            let scan = scan_seconds(headwater, source, updates.after).await?;
            figures.add("diff after 1 % of scattered updates", program, diff, "s");
            figures.add("diff after 1 % of scattered updates", program, diff / scan, "× a scan");
        }
    }
    Ok(figures)
}

async fn in_a_distant_bucket(env: &TestEnvironment, source: &ReplicaSet) -> Result<Comparison> {
    let mut backups = Vec::new();
    for program in Program::all() {
        let bucket = DistantBucket::start(LATENCY).await?;
        let mut headwater = program.headwater(env)?.with_store(&bucket.uri());
        sync(&mut headwater, source).await?;
        backups.push((program, headwater, bucket));
    }

    let mut documents = 0;
    for collection in collections(source).await? {
        documents += collection.estimated_document_count().await?;
    }

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        let updates = update(source, DISTANT_DOCUMENTS / documents as f64).await?;
        for (program, headwater, bucket) in &mut backups {
            restart(headwater, &updates).await?;
            bucket.take_requests();

            let rate = updates.documents as f64 / diff_seconds(headwater, &updates).await?;
            figures.add("diff from a distant bucket", program, rate, "documents a second");
            let requests: u64 = bucket.take_requests().values().sum();
            figures.add("diff from a distant bucket", program, requests as f64, "requests");
        }
    }
    Ok(figures)
}

/// The collections whose documents may get a new field.
async fn collections(source: &ReplicaSet) -> Result<Vec<Collection<Document>>> {
    let database = source.client().database(DATABASE);
    let filter = doc! { "type": "collection", "options.capped": { "$ne": true } };
    let mut names = database.list_collection_names().filter(filter).await?;
    names.retain(|name| !name.starts_with("system."));
    Ok(names.iter().map(|name| database.collection(name)).collect())
}

/// Updates about this share of the documents of every collection.
async fn update(source: &ReplicaSet, share: f64) -> Result<Updates> {
    let before = source.mark("before the updates").await?;

    let mut documents = 0;
    for collection in collections(source).await? {
        let chosen = doc! { "$expr": { "$lt": [{ "$rand": {} }, share] } };
        let result = collection
            .update_many(chosen, doc! { "$inc": { "benchUpdates": 1 } })
            .await?;
        documents += result.modified_count;
    }

    let after = source.mark("after the updates").await?;
    Ok(Updates {
        before,
        after,
        documents,
    })
}

/// A new daemon has no blocks of earlier rounds in its cache.
async fn restart(headwater: &mut Headwater, updates: &Updates) -> Result<()> {
    until_stored(headwater, updates.after).await?;
    headwater.daemon()?.kill()?;
    headwater.start_daemon().await?;
    until_status(headwater, |set| (ts(&set["applied"])? >= updates.after).then_some(())).await?;
    Ok(())
}

async fn diff_seconds(headwater: &Headwater, updates: &Updates) -> Result<f64> {
    let (found, seconds) = timed(
        headwater,
        &format!("diff bench --from {} --to {}", updates.before, updates.after),
    )
    .await?;

    let collections = found["collections"].as_array().into_iter().flatten();
    let changed: u64 = collections
        .filter_map(|collection| collection["changed"].as_u64())
        .sum();
    ensure!(
        changed == updates.documents,
        "{} documents were updated: {found}",
        updates.documents
    );
    Ok(seconds)
}

async fn scan_seconds(headwater: &Headwater, source: &ReplicaSet, at: Ts) -> Result<f64> {
    let mut seconds = 0.0;
    for collection in collections(source).await? {
        let query = format!(
            "query {} --at {at} --filter {{benchUpdates:1}} --count",
            collection.namespace()
        );
        seconds += timed(headwater, &query).await?.1;
    }
    Ok(seconds)
}

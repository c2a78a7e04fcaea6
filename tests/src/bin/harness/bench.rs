//! Measures the main path against a real server: `cargo xtask bench [SCALE]` runs this in release.
//!
//! Compare only figures of the same run, since they depend on the machine and on the day.

mod aged;
mod comparison;
mod compression;
mod connections;
mod cores;
mod data_directory;
mod distant;
mod follow;
mod generated_agent;
mod growth;
mod initial_sync;
mod long_oplog;
mod many_sources;
mod mongos;
mod own;
mod read_back;
mod replay;
mod report;
mod requests;
mod scattered;
mod writers;
mod written_source;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_model::Ts;
use headwater_tests::corpus::{self, CorpusSpec, Shape};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, Scope, TestEnvironment, contents, usage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use report::{memory, now, row, title, ts, until_status};

/// The cache of a realistic server; tests use smaller ones.
const CACHE_MIB: u32 = 2048;

pub async fn run(arguments: &[String]) -> Result<()> {
    let scale: f64 = arguments
        .first()
        .map_or(Ok(1.0), |text| text.parse())
        .context("a scale, such as 0.1")?;
    let only = arguments.get(1..).unwrap_or_default();
    let wanted = |part: &str| only.is_empty() || only.iter().any(|one| one == part);
    if [
        "sync",
        "limited",
        "snapshots",
        "catch-up",
        "restore",
        "verify",
        "dbpath",
    ]
    .into_iter()
    .any(wanted)
    {
        main_path(scale, wanted).await?;
    }
    for (part, shape) in [
        ("large", Shape::OneLarge),
        ("loaders", Shape::TwoLoaders),
        ("uuids", Shape::RandomIds),
        ("huge", Shape::HugeDocuments),
        ("small", Shape::SmallCollections),
    ] {
        if wanted(part) {
            let env = TestEnvironment::new().await?;
            let source = written_source::start(&env, shape, scale).await?;
            let mut headwater = initial_sync::measure(&env, &source).await?;
            if shape == Shape::TwoLoaders {
                data_directory::measure(&env, &source, &mut headwater, None).await?;
            }
        }
    }
    // These take long, and run only on request.
    for part in only {
        match part.as_str() {
            "aged" => aged::measure(scale).await?,
            "compression" => compression_alone(scale).await?,
            "connections" => connections::measure(scale).await?,
            "cores" => cores::measure(scale).await?,
            "own" => own::measure().await?,
            "own-dbpath" => own_data_directory().await?,
            "scattered" => scattered::measure(scale).await?,
            "scattered-distant" => scattered::measure_distant(scale).await?,
            "replay" => replay::measure(scale).await?,
            "distant" => distant::measure(scale).await?,
            "follow" => follow::measure(scale).await?,
            "first-load" => writers::first_load(scale).await?,
            "promotion" => writers::promotion(scale).await?,
            "capped" => writers::capped(scale).await?,
            "mongos" => mongos::measure(scale).await?,
            "requests" => requests::measure(scale).await?,
            "oplog" => long_oplog::measure(scale).await?,
            "size" => growth::of_source(Shape::Company, scale).await?,
            "tenants" => growth::of_source(Shape::SmallCollections, scale).await?,
            "sources" => many_sources::measure(scale).await?,
            "collections" => growth::of_collections(scale).await?,
            _ => {}
        }
    }
    Ok(())
}

/// Restores the user's data as a data directory.
async fn own_data_directory() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = written_source::start_own(&env, CACHE_MIB).await?;
    let mut headwater = protected(&env, &source).await?;
    data_directory::measure(&env, &source, &mut headwater, None).await
}

/// The part of `sync` that compares the compressors.
async fn compression_alone(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    compression::measure(&env, &filled(&env, scale).await?).await
}

/// A server with generated data.
async fn filled(env: &TestEnvironment, scale: f64) -> Result<ReplicaSet> {
    let spec = ReplicaSetSpec::single()
        .not_replayable()
        .oplog_mib(4096)
        .cache_mib(CACHE_MIB);
    let source = env.replica_set(spec).await?;
    let made = corpus::fill(&source.uri(), CorpusSpec { seed: 1, scale }).await?;
    title("Company", made.collections, made.documents, made.bytes);
    Ok(source)
}

async fn main_path(scale: f64, wanted: impl Fn(&str) -> bool) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = filled(&env, scale).await?;
    if wanted("limited") {
        row("**source**", "limited to a quarter of the time".to_owned());
        initial_sync::measure_limited(&env, &source).await?;
        row("**source**", "not limited".to_owned());
    }
    if wanted("sync") {
        compression::measure(&env, &source).await?;
    }
    let mut headwater = if wanted("sync") || wanted("limited") {
        initial_sync::measure(&env, &source).await?
    } else {
        protected(&env, &source).await?
    };
    if wanted("dbpath") {
        data_directory::measure(&env, &source, &mut headwater, Some(data_directory::RULES)).await?;
    }
    if wanted("snapshots") {
        snapshots(&source, &headwater).await?;
        lag(&source, &headwater).await?;
    }
    if wanted("catch-up") {
        catch_up(&source, &mut headwater, scale).await?;
    }
    if wanted("restore") {
        restore(&env, &source, &mut headwater).await?;
    }
    if wanted("verify") {
        read_back::measure(&env, &source, &headwater).await?;
    }
    memory(&mut headwater, "peak of the run")?;
    if wanted("dbpath") {
        // Last, since it adds data.
        data_directory::measure_server_built(&env, &source, &headwater, scale).await?;
    }
    Ok(())
}

/// Daemon and agent with the complete backup `bench`, for a run that does not measure the initial sync.
async fn protected(env: &TestEnvironment, source: &ReplicaSet) -> Result<Headwater> {
    let mut headwater = env.headwater()?;
    initial_sync::sync(&mut headwater, source).await?;
    Ok(headwater)
}

async fn snapshots(source: &ReplicaSet, headwater: &Headwater) -> Result<()> {
    let mut random = SmallRng::seed_from_u64(7);
    for percent in [0, 1, 10] {
        let changed = change(source, percent, &mut random).await?;
        until_stored(headwater, source.mark("changed").await?).await?;
        snapshot(
            headwater,
            &format!("{percent} % of documents changed at random"),
            changed,
        )
        .await?;
    }
    for percent in [1, 10] {
        let added = append(source, percent, &mut random).await?;
        until_stored(headwater, source.mark("appended").await?).await?;
        snapshot(headwater, &format!("{percent} % of documents appended"), added).await?;
    }
    Ok(())
}

/// Takes a snapshot. `changed` is the size of the documents that changed since the last one, in bytes.
async fn snapshot(headwater: &Headwater, after: &str, changed: u64) -> Result<()> {
    let began = now();
    let snapshot = headwater.json(&["snapshot", "take", "bench", "--wait"]).await?;
    let took = began.elapsed().as_secs_f64();
    let stored = snapshot.get("stored_bytes").and_then(Value::as_u64).unwrap_or_default();
    let mut figure = format!("{took:.1} s, {:.1} MB stored", stored as f64 / 1e6);
    if changed > 0 {
        let times = stored as f64 / changed as f64;
        figure += &format!(", {times:.2} × the {:.1} MB of these documents", changed as f64 / 1e6);
    }
    row(&format!("snapshot after {after}"), figure);
    Ok(())
}

/// Inserts copies of documents of the largest collection with new `_id`s, and returns their size in bytes.
async fn append(source: &ReplicaSet, percent: u64, random: &mut SmallRng) -> Result<u64> {
    let collection = largest(source).await?;
    let into = collection.clone_with_type::<RawDocumentBuf>();
    let count = collection.estimated_document_count().await? * percent / 100;
    let mut found = collection.find(doc! {}).limit(i64::try_from(count)?).await?;
    let (mut bytes, mut batch) = (0, Vec::new());
    while let Some(mut document) = found.try_next().await? {
        document.insert("_id", bson::oid::ObjectId::new());
        document.insert("appended", random.random::<i32>());
        let document = RawDocumentBuf::try_from(&document)?;
        bytes += document.as_bytes().len() as u64;
        batch.push(document);
        if batch.len() == 1000 {
            into.insert_many(batch.drain(..)).await?;
        }
    }
    if !batch.is_empty() {
        into.insert_many(batch).await?;
    }
    Ok(bytes)
}

/// Small documents are inserted while the daemon is down. Measures how long agent and daemon take to catch up.
async fn catch_up(source: &ReplicaSet, headwater: &mut Headwater, scale: f64) -> Result<()> {
    let before = source.mark("before the outage").await?;
    until_stored(headwater, before).await?;
    headwater.daemon()?.kill()?;
    let collection = source.client().database("bench").collection("small");
    let inserts = (2_000_000.0 * scale) as u64;
    for first in (0..inserts).step_by(10_000) {
        let documents: Vec<_> = (first..(first + 10_000).min(inserts))
            .map(|n| doc! { "_id": n as i64, "text": "some small document", "n": n as i64 })
            .collect();
        collection.insert_many(documents).await?;
    }
    let end = source.mark("end of the outage").await?;
    let began = now();
    headwater.start_daemon().await?;
    // The agent tries again only once a second.
    until_status(headwater, |set| ts(&set["restorable"]["to"]).filter(|to| *to > before)).await?;
    let resumed = began.elapsed().as_secs_f64();
    until_status(headwater, |set| (ts(&set["applied"])? >= end).then_some(())).await?;
    let applied = began.elapsed().as_secs_f64();
    row(
        "catching up after an outage of the daemon, its start included",
        format!(
            "{inserts} inserts, the first stored after {resumed:.1} s, applied after {applied:.1} s: {:.0} inserts/s",
            inserts as f64 / applied
        ),
    );
    Ok(())
}

async fn user_databases(source: &ReplicaSet) -> Result<Vec<String>> {
    let names = source.client().list_database_names().await?;
    Ok(names
        .into_iter()
        .filter(|name| !["admin", "config", "local"].contains(&name.as_str()))
        .collect())
}

/// The size of all user databases, in bytes of BSON.
async fn data_bytes(set: &ReplicaSet) -> Result<u64> {
    let mut bytes = 0.0;
    for database in user_databases(set).await? {
        let stats = set
            .client()
            .database(&database)
            .run_command(doc! { "dbStats": 1 })
            .await?;
        bytes += stats.get_f64("dataSize").unwrap_or_default();
    }
    Ok(bytes as u64)
}

/// The collection with the most documents.
async fn largest(source: &ReplicaSet) -> Result<mongodb::Collection<Document>> {
    let mut largest: Option<(u64, mongodb::Collection<Document>)> = None;
    for database in user_databases(source).await? {
        let database = source.client().database(&database);
        for name in database.list_collection_names().await? {
            let collection = database.collection::<Document>(&name);
            let documents = collection.estimated_document_count().await?;
            if !name.starts_with("system.") && largest.as_ref().is_none_or(|(most, _)| documents > *most) {
                largest = Some((documents, collection));
            }
        }
    }
    Ok(largest.context("an empty corpus")?.1)
}

/// Changes some percent of the documents of the largest collection, and returns the size of the changed documents in bytes.
async fn change(source: &ReplicaSet, percent: u32, random: &mut SmallRng) -> Result<u64> {
    let collection = largest(source).await?;
    if percent == 0 {
        return Ok(0);
    }
    let ids: Vec<Document> = collection
        .find(doc! {})
        .projection(doc! { "_id": 1 })
        .await?
        .try_collect()
        .await?;
    let mut bytes = 0;
    let chosen: Vec<_> = ids
        .into_iter()
        .filter(|_| random.random_range(0..100) < percent)
        .collect();
    for some in chosen.chunks(1000) {
        let ids: Vec<_> = some.iter().filter_map(|d| d.get("_id").cloned()).collect();
        let filter = doc! { "_id": { "$in": ids } };
        collection
            .update_many(filter.clone(), doc! { "$set": { "changed": random.random::<i32>() } })
            .await?;
        let changed: Vec<RawDocumentBuf> = collection.clone_with_type().find(filter).await?.try_collect().await?;
        bytes += changed.iter().map(|d| d.as_bytes().len() as u64).sum::<u64>();
    }
    Ok(bytes)
}

/// Measures the time from the answer of a majority write until the command line shows its entry as restorable.
async fn lag(source: &ReplicaSet, headwater: &Headwater) -> Result<()> {
    let mut waits = Vec::new();
    for _ in 0..100 {
        let ts = source.mark("lag").await?;
        let began = now();
        loop {
            let status = headwater.json(&["status"]).await?;
            if stored(&status).is_some_and(|to| to >= ts) {
                break;
            }
        }
        waits.push(began.elapsed());
        tokio::time::sleep(Duration::from_millis(70)).await;
    }
    waits.sort();
    let ms = |percent: usize| waits[(waits.len() - 1) * percent / 100].as_millis();
    row(
        "majority write → durable in the oplog store, seen through the command line",
        format!("p50 {} ms, p99 {} ms", ms(50), ms(99)),
    );
    Ok(())
}

async fn restore(env: &TestEnvironment, source: &ReplicaSet, headwater: &mut Headwater) -> Result<()> {
    let end = source.mark("end").await?;
    until_stored(headwater, end).await?;
    let new_target = || env.replica_set(ReplicaSetSpec::single().not_replayable().cache_mib(CACHE_MIB));
    let peer = data_directory::mongorestore(env, source, &new_target().await?.uri()).await?;
    let target = new_target().await?;
    let daemon = headwater.daemon()?.id();
    let (used, served) = (usage::processor_seconds(daemon)?, usage::server_seconds(&target)?);
    let began = now();
    let done = headwater
        .run([
            "restore",
            "bench",
            "--at",
            &end.to_string(),
            "--to-uri",
            &target.uri(),
            "--yes",
        ])
        .await?;
    ensure!(done.code == 0, "the restore failed:\n{}\n{}", done.stdout, done.stderr);
    let took = began.elapsed();
    let (used, served) = (
        usage::processor_seconds(daemon)? - used,
        usage::server_seconds(&target)? - served,
    );
    let bytes = data_bytes(&target).await?;
    row(
        "restore to a server, indexes included",
        format!(
            "{:.1} s = {:.2} × mongorestore, {:.0} MB/s; processor time: {served:.1} s of the target, {used:.1} s of the daemon",
            took.as_secs_f64(),
            took.as_secs_f64() / peer,
            bytes as f64 / 1e6 / took.as_secs_f64()
        ),
    );
    let equal = contents::hashes(source.client(), Scope::Users).await?
        == contents::hashes(target.client(), Scope::Users).await?;
    ensure!(equal, "dbHash of source and target differ");
    row("dbHash of source and target", "equal".to_owned());
    Ok(())
}

fn stored(status: &Value) -> Option<Ts> {
    ts(status.pointer("/replica_sets/0/restorable/to")?)
}

async fn until_stored(headwater: &Headwater, at: Ts) -> Result<()> {
    until_status(headwater, |set| (ts(&set["restorable"]["to"])? >= at).then_some(())).await
}

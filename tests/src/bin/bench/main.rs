//! Measures the main path against a real server: `cargo xtask bench [SCALE]` runs this in release.
//!
//! Compare only figures of the same run, since they depend on the machine and on the day.

mod plain_dump;
mod usage;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bson::{Document, RawDocumentBuf, doc};
use futures::{StreamExt, TryStreamExt};
use headwater_model::Ts;
use headwater_tests::corpus::{self, CorpusSpec};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, Scope, TestEnvironment, contents};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;

const VERSION: &str = "6.0.5";
/// The cache of a realistic server; tests use smaller ones.
const CACHE_MIB: u32 = 2048;

#[tokio::main]
async fn main() -> Result<()> {
    let scale: f64 = std::env::args()
        .nth(1)
        .map_or(Ok(1.0), |text| text.parse())
        .context("a scale, such as 0.1")?;
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(
            ReplicaSetSpec::single(VERSION)
                .not_replayable()
                .oplog_mib(4096)
                .cache_mib(CACHE_MIB),
        )
        .await?;
    let made = corpus::fill(&source.uri(), CorpusSpec { seed: 1, scale }).await?;
    println!("| what | figure |\n|---|---|");
    row(
        "corpus",
        format!("{} documents, {:.2} GB of BSON", made.documents, gb(made.bytes)),
    );

    let dump = baseline(&env, &source).await?;
    let mut headwater = env.headwater()?;
    initial_sync(&mut headwater, &source, &dump).await?;
    memory(&mut headwater, "peak of the sync")?;

    let mut random = StdRng::seed_from_u64(7);
    for percent in [0, 1, 10] {
        let changed = change(&source, percent, &mut random).await?;
        until_stored(&headwater, source.mark("changed").await?).await?;
        snapshot(
            &headwater,
            &format!("{percent} % of documents changed at random"),
            changed,
        )
        .await?;
    }
    for percent in [1, 10] {
        let added = append(&source, percent, &mut random).await?;
        until_stored(&headwater, source.mark("appended").await?).await?;
        snapshot(&headwater, &format!("{percent} % of documents appended"), added).await?;
    }
    lag(&source, &headwater).await?;
    catch_up(&source, &mut headwater, scale).await?;
    plain_copy(&env, &source).await?;
    restore(&env, &source, &headwater).await?;
    memory(&mut headwater, "peak of the run")
}

/// What a plain dump takes.
struct Baseline {
    seconds: f64,
    processor_seconds: f64,
    bytes: u64,
}

async fn baseline(env: &TestEnvironment, source: &ReplicaSet) -> Result<Baseline> {
    let database = source.client().database(corpus::DATABASE);
    // Otherwise the first reader would compete with the server's checkpoint of the generated data.
    source
        .client()
        .database("admin")
        .run_command(doc! { "fsync": 1 })
        .await?;
    let began = now();
    plain_dump::scan(&database, None).await?;
    let scan = began.elapsed().as_secs_f64();
    row("bare scan of the source by four cursors", format!("{scan:.1} s"));
    let (began, used) = (now(), usage::processor_seconds("self")?);
    let bytes = plain_dump::dump(&database, env.path()).await?;
    let (seconds, processor_seconds) = (began.elapsed().as_secs_f64(), usage::processor_seconds("self")? - used);
    row(
        "plain dump",
        format!(
            "{seconds:.1} s = {:.2} × the scan, {processor_seconds:.1} s of processor time, {:.2} GB",
            seconds / scan,
            gb(bytes)
        ),
    );
    Ok(Baseline {
        seconds,
        processor_seconds,
        bytes,
    })
}

async fn initial_sync(headwater: &mut Headwater, source: &ReplicaSet, dump: &Baseline) -> Result<()> {
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let (store, mut peak, began) = (headwater.node_folder().join("store"), 0, now());
    let sync = async {
        headwater
            .json(&["deployment", "add", "bench", "--uri", &source.uri()])
            .await?;
        headwater
            .until("the transfer", &["status"], |status| phase_past(status, "transferring"))
            .await?;
        against("transfer", began.elapsed().as_secs_f64(), "s", dump.seconds);
        headwater
            .until("the first restorable point", &["status"], complete)
            .await
    };
    tokio::select! {
        ended = sync => ended?,
        never = usage::watch_peak(&store, &mut peak) => match never {},
    }
    against(
        "until the first restorable point",
        began.elapsed().as_secs_f64(),
        "s",
        dump.seconds,
    );
    for (role, id) in [("daemon", headwater.daemon()?.id()), ("agent", headwater.agent()?.id())] {
        against(
            &format!("processor time of the {role}"),
            usage::processor_seconds(id)?,
            "s",
            dump.processor_seconds,
        );
    }
    headwater.json(&["snapshot", "take", "bench", "--wait"]).await?;
    against("greatest size of the store", gb(peak), "GB", gb(dump.bytes));
    against(
        "size of the store afterwards",
        gb(usage::stored_bytes(&store)),
        "GB",
        gb(dump.bytes),
    );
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
async fn append(source: &ReplicaSet, percent: u64, random: &mut StdRng) -> Result<u64> {
    let collection = largest(source).await?;
    let into = collection.clone_with_type::<RawDocumentBuf>();
    let count = collection.estimated_document_count().await? * percent / 100;
    let mut found = collection.find(doc! {}).limit(i64::try_from(count)?).await?;
    let (mut bytes, mut batch) = (0, Vec::new());
    while let Some(mut document) = found.try_next().await? {
        document.insert("_id", bson::oid::ObjectId::new());
        document.insert("appended", random.r#gen::<i32>());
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
    headwater.daemon()?.kill()?;
    let collection = source.client().database("bench").collection("small");
    let entries = (2_000_000.0 * scale) as u64;
    for first in (0..entries).step_by(10_000) {
        let documents: Vec<_> = (first..(first + 10_000).min(entries))
            .map(|n| doc! { "_id": n as i64, "text": "some small document", "n": n as i64 })
            .collect();
        collection.insert_many(documents).await?;
    }
    let end = source.mark("end of the outage").await?;
    let began = now();
    headwater.start_daemon().await?;
    until_stored(headwater, end).await?;
    let stored = began.elapsed().as_secs_f64();
    headwater
        .until("the last entry in the head", &["status"], |s| {
            (ts(s.pointer("/replica_sets/0/applied")?)? >= end).then_some(())
        })
        .await?;
    let applied = began.elapsed().as_secs_f64();
    row(
        "catching up after an outage of the daemon, its start included",
        format!(
            "{entries} entries, shipped after {stored:.1} s, applied after {applied:.1} s: {:.0} entries/s",
            entries as f64 / applied
        ),
    );
    Ok(())
}

/// The baseline for restores: the driver reads the source and inserts, four collections at a time, and then creates the
/// indexes.
async fn plain_copy(env: &TestEnvironment, source: &ReplicaSet) -> Result<()> {
    let target = env
        .replica_set(ReplicaSetSpec::single(VERSION).not_replayable().cache_mib(CACHE_MIB))
        .await?;
    let began = now();
    let database = source.client().database(corpus::DATABASE);
    let copies = database.list_collection_names().await?.into_iter().map(|name| {
        let from = database.collection::<RawDocumentBuf>(&name);
        let into = target
            .client()
            .database(corpus::DATABASE)
            .collection::<RawDocumentBuf>(&name);
        async move {
            let mut found = from.find(doc! {}).batch_size(1000).await?;
            let mut batch = Vec::new();
            while let Some(document) = found.try_next().await? {
                batch.push(document);
                if batch.len() == 1000 {
                    into.insert_many(batch.drain(..)).await?;
                }
            }
            if !batch.is_empty() {
                into.insert_many(batch).await?;
            }
            let indexes: Vec<_> = from.list_indexes().await?.try_collect().await?;
            into.create_indexes(indexes).await?;
            anyhow::Ok(())
        }
    });
    futures::stream::iter(copies)
        .buffer_unordered(4)
        .try_collect::<Vec<()>>()
        .await?;
    let took = began.elapsed().as_secs_f64();
    let bytes = data_bytes(&target).await?;
    row(
        "plain copy by the driver, four collections at once, indexes at the end",
        format!("{took:.1} s, {:.0} MB/s", bytes as f64 / 1e6 / took),
    );
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "this program measures real time")]
fn now() -> Instant {
    Instant::now()
}

fn row(what: &str, figure: String) {
    println!("| {what} | {figure} |");
}

fn gb(bytes: u64) -> f64 {
    bytes as f64 / 1e9
}

fn against(what: &str, measured: f64, unit: &str, of_dump: f64) {
    row(
        &format!("initial sync, {what}"),
        format!("{measured:.2} {unit} = {:.2} × the plain dump", measured / of_dump),
    );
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
async fn change(source: &ReplicaSet, percent: u32, random: &mut StdRng) -> Result<u64> {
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
    let chosen: Vec<_> = ids.into_iter().filter(|_| random.gen_range(0..100) < percent).collect();
    for some in chosen.chunks(1000) {
        let ids: Vec<_> = some.iter().filter_map(|d| d.get("_id").cloned()).collect();
        let filter = doc! { "_id": { "$in": ids } };
        collection
            .update_many(filter.clone(), doc! { "$set": { "changed": random.r#gen::<i32>() } })
            .await?;
        let changed: Vec<RawDocumentBuf> = collection.clone_with_type().find(filter).await?.try_collect().await?;
        bytes += changed.iter().map(|d| d.as_bytes().len() as u64).sum::<u64>();
    }
    Ok(bytes)
}

/// Measures the time from the answer of a majority write until the command line shows its entry as restorable.
async fn lag(source: &ReplicaSet, headwater: &Headwater) -> Result<()> {
    let mut waits = Vec::new();
    for _ in 0..40 {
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

async fn restore(env: &TestEnvironment, source: &ReplicaSet, headwater: &Headwater) -> Result<()> {
    let end = source.mark("end").await?;
    until_stored(headwater, end).await?;
    let target = env
        .replica_set(ReplicaSetSpec::single(VERSION).not_replayable().cache_mib(CACHE_MIB))
        .await?;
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
    let bytes = data_bytes(&target).await?;
    row(
        "restore to a server, indexes included",
        format!(
            "{:.1} s, {:.0} MB/s",
            took.as_secs_f64(),
            bytes as f64 / 1e6 / took.as_secs_f64()
        ),
    );
    let equal = contents::hashes(source.client(), Scope::Users).await?
        == contents::hashes(target.client(), Scope::Users).await?;
    ensure!(equal, "dbHash of source and target differ");
    row("dbHash of source and target", "equal".to_owned());
    Ok(())
}

fn memory(headwater: &mut Headwater, of: &str) -> Result<()> {
    for (role, id) in [("daemon", headwater.daemon()?.id()), ("agent", headwater.agent()?.id())] {
        let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        row(
            &format!("memory of the {role}, {of}"),
            peak.unwrap_or("unknown").trim().to_owned(),
        );
    }
    Ok(())
}

fn phase_past(status: &Value, phase: &str) -> Option<()> {
    let now = status.pointer("/replica_sets/0/phase")?.as_str()?;
    (now != "starting" && now != phase).then_some(())
}

fn complete(status: &Value) -> Option<()> {
    let set = status.pointer("/replica_sets/0")?;
    (set.get("phase")?.as_str()? == "complete" && !set.get("restorable")?.is_null()).then_some(())
}

fn stored(status: &Value) -> Option<Ts> {
    ts(status.pointer("/replica_sets/0/restorable/to")?)
}

fn ts(value: &Value) -> Option<Ts> {
    Some(Ts::new(
        u32::try_from(value.get("t")?.as_u64()?).ok()?,
        u32::try_from(value.get("i")?.as_u64()?).ok()?,
    ))
}

async fn until_stored(headwater: &Headwater, ts: Ts) -> Result<()> {
    headwater
        .until("the last entry in the oplog store", &["status"], |s| {
            (stored(s)? >= ts).then_some(())
        })
        .await
}

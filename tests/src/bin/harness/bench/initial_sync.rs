//! An initial sync against `mongodump | zstd` of the same data.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_oplog::raw::split_document;
use headwater_tests::opened::output_of;
use headwater_tests::{Headwater, Process, ReplicaSet, TestEnvironment, corpus, usage};

use super::comparison::Program;
use super::report::{gb, memory, now, row, spread, timed, until_restorable};

/// Dump and sync alternate so often, because the speed of a virtual machine changes by a fifth from one minute to the next.
pub const ROUNDS: usize = 3;

/// What is compared, with its unit and the aim for its ratio.
pub const FIGURES: [(&str, &str, f64); 4] = [
    ("time until the first restorable point", "s", 1.0),
    ("processor time of daemon and agent", "s", 1.0),
    ("processor time of the source", "s", 1.1),
    ("greatest size of the store", "GB", 1.0),
];

/// The [`FIGURES`] of a dump or of an initial sync.
pub type Cost = [f64; FIGURES.len()];

/// Measures, and returns daemon and agent with the complete backup `bench`. The programs in `HEADWATER_BENCH_OTHERS`, such as older
/// releases, take turns with it. Each sync is compared with a dump just before it.
pub async fn measure(env: &TestEnvironment, source: &ReplicaSet) -> Result<Headwater> {
    // The stored oplog begins with the newest entry, which would be a huge document.
    source.mark("filled").await?;
    // Otherwise the first reader would compete with the server's checkpoint of the generated data.
    source
        .client()
        .database("admin")
        .run_command(doc! { "fsync": 1 })
        .await?;
    let content = content_of_source(source).await?;
    let mut others = Vec::from_iter(Program::others().into_iter().map(|program| (program, Vec::new())));
    let mut rounds = Vec::new();
    let (mut headwater, first) = loop {
        for (program, rounds) in &mut others {
            let dump = mongodump(env, source).await?;
            let mut other = program.headwater(env)?;
            rounds.push((sync(&mut other, source).await?.1, dump));
            remove(other)?;
        }

        let dump = mongodump(env, source).await?;
        let mut headwater = env.headwater()?;
        let (first, cost) = sync(&mut headwater, source).await?;
        rounds.push((cost, dump));
        if rounds.len() == ROUNDS {
            break (headwater, first);
        }
        remove(headwater)?;
    };
    report("", &rounds);
    for (program, rounds) in others {
        report(&format!("{}: ", program.name), &rounds);
    }
    memory(&mut headwater, "peak of the sync")?;
    ensure!(
        content_of_restore(&headwater, first).await? == content,
        "the restore differs from the source"
    );
    row(
        "documents of a restore to the first instant and of the source",
        "equal".to_owned(),
    );
    Ok(headwater)
}

/// Stops daemon and agent, and deletes their files.
pub fn remove(headwater: Headwater) -> Result<()> {
    let folder = headwater.folder().to_owned();
    drop(headwater);
    Ok(std::fs::remove_dir_all(folder)?)
}

/// Each round has the cost of a sync, and that of a dump.
fn report(of: &str, rounds: &[(Cost, Cost)]) {
    for (n, (what, unit, aim)) in FIGURES.into_iter().enumerate() {
        let own = spread(rounds.iter().map(|(own, _)| own[n]).collect(), unit);
        let ratio = spread(
            rounds.iter().map(|(own, dump)| own[n] / dump[n]).collect(),
            "× mongodump",
        );
        row(&format!("{of}{what}"), format!("{own} = {ratio}; aim: {aim:.1} ×"));
    }
}

/// The same while the server runs for a quarter of the time only, so that it sets the pace as a remote one does.
pub async fn measure_limited(env: &TestEnvironment, source: &ReplicaSet) -> Result<()> {
    let server = source.member(0).process().context("the source does not run")?;
    let script = "while kill -STOP $0; do sleep 0.06; kill -CONT $0; sleep 0.02; done";
    let mut limit = Process::start(
        "limit",
        Command::new("sh").args(["-c", script, &server.id().to_string()]),
    )?;
    let measured = measure(env, source).await;
    limit.kill()?;
    measured.and(server.resume())
}

/// What a compressed and durable dump costs.
pub async fn mongodump(env: &TestEnvironment, source: &ReplicaSet) -> Result<Cost> {
    let script =
        r#"set -o pipefail; "$3" --quiet --uri "$0" --db "$1" -j 4 --archive | zstd -1 -T2 >"$2" && sync "$2""#;
    let (tool, file) = (
        xtask::tools::program("mongodump")?,
        tempfile::NamedTempFile::new_in(env.path())?,
    );
    let (began, used, served) = (now(), usage::children_seconds()?, usage::server_seconds(source)?);
    let arguments = [
        "-c",
        script,
        &source.uri(),
        corpus::DATABASE,
        &file.path().to_string_lossy(),
        &tool.to_string_lossy(),
    ];
    output_of(Command::new("bash"), &arguments)
        .await
        .context("the benchmark needs zstd on the PATH")?;
    Ok([
        began.elapsed().as_secs_f64(),
        usage::children_seconds()? - used,
        usage::server_seconds(source)? - served,
        gb(file.path().metadata()?.len()),
    ])
}

/// Starts daemon and agent, and adds the deployment `bench`. Returns the first restorable point, and what it took to reach it.
pub async fn sync(headwater: &mut Headwater, source: &ReplicaSet) -> Result<(Ts, Cost)> {
    sync_by(headwater, source, &source.uri()).await
}

/// The same with another connection string of the source.
pub async fn sync_by(headwater: &mut Headwater, source: &ReplicaSet, uri: &str) -> Result<(Ts, Cost)> {
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    // Agents run before a deployment is added, and wait for orders.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let (store, mut peak) = (headwater.node_folder().join("store"), 0);
    let (served, began) = (usage::server_seconds(source)?, now());
    headwater.json(&["deployment", "add", "bench", "--uri", uri]).await?;
    let first = tokio::select! {
        first = until_restorable(headwater) => first?,
        never = usage::watch_peak(&store, &mut peak) => never,
    };
    let cost = [
        began.elapsed().as_secs_f64(),
        usage::processor_seconds(headwater.daemon()?.id())? + usage::processor_seconds(headwater.agent()?.id())?,
        usage::server_seconds(source)? - served,
        gb(peak.max(usage::stored_bytes(&store))),
    ];
    Ok((first, cost))
}

/// The sum of the checksums of documents, which does not depend on their order.
fn content(mut documents: &[u8]) -> Result<u128> {
    let mut sum = 0;
    while !documents.is_empty() {
        let (document, rest) = split_document(documents)?;
        sum += u128::from(headwater_block::leaves::checksum(document));
        documents = rest;
    }
    Ok(sum)
}

/// The [`content`] of all collections.
pub async fn content_of_source(source: &ReplicaSet) -> Result<u128> {
    let (database, mut sum) = (source.client().database(corpus::DATABASE), 0);
    for name in database.list_collection_names().await? {
        let mut cursor = database.collection::<bson::Document>(&name).find(doc! {}).await?;
        while cursor.advance().await? {
            sum += content(cursor.current().as_bytes())?;
        }
    }
    Ok(sum)
}

async fn content_of_restore(headwater: &Headwater, at: Ts) -> Result<u128> {
    let folder = tempfile::tempdir_in(headwater.folder())?;
    let to = folder.path().join("dump");
    let (_, seconds) = timed(headwater, &format!("restore bench --at {at} --to-dir {}", to.display())).await?;
    row("restore to a dump directory", format!("{seconds:.1} s"));
    content_of_dump(&to)
}

/// The [`content`] of a dump directory.
pub fn content_of_dump(dump: &Path) -> Result<u128> {
    let mut sum = 0;
    for file in std::fs::read_dir(dump.join(corpus::DATABASE))? {
        let file = file?.path();
        if file.extension().is_some_and(|end| end == "bson") {
            sum += content(&std::fs::read(file)?)?;
        }
    }
    Ok(sum)
}

//! An initial sync against a plain dump of the same data, and against mongodump.

use std::hash::{DefaultHasher, Hasher};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_oplog::raw::split_document;
use headwater_tests::{Headwater, Process, ReplicaSet, TestEnvironment, corpus, usage};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::plain_dump;
use crate::report::{gb, memory, now, row, ts, until_status};

/// Dump and sync alternate so often, because the speed of a virtual machine changes by a fifth from one minute to the next.
const ROUNDS: usize = 3;

/// What a plain dump or an initial sync takes.
struct Cost {
    seconds: f64,
    processor_seconds: f64,
    bytes: u64,
}

/// Measures, and returns daemon and agent with the complete backup `bench`.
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
    let mut ratios = Vec::new();
    let (headwater, first, dump) = loop {
        row("**round**", (ratios.len() + 1).to_string());
        let dump = baseline(env, source).await?;
        let mut headwater = env.headwater()?;
        let (first, cost) = sync(&mut headwater, source, &dump).await?;
        memory(&mut headwater, "peak of the sync")?;
        ratios.push((
            cost.seconds / dump.seconds,
            cost.processor_seconds / dump.processor_seconds,
        ));
        if ratios.len() == ROUNDS {
            break (headwater, first, dump);
        }
        let folder = headwater.folder().to_owned();
        drop(headwater);
        std::fs::remove_dir_all(folder)?;
    };
    let (times, processor_times) = ratios.into_iter().unzip();
    median("**time** until the first restorable point", times);
    median("**processor time** of daemon and agent", processor_times);
    mongodump(env, source, &dump).await?;
    ensure!(
        content_of_restore(&headwater, first, &dump).await? == content,
        "the restore differs from the source"
    );
    row(
        "documents of a restore to the first instant and of the source",
        "equal".to_owned(),
    );
    Ok(headwater)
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

async fn baseline(env: &TestEnvironment, source: &ReplicaSet) -> Result<Cost> {
    let database = source.client().database(corpus::DATABASE);
    let began = now();
    plain_dump::scan(&database, None).await?;
    let scan = began.elapsed().as_secs_f64();
    row("bare scan of the source by four cursors", format!("{scan:.1} s"));
    let (began, used, served) = (now(), usage::processor_seconds("self")?, usage::server_seconds(source)?);
    let bytes = plain_dump::dump(&database, env.path()).await?;
    let (seconds, processor_seconds) = (began.elapsed().as_secs_f64(), usage::processor_seconds("self")? - used);
    row(
        "plain dump",
        format!(
            "{seconds:.1} s = {:.2} × the scan, {processor_seconds:.1} s of processor time and {:.1} s at the source, {:.3} GB",
            seconds / scan,
            usage::server_seconds(source)? - served,
            gb(bytes)
        ),
    );
    Ok(Cost {
        seconds,
        processor_seconds,
        bytes,
    })
}

/// The peer, if this machine has `zstd`.
async fn mongodump(env: &TestEnvironment, source: &ReplicaSet, dump: &Cost) -> Result<()> {
    let what = "mongodump of four collections at once, through `zstd -1 -T2`";
    let script =
        r#"set -o pipefail; "$3" --quiet --uri "$0" --db "$1" -j 4 --archive | zstd -1 -T2 >"$2" && sync "$2""#;
    let tool = std::process::Command::new(xtask::tools::program("mongodump")?);
    let (file, began) = (tempfile::NamedTempFile::new_in(env.path())?, now());
    let mut command = tokio::process::Command::new("bash");
    let ended = command
        .args(["-c", script, &source.uri(), corpus::DATABASE])
        .arg(file.path())
        .arg(tool.get_program())
        .output()
        .await?;
    match ended.status.success() {
        true => against(what, began.elapsed().as_secs_f64(), "s", dump.seconds),
        false => row(
            what,
            format!("not run: {}", String::from_utf8_lossy(&ended.stderr).replace('\n', " ")),
        ),
    }
    Ok(())
}

/// Returns the first restorable instant, and what it took to reach it.
async fn sync(headwater: &mut Headwater, source: &ReplicaSet, dump: &Cost) -> Result<(Ts, Cost)> {
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    // Agents run before a deployment is added, and wait for orders.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let (store, mut peak) = (headwater.node_folder().join("store"), 0);
    let (served, began) = (usage::server_seconds(source)?, now());
    let elapsed = |what: &str| against(what, began.elapsed().as_secs_f64(), "s", dump.seconds);
    let sync = async {
        headwater
            .json(&["deployment", "add", "bench", "--uri", &source.uri()])
            .await?;
        until_status(headwater, |set| phase_past(set, "starting")).await?;
        elapsed("initial sync, until the transfer begins");
        until_status(headwater, |set| phase_past(set, "transferring")).await?;
        elapsed("initial sync, until the transfer ends");
        until_status(headwater, |set| ts(&set["restorable"]["from"])).await
    };
    let first = tokio::select! {
        first = sync => first?,
        never = usage::watch_peak(&store, &mut peak) => match never {},
    };
    let seconds = began.elapsed().as_secs_f64();
    elapsed("initial sync, until the first restorable point");
    let daemon = usage::processor_seconds(headwater.daemon()?.id())?;
    let agent = usage::processor_seconds(headwater.agent()?.id())?;
    for (of, seconds) in [("the daemon", daemon), ("the agent", agent), ("both", daemon + agent)] {
        against(&format!("processor time of {of}"), seconds, "s", dump.processor_seconds);
    }
    row(
        "processor time of the source",
        format!("{:.1} s", usage::server_seconds(source)? - served),
    );
    let stored = usage::stored_bytes(&store);
    let cost = Cost {
        seconds,
        processor_seconds: daemon + agent,
        bytes: peak.max(stored),
    };
    against("greatest size of the store", gb(cost.bytes), "GB", gb(dump.bytes));
    against("size of the store afterwards", gb(stored), "GB", gb(dump.bytes));
    Ok((first, cost))
}

fn median(what: &str, mut ratios: Vec<f64>) {
    let median = usage::median(&mut ratios);
    let (least, most) = (ratios[0], ratios[ratios.len() - 1]);
    row(
        what,
        format!("median {median:.2} × the plain dump, from {least:.2} to {most:.2}"),
    );
}

fn phase_past(set: &Value, phase: &str) -> Option<()> {
    let now = set["phase"].as_str()?;
    (now != "starting" && now != phase).then_some(())
}

fn against(what: &str, measured: f64, unit: &str, of_dump: f64) {
    row(
        what,
        format!("{measured:.2} {unit} = {:.2} × the plain dump", measured / of_dump),
    );
}

/// The sum of the hashes of documents, which does not depend on their order.
fn content(mut documents: &[u8]) -> Result<u128> {
    let mut sum = 0;
    while !documents.is_empty() {
        let (mut hasher, (document, rest)) = (DefaultHasher::new(), split_document(documents)?);
        hasher.write(document);
        (sum, documents) = (sum + u128::from(hasher.finish()), rest);
    }
    Ok(sum)
}

async fn content_of_source(source: &ReplicaSet) -> Result<u128> {
    let (sender, mut pieces) = mpsc::channel::<Vec<u8>>(1);
    let summing = async {
        let mut sum = 0;
        while let Some(piece) = pieces.recv().await {
            sum += content(&piece)?;
        }
        Ok(sum)
    };
    let database = source.client().database(corpus::DATABASE);
    Ok(tokio::try_join!(plain_dump::scan(&database, Some(sender)), summing)?.1)
}

async fn content_of_restore(headwater: &Headwater, at: Ts, dump: &Cost) -> Result<u128> {
    let folder = tempfile::tempdir_in(headwater.folder())?;
    let (to, at, began) = (folder.path().join("dump"), at.to_string(), now());
    let done = headwater
        .run(["restore", "bench", "--at", &at, "--to-dir", &to.to_string_lossy()])
        .await?;
    ensure!(done.code == 0, "the restore failed:\n{}", done.stderr);
    against(
        "restore to a directory",
        began.elapsed().as_secs_f64(),
        "s",
        dump.seconds,
    );
    let mut sum = 0;
    for file in std::fs::read_dir(to.join(corpus::DATABASE))? {
        let file = file?.path();
        if file.extension().is_some_and(|end| end == "bson") {
            sum += content(&std::fs::read(file)?)?;
        }
    }
    Ok(sum)
}

//! The time until a server takes writes with all indexes: by a data directory, by a copy of its files, and by mongorestore.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::opened::output_of;
use headwater_tests::{Headwater, Mongod, MongodSpec, ReplicaSet, Scope, TestEnvironment, contents, corpus, usage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::report::{gb, now, row, spread};
use super::{CACHE_MIB, until_stored};

/// The short ways are measured so often; mongorestore takes long enough to even out by itself.
const ROUNDS: usize = 3;
const CHAT: &str = "chat";
/// At scale 1. A server needs about a minute for the indexes of so many.
const MESSAGES: f64 = 1_000_000.0;

/// Every document is masked, and every filter keeps all, so the directory has as much to write.
pub const RULES: &str = r#"
secretFile: rules.secret
rules:
  - {ns: company.customers, mask: {_id: hash, email: email, name.last: hash, address.street: remove}}
  - {ns: company.orders, filter: "{customer: {$gte: 0}}", mask: {customer: hash, remark: {set: null}}}
  - {ns: company.events, mask: {user: hash}}
  - {ns: company.articles, mask: {title: hash}}
  - {ns: company.pictures, mask: {article: hash}}
  - {ns: company.settings, mask: {value: hash}}
"#;

/// Every target is a standalone server, which spares mongorestore the oplog.
pub async fn measure(
    env: &TestEnvironment,
    source: &ReplicaSet,
    headwater: &mut Headwater,
    rules: Option<&str>,
) -> Result<()> {
    let end = source.mark("end").await?;
    until_stored(headwater, end).await?;
    let peer = {
        let folder = tempfile::tempdir_in(env.path())?;
        let target = taking_writes(folder.path()).await?;
        mongorestore(env, source, &target.uri()).await?
    };
    row(
        "mongorestore of four collections with four workers each, indexes included",
        format!("{peer:.1} s"),
    );
    let (mut restores, mut copies, mut with_rules) = (Vec::new(), Vec::new(), Vec::new());
    let file = env.path().join("rules.yaml");
    std::fs::write(&file, rules.unwrap_or_default())?;
    std::fs::write(env.path().join("rules.secret"), "a secret for the benchmark")?;
    for round in 1..=ROUNDS {
        let (restored, copied) = (tempfile::tempdir_in(env.path())?, tempfile::tempdir_in(env.path())?);
        let data = restored.path().join("data");
        let writing = write(headwater, &end.to_string(), &data, &[]).await?;
        if rules.is_some() {
            let (masked, options) = (tempfile::tempdir_in(env.path())?, ["--rules", &file.to_string_lossy()]);
            with_rules.push(write(headwater, &end.to_string(), masked.path(), &options).await? / writing);
        }
        let began = now();
        let script = [
            "-c",
            r#"cp -r --reflink=never "$0" "$1" && sync -f "$1""#,
            &data.to_string_lossy(),
            &copied.path().to_string_lossy(),
        ];
        output_of(std::process::Command::new("sh"), &script).await?;
        drop(taking_writes(copied.path()).await?);
        copies.push(began.elapsed().as_secs_f64());
        let began = now();
        let server = taking_writes(restored.path()).await?;
        restores.push(writing + began.elapsed().as_secs_f64());
        if round == ROUNDS {
            let hashes = tokio::try_join!(
                contents::hashes(source.client(), Scope::Users),
                contents::hashes(server.client(), Scope::Users)
            )?;
            ensure!(hashes.0 == hashes.1, "dbHash of source and directory differ");
            row("dbHash of source and directory", "equal".to_owned());
        }
    }
    if rules.is_some() {
        let ratio = spread(with_rules, "× of the time without");
        row("writing it with rules on every collection", ratio);
    }
    for (what, mut seconds) in [("**data directory**", restores), ("plain copy of its files", copies)] {
        let (median, least, most) = (usage::median(&mut seconds), seconds[0], seconds[ROUNDS - 1]);
        row(
            &format!("{what}, until a server takes writes"),
            format!(
                "median {median:.1} s ({least:.1} to {most:.1}) = {:.3} × mongorestore",
                median / peer
            ),
        );
    }
    Ok(())
}

/// The same for chat messages with indexes that only a server can build: `--mongod` against mongorestore.
pub async fn measure_server_built(
    env: &TestEnvironment,
    source: &ReplicaSet,
    headwater: &Headwater,
    scale: f64,
) -> Result<()> {
    let (database, mut rng) = (source.client().database(CHAT), SmallRng::seed_from_u64(1));
    let count = (MESSAGES * scale) as u32;
    let message = |id: u32| {
        let words: Vec<String> = (0..20)
            .map(|_| format!("word{}", rng.random_range(0..20_000)))
            .collect();
        let place = [rng.random_range(-180.0..180.0), rng.random_range(-90.0..90.0)];
        doc! { "_id": id, "mail": format!("User{id}@example.org"), "text": words.join(" "), "place": place.to_vec() }
    };
    database
        .collection("messages")
        .insert_many((0..count).map(message))
        .await?;
    let indexes = vec![
        doc! { "key": { "mail": 1 }, "name": "mail", "unique": true, "collation": { "locale": "en", "strength": 2 } },
        doc! { "key": { "text": "text" }, "name": "text" },
        doc! { "key": { "place": "2dsphere" }, "name": "place" },
    ];
    database
        .run_command(doc! { "createIndexes": "messages", "indexes": indexes })
        .await?;
    let end = source.mark("chat").await?;
    until_stored(headwater, end).await?;
    let peer = {
        let folder = tempfile::tempdir_in(env.path())?;
        let target = taking_writes(folder.path()).await?;
        mongorestore_of(env, source, CHAT, &target.uri()).await?
    };
    let (folder, programs) = (
        tempfile::tempdir_in(env.path())?,
        xtask::mongod::install(source.release())?,
    );
    let (data, began) = (folder.path().join("data"), now());
    let (at, only) = (end.to_string(), format!("{CHAT}.*"));
    let restore = [
        "restore",
        "bench",
        "--at",
        &at,
        "--ns-include",
        &only,
        "--mongod",
        &programs.to_string_lossy(),
    ];
    headwater
        .json(&[&restore[..], &["--to-dbpath", &data.to_string_lossy()]].concat())
        .await?;
    drop(taking_writes(folder.path()).await?);
    let seconds = began.elapsed().as_secs_f64();
    row(
        &format!("**data directory** of {count} messages with a unique collated, a text and a 2dsphere index"),
        format!("{seconds:.1} s = {:.2} × mongorestore ({peer:.1} s)", seconds / peer),
    );
    Ok(())
}

/// Starts a standalone server on the directory `data` in `folder`, and writes to it.
pub async fn taking_writes(folder: &Path) -> Result<Mongod> {
    let spec = MongodSpec {
        cache_mib: CACHE_MIB,
        ..MongodSpec::default()
    };
    let server = Mongod::start(spec, folder.to_owned()).await?;
    server
        .client()
        .database("admin")
        .collection("probe")
        .insert_one(doc! {})
        .await?;
    Ok(server)
}

/// Returns the seconds of the restore. Its exit code 0 says that it has written all indexes.
pub async fn write(headwater: &mut Headwater, at: &str, data: &Path, options: &[&str]) -> Result<f64> {
    let daemon = headwater.daemon()?.id();
    let (served, began) = (usage::processor_seconds(daemon)?, now());
    let mut command = tokio::process::Command::from(headwater.command([
        "restore",
        "bench",
        "--at",
        at,
        "--skip-space-check",
        "--to-dbpath",
    ]));
    let mut child = command
        .arg(data)
        .args(options)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let (id, mut memory, mut used) = (child.id().context("the restore has ended")?, 0, 0.0);
    while tokio::time::timeout(Duration::from_millis(50), child.wait())
        .await
        .is_err()
    {
        memory = usage::memory_kib(id, "VmHWM").map_or(memory, |kib| kib >> 10);
        used = usage::processor_seconds(id).unwrap_or(used);
    }
    let (seconds, ended) = (began.elapsed().as_secs_f64(), child.wait_with_output().await?);
    ensure!(
        ended.status.success(),
        "the restore failed:\n{}",
        String::from_utf8_lossy(&ended.stderr)
    );
    let (size, served) = (
        gb(usage::stored_bytes(data)),
        usage::processor_seconds(daemon)? - served,
    );
    row(
        "restore to a data directory",
        format!(
            "{seconds:.1} s, {size:.2} GB; processor time: {used:.1} s of the command, {served:.1} s of the daemon; memory: {memory} MiB"
        ),
    );
    Ok(seconds)
}

/// Returns the seconds of a restore from an uncompressed dump into a running server.
pub async fn mongorestore(env: &TestEnvironment, source: &ReplicaSet, target: &str) -> Result<f64> {
    mongorestore_of(env, source, corpus::DATABASE, target).await
}

async fn mongorestore_of(env: &TestEnvironment, source: &ReplicaSet, database: &str, target: &str) -> Result<f64> {
    let folder = tempfile::tempdir_in(env.path())?;
    let dump = folder.path().join("dump").display().to_string();
    let tool = |name: &str| xtask::tools::program(name).map(std::process::Command::new);
    output_of(
        tool("mongodump")?,
        &["--uri", &source.uri(), "--db", database, "--out", &dump],
    )
    .await?;
    output_of(std::process::Command::new("sync"), &["-f", &dump]).await?;
    let began = now();
    output_of(
        tool("mongorestore")?,
        &[
            "--uri",
            target,
            "-j",
            "4",
            "--numInsertionWorkersPerCollection",
            "4",
            "--dir",
            &dump,
        ],
    )
    .await?;
    Ok(began.elapsed().as_secs_f64())
}

//! Time and memory of each step in the life of a backup. Runs at two scales show how they grow with the data.

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::corpus::{self, Shape};
use headwater_tests::{Headwater, TestEnvironment, usage};

use super::generated_agent::GeneratedAgent;
use super::report::{memory, now, row, timed, until_status};
use super::{data_directory, initial_sync, until_stored, written_source};

/// Generated collections at scale 1, and the documents of each.
const COLLECTIONS: f64 = 10_000.0;
const CUSTOMERS: u64 = 20;

/// Scheduled checks would run beside the steps, and the default rate would set the time of the verification.
fn headwater(env: &TestEnvironment) -> Result<Headwater> {
    let off = ["FULL_SCAN", "RESTORE_TEST", "SOURCE"].map(|check| format!("HEADWATER_CHECKS_{check}_INTERVAL"));
    let unlimited = env.headwater()?.with_env("HEADWATER_CHECKS_READ_RATE", "64GiB");
    Ok(off
        .iter()
        .fold(unlimited, |headwater, name| headwater.with_env(name, "0s")))
}

/// With a genuine server, of whose customers one in a hundred is changed.
pub async fn of_source(shape: Shape, scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, mut headwater) = (written_source::start(&env, shape, scale).await?, headwater(&env)?);
    let (_, [seconds, _, _, stored]) = initial_sync::sync(&mut headwater, &source).await?;
    row("initial sync", format!("{seconds:.1} s, {stored:.2} GB"));
    memory(&mut headwater, "peak of the sync")?;
    let collections = corpus::collections(scale, shape);
    for (name, ..) in collections.iter().step_by(10) {
        let customers = source.client().database(corpus::DATABASE).collection::<Document>(name);
        customers
            .update_many(doc! { "_id": { "$mod": [100, 7] } }, doc! { "$inc": { "balance": 1 } })
            .await?;
    }
    let at = source.mark("changed").await?;
    maintain(&mut headwater, at).await?;
    // The disk need not hold both the source and its restore.
    let data = source.member(0).data();
    headwater.agent()?.kill()?;
    drop(source);
    std::fs::remove_dir_all(data)?;
    let restored = restore(&env, &mut headwater, at).await?;
    let server = data_directory::taking_writes(&restored).await?;
    for (name, count, _) in collections {
        let found = server.client().database(corpus::DATABASE).collection::<Document>(&name);
        ensure!(found.estimated_document_count().await? == count, "{name} is incomplete");
    }
    Ok(())
}

/// With generated collections, of which one in ten is changed.
pub async fn of_collections(scale: f64) -> Result<()> {
    let (env, collections) = (TestEnvironment::new().await?, (COLLECTIONS * scale) as u64);
    let mut headwater = headwater(&env)?;
    headwater.start_daemon().await?;
    println!("\n| generated | {collections} collections of {CUSTOMERS} documents |\n|---|---|");
    let (second, began) = (u32::try_from(jiff::Timestamp::now().as_second())?, now());
    let mut agent = GeneratedAgent::sync(&headwater, second, collections, CUSTOMERS).await?;
    step(
        &mut headwater,
        "initial sync, with generating the data",
        began.elapsed().as_secs_f64(),
    )?;
    let changed = Vec::from_iter((0..collections).step_by(10).map(|collection| (collection, 7)));
    let at = agent.update(&headwater, second, &changed).await?;
    maintain(&mut headwater, at).await?;
    restore(&env, &mut headwater, at).await.map(drop)
}

async fn maintain(headwater: &mut Headwater, at: Ts) -> Result<()> {
    until_stored(headwater, at).await?;
    until_status(headwater, |set| {
        (super::report::ts(&set["applied"])? >= at).then_some(())
    })
    .await?;
    // A generated source does not tell its position: the command waits for that in vain, and `--wait` would fail.
    let (taken, began) = (timed(headwater, "snapshot take bench").await?.0, now());
    let show = ["snapshot", "show", "bench", taken["id"].as_str().unwrap_or_default()];
    headwater
        .until("the snapshot", &show, |shown| (shown["complete"] == true).then_some(()))
        .await?;
    step(headwater, "snapshot", began.elapsed().as_secs_f64())?;
    for line in ["groom run bench", "verify data bench --full"] {
        let (_, seconds) = timed(headwater, line).await?;
        step(headwater, line, seconds)?;
    }
    Ok(())
}

/// Returns the folder that has the directory `data`.
async fn restore(env: &TestEnvironment, headwater: &mut Headwater, at: Ts) -> Result<std::path::PathBuf> {
    let folder = env.new_folder("restored")?;
    let seconds = data_directory::write(headwater, &at.to_string(), &folder.join("data"), &[]).await?;
    step(headwater, "restore --to-dbpath", seconds).map(|()| folder)
}

fn step(headwater: &mut Headwater, what: &str, seconds: f64) -> Result<()> {
    let peak = usage::memory_kib(headwater.daemon()?.id(), "VmHWM")? >> 10;
    row(
        what,
        format!("{seconds:.2} s; peak memory of the daemon so far: {peak} MiB"),
    );
    Ok(())
}

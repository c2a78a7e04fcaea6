//! The initial sync of the user's data from a warm and from a cold source, and its restore to a dump directory.

use std::process::Command;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_model::Ts;
use headwater_tests::opened::output_of;
use headwater_tests::{Headwater, ReplicaSet, TestEnvironment, usage};

use super::comparison::{Comparison, Program, rounds};
use super::initial_sync::{Cost, FIGURES, content_of_dump, content_of_source, mongodump, remove, sync};
use super::report::{now, timed};
use super::written_source;

/// A server fills four fifths of its cache, so this one holds about 4 GB of documents and their indexes.
pub const CACHE_MIB: u32 = 6144;

/// Lets all programs take turns. Each sync is compared with a dump just before it, since the speed of a virtual machine changes
/// within minutes.
pub async fn measure() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = written_source::start_own(&env, CACHE_MIB).await?;
    warm(&env, &source).await?.print();
    cold(&env, &mut source).await?.print();
    Ok(())
}

async fn warm(env: &TestEnvironment, source: &ReplicaSet) -> Result<Comparison> {
    // This also reads every document into the cache.
    let content = content_of_source(source).await?;
    source
        .client()
        .database("admin")
        .run_command(doc! { "fsync": 1 })
        .await?;

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        for program in Program::all() {
            let dump = mongodump(env, source).await?;
            let mut headwater = program.headwater(env)?;
            let (first, cost) = sync(&mut headwater, source).await?;
            add_sync(&mut figures, "warm", &program, cost, dump);

            let restored = restore(&mut figures, &program, &mut headwater, first).await?;
            ensure!(
                restored == content,
                "the restore of {} differs from the source",
                program.name
            );
            remove(headwater)?;
        }
    }
    Ok(figures)
}

async fn cold(env: &TestEnvironment, source: &mut ReplicaSet) -> Result<Comparison> {
    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        for program in Program::all() {
            empty_caches(source).await?;
            let dump = mongodump(env, source).await?;

            empty_caches(source).await?;
            let mut headwater = program.headwater(env)?;
            let (_, cost) = sync(&mut headwater, source).await?;
            add_sync(&mut figures, "cold", &program, cost, dump);
            remove(headwater)?;
        }
    }
    Ok(figures)
}

/// Restarts the server, and removes its files from the page cache.
async fn empty_caches(source: &mut ReplicaSet) -> Result<()> {
    source.restart_member(0).await?;
    source.reconnect().await?;
    source.mark("restarted").await?;

    // Only pages that are on the disk can be removed.
    let script =
        r#"sync -f "$0" && find "$0" -name '*.wt' -size +1M -exec dd if={} iflag=nocache count=0 status=none \;"#;
    let data = source.member(0).data();
    output_of(Command::new("sh"), &["-c", script, &data.to_string_lossy()]).await?;
    Ok(())
}

fn add_sync(figures: &mut Comparison, cache: &str, program: &Program, cost: Cost, dump: Cost) {
    for (number, (what, unit, _)) in FIGURES.into_iter().enumerate() {
        let figure = format!("{cache} sync, {what}");
        figures.add(&figure, program, cost[number], unit);
        figures.add(&figure, program, cost[number] / dump[number], "× mongodump");
    }
}

/// Measures a restore to a dump directory against a durable copy of that directory, and returns the hash of its documents.
async fn restore(figures: &mut Comparison, program: &Program, headwater: &mut Headwater, at: Ts) -> Result<u128> {
    let directory = tempfile::tempdir_in(headwater.folder())?;
    let dump = directory.path().join("dump");
    let daemon = headwater.daemon()?.id();

    let daemon_before = usage::processor_seconds(daemon)?;
    let command_before = usage::children_seconds()?;
    let (_, seconds) = timed(
        headwater,
        &format!("restore bench --at {at} --to-dir {}", dump.display()),
    )
    .await?;
    let of_daemon = usage::processor_seconds(daemon)? - daemon_before;
    let of_command = usage::children_seconds()? - command_before;

    // The hash comes first, so that the copy reads from the page cache whichever program has written the files.
    let content = content_of_dump(&dump)?;
    let script = r#"cp -r --reflink=never "$0" "$0.copy" && find "$0.copy" -exec sync {} +"#;
    let began = now();
    output_of(Command::new("sh"), &["-c", script, &dump.to_string_lossy()]).await?;
    let copy_seconds = began.elapsed().as_secs_f64();

    figures.add("restore to a dump", program, seconds, "s");
    figures.add("restore to a dump", program, seconds / copy_seconds, "× a copy");
    figures.add(
        "restore to a dump, processor time of the daemon",
        program,
        of_daemon,
        "s",
    );
    figures.add(
        "restore to a dump, processor time of the command",
        program,
        of_command,
        "s",
    );
    Ok(content)
}

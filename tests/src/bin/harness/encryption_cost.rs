//! Measures the cost of encryption at rest: `cargo xtask encryption-cost [ROUNDS] [SCALE]`. The same source is copied and
//! restored with and without encryption in turns, so that other load on the machine affects both.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use headwater_tests::corpus::{self, CorpusSpec};
use headwater_tests::usage::median;
use headwater_tests::verification::{restore_into, until_complete};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment};

pub async fn run(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.iter();
    let rounds: usize = arguments.next().map_or(Ok(3), |text| text.parse()).context("rounds")?;
    let scale: f64 = arguments
        .next()
        .map_or(Ok(0.1), |text| text.parse())
        .context("a scale")?;
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().not_replayable().oplog_mib(4096))
        .await?;
    let made = corpus::fill(&source.uri(), CorpusSpec { seed: 1, scale }).await?;
    println!(
        "{} documents, {:.2} GB of BSON",
        made.documents,
        made.bytes as f64 / 1e9
    );
    println!("| round | initial sync, plain | encrypted | restore, plain | encrypted |\n|---|---|---|---|---|");
    let mut all = [Vec::new(), Vec::new(), Vec::new(), Vec::new()];
    for round in 0..rounds {
        let mut took = [0.0; 4];
        // The second run of a round finds warmer caches, so the order changes with each round.
        for encrypted in [round % 2 == 1, round % 2 == 0] {
            let (copy, restore) = once(&env, &source, encrypted).await?;
            took[usize::from(encrypted)] = copy;
            took[2 + usize::from(encrypted)] = restore;
        }
        let [a, b, c, d] = took;
        println!("| {} | {a:.1} s | {b:.1} s | {c:.1} s | {d:.1} s |", round + 1);
        for (all, one) in all.iter_mut().zip(took) {
            all.push(one);
        }
    }
    let [a, b, c, d] = all.map(|mut times| median(&mut times));
    println!("| median | {a:.1} s | {b:.1} s | {c:.1} s | {d:.1} s |");
    println!(
        "cost: initial sync {:+.1} %, restore {:+.1} %",
        percent(a, b),
        percent(c, d)
    );
    Ok(())
}

fn percent(plain: f64, encrypted: f64) -> f64 {
    (encrypted / plain - 1.0) * 100.0
}

/// Seconds until the first restorable point, and seconds of a restore to a server.
async fn once(env: &TestEnvironment, source: &ReplicaSet, encrypted: bool) -> Result<(f64, f64)> {
    let keys = env.new_folder("keys")?.join("master.keys");
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &keys.display().to_string());
    let key = headwater.run(["key", "new"]).await?;
    ensure!(key.code == 0, "{}", key.stderr);
    std::fs::write(&keys, key.stdout)?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let flag = if encrypted { "--encrypt" } else { "--no-encrypt" };
    let begun = now();
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri(), flag])
        .await?;
    until_complete(&headwater).await?;
    let copy = begun.elapsed().as_secs_f64();
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let begun = now();
    restore_into(&headwater, &target.uri(), "latest").await?;
    Ok((copy, begun.elapsed().as_secs_f64()))
}

#[expect(clippy::disallowed_methods, reason = "this program measures real time")]
fn now() -> Instant {
    Instant::now()
}

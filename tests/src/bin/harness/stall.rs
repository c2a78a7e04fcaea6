//! Measures how much a checkpoint delays writes at the source: `cargo xtask stall` runs this in release.
//!
//! Checkpoints alternate at random with shams: the same number of commands over the same time, which do nothing. Headwater's
//! processes have a lower priority than the servers, so that only the effect of a checkpoint on the source is measured.

use std::time::Duration;

use anyhow::{Context, Result};
use headwater_tests::bank::latency::{Latencies, Span, shares};
use headwater_tests::bank::{Bank, Business, create_probe_databases, observe};
use headwater_tests::headwater::Headwater;
use headwater_tests::sharded::{Cluster, Shared};
use headwater_tests::{TestEnvironment, ThreeDaemons};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

const ACCOUNTS_EACH: i64 = 60;

pub async fn run(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.iter();
    let rounds: usize = arguments.next().context("a number of rounds")?.parse()?;
    let shards: Vec<usize> = arguments.map(|text| text.parse()).collect::<Result<_, _>>()?;
    println!("| shards | a write at the source, majority | spans | writes | p50 | p99 | max |");
    println!("|---|---|---|---|---|---|---|");
    for shards in shards {
        measure(rounds, shards).await?;
    }
    Ok(())
}

async fn measure(rounds: usize, shards: usize) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, shards).await?;
    let each = ACCOUNTS_EACH;
    let bank = Bank { shards, each };
    bank.open(&mut cluster.router().await?).await?;
    let (uri, cluster) = (cluster.uri(), Shared::new(cluster));
    let mut trio = ThreeDaemons::start(env.headwater()?.stepping_back(), 3).await?;
    let mut commands = Headwater::find(trio.commands().folder().to_owned())?.stepping_back();
    commands.talk_to(&trio.commands().service());
    commands.json(&["deployment", "add", "shop", "--uri", &uri]).await?;
    trio.start_agent(0)?;
    observe::until_complete(&commands, shards + 1).await?;
    create_probe_databases(&mut cluster.router().await?).await?;

    let (business, latencies) = (Business::default(), Latencies::default());
    let spans = async {
        let spans = spans(&commands, rounds).await;
        business.close();
        spans
    };
    let work = futures::future::try_join3(
        spans,
        business.transfer(&cluster, bank, 1),
        business.probe(&cluster, &latencies),
    );
    let ((checkpoints, shams), ..) = work.await.with_context(|| trio.logs())?;
    for (what, spans) in [("a checkpoint", checkpoints), ("a sham", shams)] {
        let (mut writes, _) = latencies.within(&spans);
        let (count, cells) = (writes.len(), shares(&mut writes));
        println!("| {shards} | during {what} | {} | {count} | {cells} |", spans.len());
    }
    Ok(())
}

/// The periods of checkpoints, and those of shams.
async fn spans(headwater: &Headwater, rounds: usize) -> Result<(Vec<Span>, Vec<Span>)> {
    let mut random = SmallRng::seed_from_u64(7);
    let (mut checkpoints, mut shams) = (Vec::new(), Vec::new());
    let mut last = Duration::from_secs(1);
    for _ in 0..rounds {
        sleep(Duration::from_millis(random.random_range(500..1500))).await;
        if random.random_bool(0.5) {
            let (id, asked) = observe::ask(headwater).await?;
            if let Err(why) = observe::outcome(headwater, &id).await? {
                eprintln!("{why}");
            }
            last = asked.elapsed();
            checkpoints.push((asked, Instant::now()));
        } else {
            let from = Instant::now();
            while from.elapsed() < last {
                headwater.json(&["snapshot", "list", "shop"]).await?;
                sleep(Duration::from_millis(50)).await;
            }
            shams.push((from, Instant::now()));
        }
    }
    Ok((checkpoints, shams))
}

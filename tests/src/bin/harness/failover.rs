//! Measures how long no daemon continues a head after its owner was killed: `cargo xtask failover [RUNS]` runs this in
//! release. In at least every second run the owner is also the leader.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use headwater_model::Ts;
use headwater_tests::distant_bucket::{DistantBucket, LATENCY};
use headwater_tests::{
    ReplicaSetSpec, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec, filler_data, verification,
};
use serde_json::Value;

/// Bytes of a document, which do not compress.
const DOCUMENT: usize = 8192;

pub async fn run(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.iter();
    let runs: usize = arguments
        .next()
        .map_or(Ok(20), |text| text.parse())
        .context("a number of runs")?;
    let is_distant = arguments.next().map_or(Ok(false), |text| text.parse())?;
    let sizes: Vec<f64> = arguments.map(|text| text.parse()).collect::<Result<_, _>>()?;
    println!(
        "| data | runs | kill → another head caught up: p50 | max | p50 if it was the leader \
         | kill → another leader: p50 | max | ingest stall: max |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for gigabytes in if sizes.is_empty() { vec![0.01, 3.0] } else { sizes } {
        measure(runs, gigabytes, is_distant).await?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "this program measures real time")]
fn now() -> Instant {
    Instant::now()
}

async fn measure(runs: usize, gigabytes: f64, is_distant: bool) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().not_replayable().oplog_mib(4096))
        .await?;
    filler_data::fill(source.client(), (gigabytes * 1e9) as u64 / DOCUMENT as u64, DOCUMENT).await?;
    let (mut headwater, mut bucket) = (env.headwater()?, None);
    if is_distant {
        headwater = headwater.with_store(&bucket.insert(DistantBucket::start(LATENCY).await?).uri());
    }
    let mut trio = ThreeDaemons::start(headwater, 3).await?;
    trio.commands()
        .json(&["deployment", "add", "bench", "--uri", &source.uri()])
        .await?;
    trio.start_agent(0)?;
    let complete = |status: &Value| (verification::set_of(status)?.get("phase")?.as_str()? == "complete").then_some(());
    trio.until("the initial sync", &["status"], complete).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(9).rate(100).without_ddl()).await?;
    let (mut heads, mut leaders, mut stalls) = (Vec::new(), Vec::new(), Vec::new());
    let mut heads_of_leaders = Vec::new();
    for run in 0..runs {
        if run % 2 == 1 {
            move_to_leader(&trio).await?;
        }
        let (owner, leader) = (trio.owner().await?, trio.leader().await?);
        let old = trio.node_at(leader).await?;
        let killed = now();
        trio.daemon(owner)?.kill()?;
        let mark = source.mark("after the kill").await?;
        if leader == owner {
            let another = |view: &Value| (view.get("leader")?.as_u64()? != old).then_some(());
            trio.until("another leader", &["cluster", "status"], another).await?;
            leaders.push(killed.elapsed());
        }
        let stored = |status: &Value| (at(status, "/restorable/to")? >= mark).then_some(());
        trio.until("the ingest to go on", &["status"], stored).await?;
        stalls.push(killed.elapsed());
        let applied = |status: &Value| (at(status, "/applied")? >= mark).then_some(());
        trio.until("another head", &["status"], applied).await?;
        heads.push(killed.elapsed());
        heads_of_leaders.extend((leader == owner).then(|| killed.elapsed()));
        trio.start_daemon(owner).await?;
        trio.until_whole().await?;
    }
    workload.stop().await?;
    println!(
        "| {gigabytes:.2} GB | {runs} | {} | {} | {} | {} | {} | {} |",
        percentile(&mut heads, 50),
        percentile(&mut heads, 100),
        percentile(&mut heads_of_leaders, 50),
        percentile(&mut leaders, 50),
        percentile(&mut leaders, 100),
        percentile(&mut stalls, 100),
    );
    Ok(())
}

/// Drains one owner after the other, until the leader has the replica set.
async fn move_to_leader(trio: &ThreeDaemons) -> Result<()> {
    let (leader, mut drained) = (trio.leader().await?, Vec::new());
    loop {
        let owner = trio.owner().await?;
        if owner == leader {
            break;
        }
        let node = trio.node_at(owner).await?.to_string();
        trio.commands().json(&["cluster", "drain", &node]).await?;
        trio.until_moved_from(owner).await?;
        drained.push(node);
    }
    for node in drained {
        trio.commands().json(&["cluster", "undrain", &node]).await?;
    }
    Ok(())
}

fn at(status: &Value, path: &str) -> Option<Ts> {
    let (t, i) = verification::position(verification::set_of(status)?.pointer(path)?)?;
    Some(Ts::new(u32::try_from(t).ok()?, u32::try_from(i).ok()?))
}

fn percentile(times: &mut [Duration], percent: usize) -> String {
    times.sort();
    match times.len() {
        0 => "-".to_owned(),
        count => format!("{:.2} s", times[(count - 1) * percent / 100].as_secs_f64()),
    }
}

//! The long tests and the measurement of the comparison with the source: `cargo xtask compare` runs this.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bson::{Document, doc};
use headwater_tests::bank::latency::{Latencies, Span};
use headwater_tests::divergence::{DIFFERENCES, caught_up, diverged, fill, finds_nothing, on_a_shard, repair};
use headwater_tests::{
    Headwater, Process, ReplicaSet, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec, filler_data,
};
use tokio::time::{Instant, sleep};

pub async fn run(arguments: &[String]) -> Result<()> {
    let [case, minutes, versions @ ..] = arguments else {
        bail!("expected a case, minutes and versions");
    };
    let span = Duration::try_from_secs_f64(minutes.parse::<f64>()? * 60.0)?;
    for version in versions {
        let result = match case.as_str() {
            "repair" => repairs(version).await?,
            "sharded" => on_a_shard(version).await.map(|()| repaired())?,
            "soak" => soak(version, span).await?,
            "latency" => latency(version, span).await?,
            other => bail!("there is no case {other}"),
        };
        println!("{case} on {version}: {result}");
    }
    Ok(())
}

fn repaired() -> String {
    format!("{DIFFERENCES} differences were found and repaired, and a restore equals the source")
}

async fn repairs(version: &str) -> Result<String> {
    let env = TestEnvironment::new().await?;
    let mut source = env
        .replica_set(ReplicaSetSpec::single().release(version).not_replayable())
        .await?;
    let uri = source.uri();
    let headwater = diverged(&env, &mut source, &uri).await?;
    repair(&env, &headwater, &source, WorkloadSpec::seeded(3)).await?;
    Ok(repaired())
}

/// Compares everything again and again under random writes.
async fn soak(version: &str, span: Duration) -> Result<String> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().release(version).not_replayable())
        .await?;
    fill(&source).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    caught_up(&headwater, &source).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(5).rate(30)).await?;
    let (began, mut comparisons, mut documents) = (Instant::now(), 0, 0);
    while began.elapsed() < span {
        sleep(Duration::from_secs(15)).await;
        let view = finds_nothing(&headwater, "default").await;
        let view = view.with_context(|| headwater.log_tail("daemon"))?;
        documents += view["documents"].as_u64().context("no count")?;
        comparisons += 1;
    }
    let operations = workload.stop().await?.total();
    // The daemon has also compared the definitions by itself.
    let holds = headwater.json(&["hold", "list", "default"]).await?.to_string();
    if holds.contains("changed_without_oplog") {
        bail!("a false alarm: {holds}");
    }
    Ok(format!(
        "{comparisons} full comparisons of {documents} documents in all, during {operations} operations, found no \
         difference and left no range out"
    ))
}

/// Measures twice: with agent and daemon under `nice`, and with agent and daemon on idle processor time only. That is the nearest to a
/// source with machines of its own. For the same reason the daemon's files are in memory, and not on the source's disk.
async fn latency(version: &str, span: Duration) -> Result<String> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(
            ReplicaSetSpec::three()
                .release(version)
                .not_replayable()
                .cache_mib(1024),
        )
        .await?;
    let read = (source.primary().await? + 1) % 3;
    let uri = reading(&source, read).await?;
    filler_data::fill(source.client(), 150_000, 1000).await?;
    let folder = tempfile::tempdir_in("/dev/shm")?;
    let mut headwater = Headwater::find(folder.path().to_owned())?
        .stepping_back()
        .with_agent_flags(&["--limit-rate", "21MB"]);
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater.json(&["deployment", "add", "default", "--uri", &uri]).await?;
    caught_up(&headwater, &source).await?;
    let together = alternate(&headwater, &source, span / 2).await?;
    give_way(headwater.daemon()?)?;
    give_way(headwater.agent()?)?;
    let apart = alternate(&headwater, &source, span / 2).await?;
    Ok(format!(
        "\nwith agent and daemon under nice: {together}\nwith agent and daemon on idle time: {apart}"
    ))
}

/// Tags a member, and returns the connection string with which an agent reads only that one.
async fn reading(source: &ReplicaSet, member: usize) -> Result<String> {
    let admin = source.client().database("admin");
    let mut reply = admin.run_command(doc! { "replSetGetConfig": 1 }).await?;
    let config = reply.get_document_mut("config")?;
    config.insert("version", config.get_i32("version")? + 1);
    let tagged = config.get_array_mut("members")?[member].as_document_mut();
    tagged.context("no member")?.insert("tags", doc! { "use": "backup" });
    admin.run_command(doc! { "replSetReconfig": config.clone() }).await?;
    Ok(format!(
        "{}&readPreference=secondary&readPreferenceTags=use:backup",
        source.uri()
    ))
}

fn give_way(process: &Process) -> Result<()> {
    let arguments = ["--idle", "--all-tasks", "--pid", "0", &process.id().to_string()];
    let set = std::process::Command::new("chrt").args(arguments).output()?;
    ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    Ok(())
}

/// Alternates comparisons with pauses of the same length, and compares the writes in them.
async fn alternate(headwater: &Headwater, source: &ReplicaSet, span: Duration) -> Result<String> {
    let (latencies, began) = (Latencies::default(), Instant::now());
    let (mut spans, mut bytes): (Vec<Span>, u64) = (Vec::new(), 0);
    let stretches = async {
        while began.elapsed() < span {
            let from = Instant::now();
            bytes += finds_nothing(headwater, "default").await?["bytes"]
                .as_u64()
                .context("no bytes")?;
            spans.push((from, Instant::now()));
            sleep(from.elapsed()).await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        ended = stretches => ended?,
        ended = write(source, &latencies) => ended?,
    }
    let seconds: f64 = spans.iter().map(|(from, to)| (*to - *from).as_secs_f64()).sum();
    let (with, without) = latencies.within(&spans);
    let mut text = format!(
        "{} comparisons at {:.1} MB/s",
        spans.len(),
        bytes as f64 / seconds / 1e6
    );
    let of = |span: Span| figures(latencies.within(&[span]).0);
    let pair = |&(from, to): &Span| (of((from, to)), of((to, to + (to - from))));
    let pairs: Vec<_> = spans.iter().map(pair).collect();
    for (at, ((name, with), (_, without))) in figures(with).into_iter().zip(figures(without)).enumerate() {
        let ratios: Vec<f64> = pairs.iter().map(|(with, without)| with[at].1 / without[at].1).collect();
        text += &format!(
            "\n  majority write, {name}: {with:.3} ms with, {without:.3} ms without: {:.3} × ± {:.3}",
            with / without,
            2.0 * standard_error(&ratios)
        );
    }
    Ok(text)
}

/// The standard error of the mean. Twice that of the ratios of single comparisons shows how much of a result is chance.
fn standard_error(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (squares / (count - 1.0) / count).sqrt()
}

async fn write(source: &ReplicaSet, latencies: &Latencies) -> Result<()> {
    let db = source.client().database("probe");
    loop {
        let began = Instant::now();
        db.run_command(
            doc! { "insert": "writes", "documents": [Document::new()], "writeConcern": { "w": "majority" } },
        )
        .await?;
        latencies.record(began);
        sleep(Duration::from_millis(10)).await;
    }
}

/// In milliseconds.
fn figures(mut times: Vec<Duration>) -> [(&'static str, f64); 3] {
    times.sort();
    let ms: Vec<f64> = times.iter().map(|time| time.as_secs_f64() * 1000.0).collect();
    let at = |percent: usize| ms.get(ms.len() * percent / 100).copied().unwrap_or(f64::NAN);
    [
        ("p50", at(50)),
        ("mean", ms.iter().sum::<f64>() / ms.len() as f64),
        ("p99", at(99)),
    ]
}

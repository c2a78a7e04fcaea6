//! Measures what idle deployments cost one agent and one daemon: `cargo xtask many-deployments [N]` runs this in release.
//!
//! All deployments name one small mongod, and each has its own client in the agent.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use futures::{StreamExt, TryStreamExt, stream};
use headwater_tests::usage::{memory_kib, processor_seconds};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use tokio::time::{Instant, sleep};

/// Requests that run at once, so that they share the flushes of the control state.
const ADDED_AT_ONCE: usize = 32;
/// How long all initial syncs may take: several times what they need on a busy machine.
const PATIENCE: Duration = Duration::from_secs(900);
/// How long the smaller numbers are watched: two periods of the server's no-op.
const BRIEF_SECONDS: u32 = 20;

pub async fn run(arguments: &[String]) -> Result<()> {
    let argument = |place: usize, default: u32| arguments.get(place).map_or(Ok(default), |text| text.parse());
    let most = argument(0, 1000).context("a number of deployments")?;
    let seconds = argument(1, 300).context("a number of seconds")?;
    ensure!(most >= 4 && seconds > 0, "it takes at least 4 deployments and 1 second");
    // The mongod inherits the limit.
    headwater_host::real::raise_open_files();
    let env = TestEnvironment::new().await?;
    // Every five minutes the shared server would log the sessions of all streams, and every stream would back them all up.
    let spec = ReplicaSetSpec::single()
        .not_replayable()
        .parameter("disableLogicalSessionCacheRefresh", true);
    let source = env.replica_set(spec).await?;
    let orders = source.client().database("shop").collection("orders");
    orders.insert_many((0..100).map(|id| doc! { "_id": id })).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let (agent, daemon) = (headwater.agent()?.id(), headwater.daemon()?.id());
    let own_connections = connections(&source).await?;
    println!(
        "| deployments | new ones protected after | agent: memory | of a core | open files \
         | daemon: memory | of a core | open files | connections to the source |\n{}|",
        "|---".repeat(9)
    );
    for (from, count) in [(0, most / 4), (most / 4, most / 2), (most / 2, most)] {
        let began = Instant::now();
        let added = stream::iter(from..count).map(|number| add(&headwater, &source, number));
        added.buffer_unordered(ADDED_AT_ONCE).try_collect::<()>().await?;
        while protected(&headwater).await? < count {
            ensure!(
                began.elapsed() < PATIENCE,
                "not all are protected:\n{}",
                headwater.log_tail("agent")
            );
            sleep(Duration::from_secs(2)).await;
        }
        let took = began.elapsed().as_secs();
        let seconds = if count == most {
            seconds
        } else {
            seconds.min(BRIEF_SECONDS)
        };
        let (agent, daemon) = tokio::try_join!(usage(agent, seconds), usage(daemon, seconds))?;
        let connections = connections(&source).await? - own_connections;
        println!("| {count} | {took} s | {agent} | {daemon} | {connections} |");
        ensure!(protected(&headwater).await? == count, "not all stayed protected");
    }
    Ok(())
}

/// Adds a deployment through the API, since a process for each would take longer than its initial sync.
async fn add(headwater: &Headwater, source: &ReplicaSet, number: u32) -> Result<()> {
    let body = serde_json::json!({ "name": format!("shop-{number}"), "uri": source.uri() });
    let added = headwater.json_by_http("POST /api/v1/deployments", "admin.key", Some(&body));
    added.await.map(drop)
}

/// The number of replica sets that are protected and have their first snapshot.
async fn protected(headwater: &Headwater) -> Result<u32> {
    let status = headwater.json(&["status"]).await?;
    let sets = status["replica_sets"].as_array().context("no replica sets")?.iter();
    let protected = sets.filter(|set| set["state"] == "protected" && !set["last_snapshot"].is_null());
    Ok(protected.count().try_into()?)
}

async fn connections(source: &ReplicaSet) -> Result<i32> {
    let admin = source.client().database("admin");
    let status = admin.run_command(doc! { "serverStatus": 1 }).await?;
    Ok(status.get_document("connections")?.get_i32("current")?)
}

/// Watches a process, and returns its three cells of the table.
async fn usage(process: u32, seconds: u32) -> Result<String> {
    let before = processor_seconds(process)?;
    sleep(Duration::from_secs(seconds.into())).await;
    let percent = 100.0 * (processor_seconds(process)? - before) / f64::from(seconds);
    let kib = memory_kib(process, "VmRSS")?;
    let files = std::fs::read_dir(format!("/proc/{process}/fd"))?.count();
    Ok(format!("{} MiB | {percent:.1} % | {files}", kib / 1024))
}

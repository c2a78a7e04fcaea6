//! The memory of an agent whose 50 sources all sync at once, and then all have a backlog. They name one server.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use headwater_tests::{Headwater, ReplicaSetSpec, TestEnvironment, filler_data, usage};
use serde_json::{Value, json};

use super::report::{PATIENCE, memory, now, row, title, ts};

const SOURCES: usize = 50;
/// The documents of each source at scale 1, and of its backlog.
const DOCUMENTS: f64 = 20_000.0;
const DOCUMENT_BYTES: usize = 10_000;
/// Long enough for every tail to fill its queues.
const OUTAGE: Duration = Duration::from_secs(20);
/// The agent's limit in the chart.
const LIMIT: &str = "1GiB";
const LIMIT_KIB: u64 = 1 << 20;

pub async fn measure(scale: f64) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env
        .replica_set(ReplicaSetSpec::single().not_replayable().oplog_mib(4096))
        .await?;
    let documents = (DOCUMENTS * scale) as u64;
    filler_data::fill(source.client(), documents, DOCUMENT_BYTES).await?;
    let name = format!("Each of {SOURCES} sources");
    title(
        &name,
        filler_data::COLLECTIONS,
        documents,
        documents * DOCUMENT_BYTES as u64,
    );

    let mut headwater = env.headwater()?.with_agent_flags(&["--memory", LIMIT]);
    headwater.start_daemon().await?;
    for number in 0..SOURCES {
        let body = json!({ "name": format!("shop-{number}"), "uri": source.uri() });
        headwater
            .json_by_http("POST /api/v1/deployments", "admin.key", Some(&body))
            .await?;
    }
    let filled = source.mark("filled").await?;
    headwater.start_agent().await?;
    until_all_reach(&mut headwater, filled, "initial syncs").await?;

    headwater.daemon()?.kill()?;
    source.client().database(filler_data::DATABASE).drop().await?;
    filler_data::fill(source.client(), documents, DOCUMENT_BYTES).await?;
    let refilled = source.mark("filled again").await?;
    tokio::time::sleep(OUTAGE).await;
    headwater.start_daemon().await?;
    until_all_reach(&mut headwater, refilled, "backlogs").await?;

    let peak = usage::memory_kib(headwater.agent()?.id(), "VmHWM")?;
    ensure!(peak < LIMIT_KIB, "the agent took more than {LIMIT}");
    Ok(())
}

/// Waits until every source is restorable up to a position, and prints what that step took.
async fn until_all_reach(headwater: &mut Headwater, at: Ts, step: &str) -> Result<()> {
    let began = now();
    let has_reached = |set: &Value| ts(&set["restorable"]["to"]) >= Some(at);
    loop {
        let status = headwater.status_by_http().await?;
        let sets = status["replica_sets"].as_array().context("no replica sets")?;
        if sets.len() == SOURCES && sets.iter().all(has_reached) {
            break;
        }
        ensure!(began.elapsed() < PATIENCE, "{}", headwater.log_tail("agent"));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    row(step, format!("{} s", began.elapsed().as_secs()));
    memory(headwater, &format!("peak after the {step}"))
}

//! Takes checkpoints and asks the servers for their contents at many cluster times, under load.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bson::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::latency::Latencies;
use super::money::Business;
use super::truth::{Routing, Truth};
use crate::headwater::Headwater;
use crate::sharded::Shared;
use crate::until::{until, until_with_backoff};

/// An option of `deployment add` that leaves a cluster only its first scheduled checkpoint. With the daemon's own interval, a
/// cluster gets one at each quarter of an hour, which waits for a test's open transaction and blocks the test's request.
pub const NO_LATER_CHECKPOINTS: &str = "--snapshot-interval=51w";

/// What was observed during a run.
#[derive(Debug, Default)]
pub struct Seen {
    /// Checkpoints that were sealed, by id, with what the servers report for their cluster times.
    pub sealed: BTreeMap<String, Truth>,
    /// Reasons of the checkpoints that failed.
    pub expired: Vec<String>,
    /// Times from the request of a checkpoint until it was sealed.
    pub took: Vec<Duration>,
    /// What the servers report for other cluster times.
    pub points_in_time: Vec<Truth>,
}

/// Parses a position in JSON.
pub fn position(value: &Value) -> Option<Timestamp> {
    Some(Timestamp {
        time: u32::try_from(value.get("t")?.as_u64()?).ok()?,
        increment: u32::try_from(value.get("i")?.as_u64()?).ok()?,
    })
}

/// Requests a checkpoint at once and then at intervals of `every`, until the time is over.
pub async fn take_checkpoints(
    headwater: &Headwater,
    cluster: &Shared,
    latencies: &Latencies,
    every: Duration,
    lasts: Duration,
) -> Result<Seen> {
    let mut seen = Seen::default();
    let end = Instant::now() + lasts;
    let mut next = Instant::now();
    while next < end {
        sleep_until(next).await;
        next = Instant::now().max(next) + every;
        let (id, asked) = ask(headwater).await?;
        let outcome = outcome(headwater, &id).await?;
        match outcome {
            Ok(at) => {
                seen.took.push(asked.elapsed());
                latencies.checkpoint(asked);
                eprintln!("checkpoint {id}: sealed after {:.1?}", asked.elapsed());
                seen.sealed.insert(id, truth(cluster, at).await?);
            }
            Err(why) => {
                eprintln!("{why}");
                seen.expired.push(why);
            }
        }
    }
    sleep_until(end).await;
    Ok(seen)
}

/// Requests a checkpoint until that is accepted: another one may be open, or daemons may be down. Returns its id, and when
/// the successful request began.
pub async fn ask(headwater: &Headwater) -> Result<(String, Instant)> {
    until_with_backoff("a checkpoint to be asked for", || async {
        let asked = Instant::now();
        let taken = headwater.json(&["snapshot", "take", "shop"]).await;
        let taken = taken.inspect_err(|refused| eprintln!("{refused:#}"));
        Ok(taken
            .ok()
            .and_then(|view| Some((view["id"].as_str()?.to_owned(), asked))))
    })
    .await
}

/// Waits for the end of a checkpoint. Returns its cluster time, or why it failed.
pub async fn outcome(headwater: &Headwater, id: &str) -> Result<Result<Timestamp, String>> {
    // Two waits take longer than the service's own timeout for a checkpoint.
    for _ in 0..2 {
        let waited = until("a checkpoint to be sealed or abandoned", || async {
            let ended = headwater
                .run(["snapshot", "show", "shop", id, "--output", "json"])
                .await?;
            if ended.stderr.contains(&format!("snapshot {id} of shop failed")) {
                return Ok(Some(Err(ended.stderr)));
            }
            let view: Value = match serde_json::from_str(&ended.stdout) {
                Ok(view) if ended.code == 0 => view,
                _ => return Ok(None),
            };
            let at = position(&view["at"]).filter(|_| view["complete"] == true);
            Ok(at.map(Ok))
        });
        if let Ok(outcome) = waited.await {
            return Ok(outcome);
        }
    }
    bail!("checkpoint {id} is neither sealed nor abandoned")
}

/// Picks cluster times, about one in each `pause`, until the load ends.
pub async fn choose_instants(business: &Business, cluster: &Shared, pause: Duration, seed: u64) -> Result<Vec<Truth>> {
    // Earlier times may not be restorable.
    let from = level(cluster).await?;
    let mut random = SmallRng::seed_from_u64(seed);
    let mut truths = Vec::new();
    while business.is_open() {
        let now = level(cluster).await?;
        let at = Timestamp {
            time: now.time - random.random_range(1..4),
            increment: random.random_range(1..60),
        };
        truths.push(truth(cluster, at.max(from)).await?);
        sleep(pause.mul_f64(random.random_range(0.5..1.5))).await;
    }
    Ok(truths)
}

/// A cluster time that every server has reached.
pub async fn level(cluster: &Shared) -> Result<Timestamp> {
    until("every member to write a no-op entry", || async {
        Ok(cluster.router().await?.level().await.ok())
    })
    .await
}

/// What the servers report for a past cluster time.
async fn truth(cluster: &Shared, at: Timestamp) -> Result<Truth> {
    level(cluster).await?;
    let asked = until("the servers to say what was true", || async {
        let mut router = cluster.router().await?;
        match Truth::of(&mut router, at).await {
            Ok(truth) => Ok(Some(truth)),
            Err(refused) if format!("{refused:#}").contains("SnapshotTooOld") => Ok(Some(Truth {
                at,
                routing: Routing::at(&mut router, at).await?,
                accounts: None,
            })),
            Err(_) => Ok(None),
        }
    });
    asked.await.with_context(|| format!("at {at:?}"))
}

/// Waits until the stored oplog of every member is past a cluster time.
pub async fn until_stored(headwater: &Headwater, at: Timestamp) -> Result<()> {
    let past = |shown: &Value| {
        let mut sets = shown["replica_sets"].as_array()?.iter();
        let beyond = |set: &Value| position(&set["tip"]).is_some_and(|tip| tip > at);
        sets.all(beyond).then_some(())
    };
    headwater
        .until("every oplog to be stored", &["deployment", "show", "shop"], past)
        .await
}

/// Waits until the initial syncs of all members are complete, and each has the first snapshot with which its range begins.
pub async fn until_complete(headwater: &Headwater, members: usize) -> Result<Vec<Value>> {
    until_with_backoff("all members to be complete", || async {
        let shown = headwater
            .json(&["deployment", "show", "shop"])
            .await
            .unwrap_or_default();
        let all = shown["replica_sets"].as_array().cloned().unwrap_or_default();
        let is_complete = |set: &&Value| set["phase"] == "complete" && !set["restorable"].is_null();
        let complete = all.iter().filter(is_complete).count();
        Ok((complete == members).then_some(all))
    })
    .await
    .with_context(|| headwater.log_tail("agent"))
}

//! The drill of fifty shards. A plan takes longer than any request may, since the store is slow, and must end all the same.

use std::rc::Rc;
use std::time::Duration;

use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;
use tokio::time::{Instant, sleep, timeout};

use crate::mongo::cluster::ClusterDraw;
use crate::names::{DAEMONS, deployment};
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store_drill::failed;
use crate::user::UserRequest;
use crate::world::World;
use crate::{cluster_restores, run, trace, user_actions};

const SHARDS: usize = 50;
/// A call takes up to twice this. The plan of one shard needs several, one after the other.
const SLOW_MS: u64 = 5000;
/// As long as the command waits for an answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(120);
/// Only a plan that starts over takes so long.
const PLANNED_WITHIN: Duration = Duration::from_secs(1800);

/// A cluster with one member for each shard, whose snapshots are taken on request only.
pub fn adapt(draw: &mut Draw) {
    (draw.short_window, draw.has_copy, draw.snapshot_interval_s) = (None, false, 86_400);
    (draw.workload.rate, draw.workload.documents, draw.workload.ddl) = (1, 5, 0);
    draw.cluster = Some(ClusterDraw {
        members: vec![1; SHARDS + 1],
        skew_s: vec![0; SHARDS + 1],
        accounts: 200,
        chunk: 2,
        transfers: 30,
        lag_ms: 30,
        aborts: 10,
        migrate_s: Some(12),
        gossip_ms: 2000,
        changes_catalog: false,
    });
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    world.heal();
    user_actions::protect(world).await;
    run::converge(world).await.map_or(Ok(()), Err)?;
    cluster_restores::sealed(world).await?;
    // Users write after the checkpoint, so that every member has oplog to replay.
    world.faults.set(true);
    sleep(Duration::from_secs(10)).await;
    world.heal();
    run::converge(world).await.map_or(Ok(()), Err)?;
    let ranges = user_actions::timeline(world, 0).await.map(|all| all.whole_cluster);
    let range = ranges.and_then(|mut ranges| ranges.pop());
    let at = At::Position(range.ok_or_else(|| failed("the cluster has no range"))?.to);

    let usual_ms = world.parts.oracle.store().set_latency(SLOW_MS);
    let repeated = order(world, &at).await?;
    world.parts.oracle.store().set_latency(usual_ms);
    if repeated == 0 {
        return Err(failed("the plan has ended within one request"));
    }
    cluster_restores::merged(world, 0, at, true).await;
    Ok(())
}

/// Orders a restore as the command does, and returns how often that was told to wait for the plan.
async fn order(world: &World, at: &At) -> Result<u32, Violation> {
    let name = deployment().ok_or_else(|| failed("there is no deployment"))?;
    let (request, began, mut repeated) = (UserRequest::Restore(name, None, at.clone()), Instant::now(), 0);
    let socket = world.parts.network.socket();
    while began.elapsed() < PLANNED_WITHIN {
        let answer = timeout(ANSWERED_WITHIN, socket.ask("user", DAEMONS[0], request.to_http())).await;
        let answer = answer
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| failed("an order has no answer"))?;
        if answer.status == 200 {
            return Ok(repeated);
        }
        let error: RequestError = serde_json::from_slice(&answer.body).map_err(failed)?;
        if !error.still_planning {
            return Err(failed(error.message));
        }
        trace::line(&error.message);
        repeated += 1;
    }
    Err(failed(format!("the plan has not ended after {repeated} requests")))
}

//! Completes a typed point in time with what only the daemons know. Every command resolves its times here.

use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_model::DeploymentName;
use headwater_protocol::admin::{At, DeploymentView};

use crate::at::Typed;
use crate::cli::support::snapshot_id;
use crate::output::{remark, seconds};
use crate::restore_point;

/// A smaller difference of two clocks may be only the time that their readings were on the way.
const CLOCKS_AGREE_WITHIN_MS: i64 = 3000;

/// Completes the id of a snapshot, and counts a time ago by the source's clock.
pub async fn resolve(client: &Client, name: &DeploymentName, typed: Typed) -> Outcome<At> {
    match typed.at {
        At::Snapshot(wanted) => snapshot_id::restorable(client, name, wanted).await.map(At::Snapshot),
        At::WallClock(ms) if typed.is_ago => Ok(At::WallClock(ms + source_ahead_ms(client, name).await)),
        at => Ok(at),
    }
}

/// The present time by the source's clock, in milliseconds since 1970.
pub async fn source_now_ms(client: &Client, name: &DeploymentName) -> i64 {
    source_ahead_ms(client, name).await + restore_point::now().timestamp().as_millisecond()
}

/// How far the source's clock is ahead of this machine's. The user is told if it is, or if that is not known.
async fn source_ahead_ms(client: &Client, name: &DeploymentName) -> i64 {
    // A restore must not fail for want of a status.
    let view: Option<DeploymentView> = client.get(&format!("/api/v1/deployments/{name}")).await.ok();
    let sets = view.iter().flat_map(|view| &view.replica_sets);
    let Some(source_ms) = sets.filter_map(|set| set.source_time_ms).min() else {
        remark("note: the time is counted back from this machine's clock, since no agent has reported the source's");
        return 0;
    };

    let ahead_ms = source_ms - restore_point::now().timestamp().as_millisecond();
    if ahead_ms.abs() <= CLOCKS_AGREE_WITHIN_MS {
        return 0;
    }
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    remark(&format!(
        "note: the time is counted back from the source's clock, which is {} {side} this machine's",
        seconds(ahead_ms.unsigned_abs() / 1000)
    ));
    ahead_ms
}

//! Snapshots, and the schedule by which they are taken and kept.

use headwater_cluster::times::rfc3339;
use headwater_model::SnapshotId;
use headwater_model::audit::AuditDetails;
use headwater_protocol::admin::{DeleteSnapshotQuery, SnapshotView, TakeSnapshotQuery};
use headwater_protocol::agent::Accepted;
use headwater_protocol::error::RequestError;
use headwater_protocol::retention::{ScheduleChange, ScheduleQuery, ScheduleView, SnapshotChange};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, Query, delete, get, post};
use crate::error::ApiError;
use crate::permissions::Permission::{Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/deployments/{name}/snapshots", View, "snapshot list", "Lists the snapshots, the oldest first.", snapshots),
        post("/api/v1/deployments/{name}/snapshots", Operate, "snapshot take", "Takes a snapshot. The answer comes once the backup has every confirmed write, or says that it is `behind`, with `complete: false`.", take_snapshot),
        get("/api/v1/deployments/{name}/snapshots/{id}", View, "snapshot show", "Shows a snapshot.", snapshot),
        post("/api/v1/deployments/{name}/snapshots/{id}", Operate, "snapshot change", "Changes how long a snapshot is kept.", change_snapshot),
        delete("/api/v1/deployments/{name}/snapshots/{id}", Operate, "snapshot delete", "Moves a snapshot to the trash, unless a hold keeps it.", delete_snapshot),
        get("/api/v1/deployments/{name}/schedule", View, "schedule show", "Shows the snapshot schedule and how long snapshots are kept; with `change`, as it would be after that change.", schedule),
        post("/api/v1/deployments/{name}/schedule", Operate, "schedule set", "Changes the snapshot schedule. Fields that are left out stay as they are.", set_schedule),
    ]
}

fn snapshot_id(request: &Authorized) -> Result<SnapshotId, ApiError> {
    Ok(SnapshotId::new(request.parameter("id"))?)
}

async fn snapshots(request: Authorized) -> Answer<Vec<SnapshotView>> {
    Ok(request.api.snapshots.snapshots(&request.deployment()?).await?)
}

async fn take_snapshot(request: Authorized, query: Query<TakeSnapshotQuery>) -> Answer<SnapshotView> {
    Ok(request
        .api
        .snapshots
        .take_snapshot(&request.deployment()?, query.0.current)
        .await?)
}

async fn snapshot(request: Authorized) -> Answer<SnapshotView> {
    let deployment = request.deployment()?;
    let id = snapshot_id(&request)?;
    Ok(request.api.snapshots.snapshot(&deployment, &id).await?)
}

async fn change_snapshot(request: Authorized, change: SnapshotChange) -> Answer<SnapshotView> {
    let deployment = request.deployment()?;
    let id = snapshot_id(&request)?;
    if let Ok(old) = request.api.snapshots.snapshot(&deployment, &id).await {
        let changes = AuditDetails::default()
            .change("keep", Some(old.keep), change.keep)
            .change("expires", old.expires, change.expires_ms.map(rfc3339));
        request.add_to_audit(changes);
    }

    Ok(request
        .api
        .schedules
        .change_snapshot(&deployment, &id, change, &request.caller.name)
        .await?)
}

async fn delete_snapshot(request: Authorized, query: Query<DeleteSnapshotQuery>) -> Answer<Accepted> {
    let deployment = request.deployment()?;
    let id = snapshot_id(&request)?;
    request
        .api
        .snapshots
        .delete_snapshot(&deployment, &id, query.0.force, &request.caller.name)
        .await?;
    Ok(Accepted {})
}

async fn schedule(request: Authorized, query: Query<ScheduleQuery>) -> Answer<ScheduleView> {
    let deployment = request.deployment()?;
    let Some(change) = query.0.change else {
        return Ok(request.api.schedules.schedule(&deployment).await?);
    };

    let change = serde_json::from_str(&change).map_err(RequestError::invalid)?;
    Ok(request.api.schedules.try_schedule(&deployment, change).await?)
}

async fn set_schedule(request: Authorized, change: ScheduleChange) -> Answer<ScheduleView> {
    Ok(request
        .api
        .schedules
        .set_schedule(&request.deployment()?, change, &request.caller.name)
        .await?)
}

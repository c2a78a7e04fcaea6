//! The trash, in which deletions wait.

use headwater_model::audit::AuditDetails;
use headwater_protocol::admin::Rewrapped;
use headwater_protocol::trash::{TrashEntryView, TrashPurge, TrashRestore, TrashView};

use crate::access::Authorized;
use crate::app_data;
use crate::endpoint::{Answer, Endpoint, get, post};
use crate::error::ApiError;
use crate::internal::PeerEndpoint;
use crate::permissions::Permission::{Administer, Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/trash", View, "trash list", "Lists the deletions that can be reverted.", list),
        post("/api/v1/trash/{id}/restore", Operate, "trash restore", "Reverts a deletion. A deployment returns stopped.", restore),
        post("/api/v1/trash/{id}/purge", Administer, "trash purge", "Makes a deletion final at once. It also needs the cluster's key.", purge),
        post("/api/v1/trash/{id}/rewrap", Operate, "trash rewrap", "Encrypts the data key of a deployment in the trash with the current master key.", rewrap),
    ]
}

async fn list(request: Authorized) -> Answer<TrashView> {
    let mut view = request.api.trash.list();
    view.entries.retain(|entry| request.caller.covers(&entry.deployment));
    Ok(view)
}

/// The entry that the path names, if the key is for its deployment.
fn entry(request: &Authorized) -> Answer<TrashEntryView> {
    let entry = request.api.trash.entry(request.number("id", "trash entry")?)?;
    if !request.caller.covers(&entry.deployment) {
        return Err(ApiError::other_scope("that"));
    }

    request.name_deployment_in_audit(&entry.deployment);
    request.add_to_audit(AuditDetails::about(format!("entry {} ({})", entry.id, entry.what)));
    Ok(entry)
}

async fn restore(request: Authorized, wanted: TrashRestore) -> Answer<TrashEntryView> {
    let entry = entry(&request)?;
    let deployment = wanted.name.clone().unwrap_or(entry.deployment);
    request.require(&deployment)?;

    request.api.trash.restore(entry.id, wanted.name).await?;
    Ok(TrashEntryView { deployment, ..entry })
}

async fn purge(request: Authorized, wanted: TrashPurge) -> Answer<TrashEntryView> {
    let entry = entry(&request)?;
    let peers = app_data::<PeerEndpoint>(&request.http)?;
    request.api.trash.purge(entry.id, &peers.key, &wanted.seal).await?;
    Ok(entry)
}

async fn rewrap(request: Authorized) -> Answer<Rewrapped> {
    Ok(request.api.trash.rewrap_key(entry(&request)?.id).await?)
}

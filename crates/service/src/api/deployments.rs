//! Deployments, and the points in time that each can be restored to.

use headwater_model::{DeploymentName, NamespaceFilter};
use headwater_protocol::admin::{
    AddDeployment, ChangeSource, DeploymentView, Duplicates, DuplicatesRequest, OplogAmount, Rewrapped, SourceChanged,
    Timeline,
};
use headwater_protocol::agent::Accepted;

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, delete, get, post};
use crate::permissions::Permission::{Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/deployments", View, "deployment list", "Lists the deployments.", deployments),
        post("/api/v1/deployments", Operate, "deployment add", "Adds a deployment, which an agent then begins to back up.", add_deployment),
        get("/api/v1/deployments/{name}", View, "deployment show", "Shows a deployment.", deployment),
        delete("/api/v1/deployments/{name}", Operate, "deployment remove", "Moves a deployment with all its snapshots to the trash.", remove_deployment),
        post("/api/v1/deployments/{name}/source", Operate, "deployment update", "Changes the connection string of the source, after an agent has tried it.", change_source),
        post("/api/v1/deployments/{name}/duplicates", Operate, "deployment duplicates", "Lists the deployments that already back up a source that is about to get this name.", duplicates),
        post("/api/v1/deployments/{name}/filter", Operate, "deployment filter", "Replaces the filter that decides which collections are backed up.", set_filter),
        post("/api/v1/deployments/{name}/stop", Operate, "deployment stop", "Stops the backup of a deployment. Its snapshots stay.", stop),
        post("/api/v1/deployments/{name}/restart", Operate, "deployment restart", "Starts a stopped backup again.", restart),
        post("/api/v1/deployments/{name}/resync", Operate, "deployment resync", "Starts a new initial sync.", resync),
        post("/api/v1/deployments/{name}/rewrap", Operate, "key rotate", "Encrypts the data key of a deployment with the current master key.", rewrap),
        get("/api/v1/deployments/{name}/timeline", View, "timeline", "Shows which points in time can be restored.", timeline),
        get("/api/v1/deployments/{name}/oplog", View, "timeline oplog", "Shows how much oplog is stored, by time.", oplog),
    ]
}

async fn deployments(request: Authorized) -> Answer<Vec<DeploymentView>> {
    let mut views = request.api.deployments.deployments().await?;
    views.retain(|view| request.caller.covers(&view.name));
    Ok(views)
}

async fn add_deployment(request: Authorized, deployment: AddDeployment) -> Answer<DeploymentView> {
    request.require(&deployment.name)?;

    let mut view = request
        .api
        .deployments
        .add_deployment(deployment, &request.caller.name)
        .await?;
    view.warnings.extend(duplicate_warning(&request, &view.name));
    Ok(view)
}

async fn deployment(request: Authorized) -> Answer<DeploymentView> {
    let mut view = request.api.deployments.deployment(&request.deployment()?).await?;
    view.warnings.extend(duplicate_warning(&request, &view.name));
    Ok(view)
}

/// This warning is not among the others, since it names another deployment, which the caller's key may not cover.
pub(super) fn duplicate_warning(request: &Authorized, name: &DeploymentName) -> Option<String> {
    let is_covered = |other: &DeploymentName| request.caller.covers(other);
    request.api.deployments.duplicate_warning(name, is_covered)
}

async fn remove_deployment(request: Authorized) -> Answer<Accepted> {
    request
        .api
        .deployments
        .remove_deployment(&request.deployment()?, &request.caller.name)
        .await?;
    Ok(Accepted {})
}

async fn change_source(request: Authorized, change: ChangeSource) -> Answer<SourceChanged> {
    let name = request.deployment()?;
    Ok(request.api.deployments.change_source(&name, change).await?)
}

async fn duplicates(request: Authorized, source: DuplicatesRequest) -> Answer<Duplicates> {
    let found = request
        .api
        .deployments
        .duplicates(&request.deployment()?, &source.uri)
        .await?;
    let deployments = found.into_iter().filter(|name| request.caller.covers(name)).collect();
    Ok(Duplicates { deployments })
}

async fn set_filter(request: Authorized, filter: NamespaceFilter) -> Answer<DeploymentView> {
    Ok(request
        .api
        .deployments
        .set_filter(&request.deployment()?, filter, &request.caller.name)
        .await?)
}

async fn stop(request: Authorized) -> Answer<DeploymentView> {
    Ok(request
        .api
        .deployments
        .set_active(&request.deployment()?, false)
        .await?)
}

async fn restart(request: Authorized) -> Answer<DeploymentView> {
    Ok(request.api.deployments.set_active(&request.deployment()?, true).await?)
}

async fn resync(request: Authorized) -> Answer<DeploymentView> {
    let name = request.deployment()?;
    Ok(request.api.deployments.resync_deployment(&name).await?)
}

async fn rewrap(request: Authorized) -> Answer<Rewrapped> {
    Ok(request.api.deployments.rewrap_key(&request.deployment()?).await?)
}

async fn timeline(request: Authorized) -> Answer<Timeline> {
    Ok(request.api.status.timeline(&request.deployment()?).await?)
}

async fn oplog(request: Authorized) -> Answer<Vec<OplogAmount>> {
    Ok(request.api.status.oplog_amounts(&request.deployment()?).await?)
}

//! Restores and their archives.

use actix_web::web;
use headwater_api::audit::describe::{Describe, Present};
use headwater_model::audit::AuditDetails;
use headwater_model::{DeploymentName, Ts};
use headwater_protocol::access::OrderingKey;
use headwater_protocol::admin::{RestoreOrder, RestorePlanView, RestoreView};
use headwater_protocol::drills::{DrillReport, DrillStatus};
use headwater_protocol::follow::{PromotionPlan, PromotionRequest};
use headwater_protocol::lists::{Namespaces, NamespacesRequest, PlanRequest};
use headwater_protocol::read_back::ReadBackReport;

use crate::access::Authorized;
use crate::archive::Archive;
use crate::endpoint::{Answer, Content, Endpoint, Input, download, get, post, preview};
use crate::error::ApiError;
use crate::permissions::Permission::{Restore, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        preview("/api/v1/deployments/{name}/namespaces", Restore, "namespaces", "Lists one page of the databases or collections of a point in time.", namespaces),
        preview("/api/v1/deployments/{name}/restores/plan", Restore, "restore plan", "Shows what a restore would do. Nothing is written.", plan_restore),
        post("/api/v1/deployments/{name}/restores", Restore, "restore start", "Starts a restore.", start_restore),
        preview("/api/v1/deployments/{name}/promotions/plan", Restore, "restore promotion plan", "Shows what a promotion would do. Nothing is written.", plan_promotion),
        post("/api/v1/deployments/{name}/promotions", Restore, "restore promote", "Orders that the target of a follower becomes an ordinary database. The returned restore ends when it is one.", promote),
        post("/api/v1/deployments/{name}/drills", Restore, "restore drill", "Records that a drill has begun its restore, or how it has ended.", record_drill),
        get("/api/v1/restores", View, "restores list", "Lists the restores.", restores),
        get("/api/v1/restores/{id}", View, "restores show", "Shows a restore.", restore),
        post("/api/v1/restores/{id}/cancel", Restore, "restore cancel", "Cancels a restore. What it has written stays at the target.", cancel_restore),
        post("/api/v1/restores/{id}/resume", Restore, "restore resume", "Continues a failed restore where it stopped, or lets a paused follower pass a loss.", resume_restore),
        post("/api/v1/restores/{id}/verification", Restore, "restore verdict", "Records what the caller has read back from the data directories of a restore with `verify`.", record_read_back),
        download("/api/v1/restores/{id}/archive", Restore, "restore archive", "Sends the archive of a restore to `archive`. An archive that fails on the way ends without its last chunk.", restore_archive),
    ]
}

/// The restore that the path names, if the key is for its deployment.
async fn find_restore(request: &Authorized) -> Result<RestoreView, ApiError> {
    let view = request.api.restores.restore(request.number("id", "restore")?).await?;
    if !request.caller.covers(view.plan.replica_set.deployment()) {
        return Err(ApiError::other_scope("that"));
    }
    Ok(for_caller(request, view))
}

/// A restore as the caller may see it.
fn for_caller(request: &Authorized, mut view: RestoreView) -> RestoreView {
    hide_store(request, &mut view.plan);
    view
}

/// All deployments share the store, so a key for only some of them does not learn its address.
fn hide_store(request: &Authorized, plan: &mut RestorePlanView) {
    if let Some(provenance) = &mut plan.verify
        && !request.caller.scope.is_empty()
    {
        provenance.store = None;
    }
}

/// The restore that the path names, as the input of a handler. So its audit entry has the details before anything happens.
struct NamedRestore(RestoreView);

impl Input for NamedRestore {
    fn content() -> Content {
        Content::Nothing
    }

    async fn read(request: &Authorized, _: web::Payload) -> Result<Self, ApiError> {
        find_restore(request).await.map(NamedRestore)
    }
}

impl Describe for NamedRestore {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        self.0.describe(present)
    }

    fn deployment(&self) -> Option<&DeploymentName> {
        self.0.deployment()
    }
}

async fn namespaces(request: Authorized, body: NamespacesRequest) -> Answer<Namespaces> {
    Ok(request.api.restores.namespaces(&request.deployment()?, &body).await?)
}

async fn plan_restore(request: Authorized, body: PlanRequest) -> Answer<RestorePlanView> {
    let mut plan = request
        .api
        .restores
        .plan_restore(&request.deployment()?, &body.restore)
        .await?;

    let listed = plan.namespaces.len().min(body.limit.unwrap_or(usize::MAX));
    for namespace in plan.namespaces.split_off(listed) {
        plan.namespaces_left_out += 1;
        plan.bytes_left_out += namespace.bytes;
    }

    hide_store(&request, &mut plan);
    Ok(plan)
}

async fn start_restore(request: Authorized, mut order: RestoreOrder) -> Answer<RestoreView> {
    order.by = Some(OrderingKey {
        name: request.caller.name.clone(),
        id: request.caller.id.clone(),
    });
    let view = request
        .api
        .restores
        .start_restore(&request.deployment()?, order)
        .await?;

    request.describe_in_audit(&view);
    request.await_restore_in_audit(view.id);
    Ok(for_caller(&request, view))
}

async fn plan_promotion(request: Authorized, body: PromotionRequest) -> Answer<PromotionPlan> {
    Ok(request
        .api
        .restores
        .plan_promotion(&request.deployment()?, &body)
        .await?)
}

async fn promote(request: Authorized, body: PromotionRequest) -> Answer<RestoreView> {
    let view = request.api.restores.promote(&request.deployment()?, &body).await?;
    request.describe_in_audit(&view);
    let subject = format!(
        "promotion of {} ordered, at {}",
        request.audit_subject(),
        Ts::from(view.plan.at)
    );
    request.add_to_audit(AuditDetails::about(subject));
    Ok(for_caller(&request, view))
}

async fn record_drill(request: Authorized, report: DrillReport) -> Answer<DrillStatus> {
    Ok(request
        .api
        .restores
        .record_drill(&request.deployment()?, report)
        .await?)
}

async fn restores(request: Authorized) -> Answer<Vec<RestoreView>> {
    let mut views = request.api.restores.restores().await?;
    views.retain(|view| request.caller.covers(view.plan.replica_set.deployment()));
    Ok(views.into_iter().map(|view| for_caller(&request, view)).collect())
}

async fn restore(request: Authorized) -> Answer<RestoreView> {
    find_restore(&request).await
}

async fn cancel_restore(request: Authorized, NamedRestore(view): NamedRestore) -> Answer<RestoreView> {
    Ok(for_caller(
        &request,
        request.api.restores.cancel_restore(view.id).await?,
    ))
}

async fn resume_restore(request: Authorized, NamedRestore(view): NamedRestore) -> Answer<RestoreView> {
    Ok(for_caller(
        &request,
        request.api.restores.resume_restore(view.id).await?,
    ))
}

async fn record_read_back(request: Authorized, report: ReadBackReport) -> Answer<RestoreView> {
    let view = find_restore(&request).await?;
    request.describe_in_audit(&view);
    Ok(for_caller(
        &request,
        request.api.restores.record_read_back(view.id, report).await?,
    ))
}

async fn restore_archive(request: Authorized, NamedRestore(view): NamedRestore) -> Answer<Archive> {
    let archive = request.api.restores.archive(view.id).await?;
    request.add_to_audit(AuditDetails::about(format!(
        "the archive of {}",
        request.audit_subject()
    )));
    Ok(Archive(archive))
}

//! Alerts, and the status of everything that can raise one.

use headwater_protocol::admin::Status;
use headwater_protocol::integrity::{Acknowledge, AlertView, ChannelTest};
use headwater_protocol::lists::{Overview, Page};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, Query, get, post};
use crate::error::ApiError;
use crate::permissions::Permission::{Operate, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/alerts", View, "alerts list", "Lists the alerts.", alerts),
        post("/api/v1/alerts/ack", Operate, "alerts ack", "Acknowledges an alert.", acknowledge),
        post("/api/v1/alerts/test", Operate, "alerts test", "Sends a test notification through every channel.", test_channels),
        get("/api/v1/status", View, "status", "Shows the state of every deployment and replica set, with open alerts.", status),
        get("/api/v1/overview", View, "overview", "Shows totals and one page of deployments, the worst first.", overview),
    ]
}

async fn alerts(request: Authorized) -> Answer<Vec<AlertView>> {
    let mut views = request.api.alerts.alerts().await?;
    views.retain(|view| request.caller.covers_subject(&view.subject));
    Ok(views)
}

async fn acknowledge(request: Authorized, alert: Acknowledge) -> Answer<AlertView> {
    let views = request.api.alerts.alerts().await?;
    let known = views.iter().find(|view| view.id == alert.id);
    if known.is_some_and(|view| !request.caller.covers_subject(&view.subject)) {
        return Err(ApiError::other_scope("that"));
    }

    Ok(request.api.alerts.acknowledge(&alert.id, &alert.comment).await?)
}

async fn test_channels(request: Authorized) -> Answer<Vec<ChannelTest>> {
    Ok(request.api.alerts.test_channels().await?)
}

async fn overview(request: Authorized, page: Query<Page>) -> Answer<Overview> {
    let status = status(request.clone()).await?;
    Ok(request.api.status.overview(&status, &page.0)?)
}

async fn status(request: Authorized) -> Answer<Status> {
    let mut status = request.api.status.status().await?;

    let caller = &request.caller;
    status.replica_sets.retain(|set| caller.covers(set.name.deployment()));
    status.deployments.retain(|deployment| caller.covers(&deployment.name));
    status.alerts.retain(|text| caller.covers_subject(text));
    status.open_alerts.retain(|alert| caller.covers_subject(&alert.subject));
    for deployment in &mut status.deployments {
        deployment
            .warnings
            .extend(super::deployments::duplicate_warning(&request, &deployment.name));
    }

    // All deployments share the stores, so a key for only some of them learns nothing about those.
    if !caller.scope.is_empty() {
        status.copies.clear();
        status.locks.clear();
        status.store = None;
    }
    Ok(status)
}

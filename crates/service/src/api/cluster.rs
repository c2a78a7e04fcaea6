//! The nodes of the cluster, and its claim on its stores.

use headwater_protocol::actors::{ActorsQuery, NodeActors};
use headwater_protocol::admin::{ClusterView, InabilityView};
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, Query, delete, get, post};
use crate::permissions::Permission::{Administer, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/cluster", View, "cluster status", "Shows the nodes of the cluster.", cluster),
        get("/api/v1/cluster/actors", View, "cluster actors", "Shows the supervision tree of every node.", actors),
        delete("/api/v1/cluster/nodes/{id}", Administer, "cluster remove", "Removes a node from the cluster permanently.", remove),
        post("/api/v1/cluster/nodes/{id}/drain", Administer, "cluster drain", "Moves all replica sets away from a node.", drain),
        post("/api/v1/cluster/nodes/{id}/add", Administer, "cluster add", "Lets a drained node own replica sets again.", add),
        post("/api/v1/cluster/accept-clock", Administer, "cluster accept-clock", "Lets backups expire by the leader's clock at once, however far that has jumped.", accept_clock),
        post("/api/v1/store/reclaim", Administer, "store reclaim", "Continues with a store that was set back, or takes a copy back from another cluster.", reclaim),
    ]
}

async fn cluster(request: Authorized) -> Answer<ClusterView> {
    let mut view = request.api.cluster.cluster_with_agents().await;
    for node in &mut view.nodes {
        node.replica_sets.retain(|set| request.caller.covers(set.deployment()));
    }

    let is_visible = |unable: &InabilityView| {
        unable
            .deployment
            .as_ref()
            .is_none_or(|name| request.caller.covers(name))
    };
    view.unable.retain(is_visible);
    Ok(view)
}

async fn actors(request: Authorized, query: Query<ActorsQuery>) -> Answer<Vec<NodeActors>> {
    let only = query.0.deployment;
    let caller = &request.caller;
    if let Some(name) = &only {
        request.require(name)?;
    }

    let mut nodes = request.api.cluster.actors(only).await?;
    for node in &mut nodes {
        node.actors
            .retain(|actor| actor.deployment.as_ref().is_none_or(|name| caller.covers(name)));

        // The error of an actor of the whole node may name any deployment.
        for actor in &mut node.actors {
            if actor.deployment.is_none() && !caller.scope.is_empty() {
                actor.last_error = None;
                actor.last_error_at = None;
            }
        }
    }
    Ok(nodes)
}

async fn remove(request: Authorized) -> Answer<ClusterView> {
    Ok(request.api.cluster.remove_node(request.number("id", "node")?).await?)
}

async fn drain(request: Authorized) -> Answer<ClusterView> {
    Ok(request.api.cluster.drain(request.number("id", "node")?, true).await?)
}

async fn add(request: Authorized) -> Answer<ClusterView> {
    Ok(request.api.cluster.drain(request.number("id", "node")?, false).await?)
}

async fn accept_clock(request: Authorized) -> Answer<ClusterView> {
    Ok(request.api.cluster.accept_clock().await?)
}

async fn reclaim(request: Authorized, wanted: ReclaimRequest) -> Answer<Reclaimed> {
    Ok(request.api.cluster.reclaim(wanted).await?)
}

//! The nodes of the cluster.

use headwater_protocol::admin::ClusterView;

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, delete, get, post};
use crate::permissions::Permission::{Administer, View};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/cluster", View, "cluster status", "Shows the nodes of the cluster.", cluster),
        delete("/api/v1/cluster/nodes/{id}", Administer, "cluster remove", "Removes a node from the cluster permanently.", remove),
        post("/api/v1/cluster/nodes/{id}/drain", Administer, "cluster drain", "Moves all replica sets away from a node.", drain),
        post("/api/v1/cluster/nodes/{id}/add", Administer, "cluster add", "Lets a drained node own replica sets again.", add),
    ]
}

async fn cluster(request: Authorized) -> Answer<ClusterView> {
    let mut view = request.backup.cluster();
    for node in &mut view.nodes {
        node.replica_sets.retain(|set| request.caller.covers(set.deployment()));
    }
    Ok(view)
}

async fn remove(request: Authorized) -> Answer<ClusterView> {
    Ok(request.backup.remove_node(request.number("id", "node")?).await?)
}

async fn drain(request: Authorized) -> Answer<ClusterView> {
    Ok(request.backup.drain(request.number("id", "node")?, true).await?)
}

async fn add(request: Authorized) -> Answer<ClusterView> {
    Ok(request.backup.drain(request.number("id", "node")?, false).await?)
}

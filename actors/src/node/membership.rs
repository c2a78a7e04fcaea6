//! The life of this node in its cluster: it registers, gets its vote, follows the control state, pings the other nodes,
//! and leaves.
//!
//! A process that starts asks for new epochs first (`StartNode`). So the store refuses the former process of this node
//! before the new one begins to work.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_cluster::{Command, NodeId, Response, State};
use headwater_protocol::agent::{Accepted, Refusal, RefusalKind};

use crate::base::submit::submit;
use crate::node::Node;
use crate::node::rpc::{self, PeerRequest, Pinged, ask};

/// How often the control state is read if no change is signalled.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);
/// How often the other nodes are pinged.
const PING_EVERY: Duration = Duration::from_millis(250);
/// How long a node may take to answer a ping.
const PING_PATIENCE: Duration = Duration::from_secs(2);
const AGAIN: Duration = Duration::from_millis(200);

/// Starts the tasks of this file. They end when the node is dropped.
pub fn spawn(node: &Arc<Node>) {
    let host = node.ctx.host.clone();
    drop(host.spawn(join_cluster(Arc::downgrade(node))));
    drop(host.spawn(follow(Arc::downgrade(node))));
    drop(host.spawn(probe_peers(Arc::downgrade(node))));
}

/// Registers this process with the leader. Afterwards the control state of this node is at least as new as the leader's was.
pub async fn begin(node: &Node) -> Result<(), Refusal> {
    let control = &node.ctx.control;
    let state = control.state();
    if state.cluster.is_empty() && control.is_leader() {
        let mut nodes: BTreeMap<NodeId, String> = control.members();
        if let Some(address) = &node.ctx.tuning.address {
            nodes.insert(node.id(), address.clone());
        }
        let cluster = node.ctx.tuning.cluster.clone();
        submit(control, Command::BeginCluster { cluster, nodes }).await?;
    }
    // The leader that admits a node also removes the node that had this address before. It may have crashed between the
    // two, so ask again while the old one is listed.
    if !control.voters().contains(&node.id()) || replaces_lost_node(node) {
        rejoin(node).await?;
    }
    confirm(node).await
}

/// Whether another node is listed at this node's address: an earlier one, which has lost its disk.
fn replaces_lost_node(node: &Node) -> bool {
    let state = node.ctx.control.state();
    let Some(own) = state.nodes.get(&node.id()) else {
        return false;
    };
    let mut others = state.nodes.iter();
    others.any(|(id, other)| *id != node.id() && other.address == own.address)
}

/// Reports the start of this process, as in [`begin`]. Called again, it only brings the control state of this node up to date.
pub async fn confirm(node: &Node) -> Result<(), Refusal> {
    let state = node.ctx.control.state();
    let known = state.nodes.get(&node.id()).map(|known| known.address.clone());
    let start = Command::StartNode {
        node: node.id(),
        start: node.start,
        address: node.ctx.tuning.address.clone().or(known).unwrap_or_default(),
    };
    match submit(&node.ctx.control, start).await? {
        Response::Started { floor } => {
            let _ = node.floor.set(floor);
            Ok(())
        }
        other => Err(Refusal::new(
            RefusalKind::Internal,
            format!("unexpected answer {other:?}"),
        )),
    }
}

/// Asks every known node for a vote, since a node that has just joined does not know the leader.
async fn rejoin(node: &Node) -> Result<(), Refusal> {
    let state = node.ctx.control.state();
    let known = state.nodes.keys().copied().chain(node.ctx.tuning.seeds.iter().copied());
    let mut last = Refusal::new(RefusalKind::Unavailable, "no other node is known");
    for peer in known.filter(|peer| *peer != node.id()) {
        let question = PeerRequest::Enter(node.id());
        let transport = node.ctx.control.transport();
        match ask::<Accepted>(transport.as_ref(), peer, &question, &[], Duration::from_secs(20)).await {
            Ok(Accepted {}) => return Ok(()),
            Err(refusal) => last = refusal,
        }
    }
    Err(last)
}

async fn join_cluster(node: Weak<Node>) {
    let mut said = String::new();
    while let Some(node) = node.upgrade() {
        if node.floor.get().is_some() {
            return;
        }
        match begin(&node).await {
            Ok(()) => tracing::info!(node = %node.id(), "this node is part of the cluster"),
            Err(refusal) if refusal.message != said => {
                tracing::warn!(node = %node.id(), "not part of the cluster yet: {}", refusal.message);
                said = refusal.message;
            }
            Err(_) => {}
        }
        drop(node);
        tokio::time::sleep(AGAIN).await;
    }
}

async fn follow(node: Weak<Node>) {
    let Some(mut changes) = node.upgrade().map(|node| node.ctx.control.watch()) else {
        return;
    };
    // Every new owner gets a new epoch. Other changes are too frequent for a look at all replica sets.
    let ownership = |state: &State| (state.last_epoch, state.replica_sets.len());
    while let Some(node) = node.upgrade() {
        let followed = ownership(&changes.borrow_and_update());
        node.follow().await;
        drop(node);
        // Check again after a change, or after some time.
        let _ = tokio::time::timeout(FOLLOW_EVERY, changes.wait_for(|state| ownership(state) != followed)).await;
        if changes.has_changed().is_err() {
            tokio::time::sleep(FOLLOW_EVERY).await;
        }
    }
}

async fn probe_peers(node: Weak<Node>) {
    while let Some(strong) = node.upgrade() {
        strong.failure_detector.on_tick();
        let others = strong.ctx.control.state();
        for peer in others.nodes.keys().copied().filter(|peer| *peer != strong.id()) {
            drop(strong.ctx.host.spawn(ping(node.clone(), peer)));
        }
        drop(strong);
        tokio::time::sleep(PING_EVERY).await;
    }
}

async fn ping(node: Weak<Node>, peer: NodeId) {
    let Some((transport, own)) = node.upgrade().map(|node| (node.ctx.control.transport(), node.id())) else {
        return;
    };
    let pinged = rpc::ping(transport.as_ref(), own, peer, PING_PATIENCE).await;
    let Some(node) = node.upgrade() else { return };
    match pinged {
        Some(Pinged::Answered(pong)) => {
            let lost_ms = node.ctx.tuning.node_timeouts.lost_ms;
            node.failure_detector.ping_answered(peer, &pong, lost_ms);
            node.disks.report(peer, pong.directories);
        }
        Some(Pinged::Refused) => node.failure_detector.ping_refused(peer),
        None => {}
    }
}

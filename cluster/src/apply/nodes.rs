//! Nodes join, start, drain and leave.

use std::collections::BTreeMap;

use headwater_model::limits;

use super::replica_sets::next_epoch;
use crate::records::nodes::{NodeId, NodeRecord};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(crate) fn begin(state: &mut State, cluster: &str, nodes: &BTreeMap<NodeId, String>) -> Answer {
    nodes.values().try_for_each(|address| check_address(address))?;
    if state.cluster == cluster && !cluster.is_empty() {
        return Ok(Response::Done);
    }
    if !state.cluster.is_empty() {
        let message = "the cluster is already initialized under another name";
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    if cluster.is_empty() || cluster.len() > limits::NAME_MAX_BYTES || nodes.len() > limits::NODES_MAX {
        let message = "a cluster needs a short name and not too many nodes";
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    cluster.clone_into(&mut state.cluster);
    for (id, address) in nodes {
        state.last_node = state.last_node.max(id.0);
        state.nodes.insert(*id, NodeRecord::new(address, 0));
    }
    Ok(Response::Done)
}

/// Adds a node. Its random `token` identifies a repeated request; 0 is reserved for the nodes that began the cluster.
pub(crate) fn add(state: &mut State, token: u64, address: &str) -> Answer {
    check_address(address)?;
    if let Some((id, _)) = state.nodes.iter().find(|(_, node)| node.token == token && token != 0) {
        return Ok(Response::NodeAdded { id: *id });
    }

    if state.cluster.is_empty() {
        let message = "the cluster is not initialized yet; try again in a moment";
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    if token == 0 {
        return Err(Response::refused(RejectionKind::Limit, "choose a token at random"));
    }
    if state.nodes.len() >= limits::NODES_MAX {
        let message = format!("a cluster has at most {} nodes; remove one first", limits::NODES_MAX);
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    state.last_node = state.last_node.saturating_add(1);
    let id = NodeId(state.last_node);
    state.nodes.insert(id, NodeRecord::new(address, token));
    Ok(Response::NodeAdded { id })
}

/// Registers a process of a node. `start` is the random number of that process, which identifies a repeated request.
pub(crate) fn start(state: &mut State, node: NodeId, start: u64, address: &str) -> Answer {
    check_address(address)?;
    let floor = state.last_epoch;
    let known = find(state, node)?;
    if known.start == start && start != 0 {
        return Ok(Response::Started { floor: known.floor });
    }

    known.start = start;
    known.floor = floor;
    address.clone_into(&mut known.address);

    // New epochs fence the former process of this node. All of them are above `floor`.
    let owned: Vec<_> = state
        .replica_sets
        .iter()
        .filter(|(_, set)| set.node == node)
        .map(|(id, _)| id.clone())
        .collect();
    for id in owned {
        let epoch = next_epoch(state);
        if let Some(set) = state.replica_sets.get_mut(&id) {
            set.epoch = epoch;
        }
    }
    Ok(Response::Started { floor })
}

pub(crate) fn set_draining(state: &mut State, node: NodeId, draining: bool) -> Answer {
    find(state, node)?.draining = draining;
    Ok(Response::Done)
}

pub(crate) fn remove(state: &mut State, node: NodeId) -> Answer {
    find(state, node)?;
    if state.nodes.len() == 1 {
        let message = "the last node cannot be removed; stop its daemon instead";
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    state.nodes.remove(&node);
    state.key_files.retain(|(owner, _), _| *owner != node);
    Ok(Response::Done)
}

pub(super) fn find(state: &mut State, node: NodeId) -> Result<&mut NodeRecord, Response> {
    let message = || format!("there is no node {node}; a node that was removed joins again with an empty directory");
    state
        .nodes
        .get_mut(&node)
        .ok_or_else(|| Response::refused(RejectionKind::NotFound, message()))
}

fn check_address(address: &str) -> Result<(), Response> {
    if address.len() <= limits::URI_MAX_BYTES && !address.contains(char::is_whitespace) {
        Ok(())
    } else {
        Err(Response::refused(RejectionKind::Limit, "an address must be HOST:PORT"))
    }
}

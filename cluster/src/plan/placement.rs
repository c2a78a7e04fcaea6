//! Decides which node should own which replica set. Pure: the leader passes what it sees, and submits the planned
//! commands.
//!
//! A replica set stays with its owner, whose cache is warm, unless the owner is lost, leaves, or is drained; or unless
//! another node owns so much less that a move is worth a cold cache. A wrong decision costs time, never data: the
//! control state and the store refuse a former owner by its epoch.

use std::collections::BTreeMap;

use headwater_model::Phase;

use crate::command::Command;
use crate::records::nodes::NodeId;
use crate::state::State;

/// What the planning node sees of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// Milliseconds since it last answered; 0 for the planning node itself.
    pub silent_ms: u64,
    /// Milliseconds for which it has answered without a pause.
    pub steady_ms: u64,
    /// Whether it has reported that it is about to end.
    pub leaving: bool,
    /// Whether its port refuses the connections of a majority of the voters.
    pub refusing: bool,
}

impl NodeHealth {
    /// Whether the node is lost. A silent node may only be slow and gets time, but a closed port has no process.
    pub fn is_lost(&self, timeouts: NodeTimeouts) -> bool {
        self.refusing || self.silent_ms >= timeouts.lost_ms
    }
}

/// When a node counts as lost, and when as steady.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeTimeouts {
    /// A node that is silent for so long is lost, in milliseconds.
    pub lost_ms: u64,
    /// A node gets replica sets for balance only after it has answered for so long, in milliseconds.
    pub steady_ms: u64,
}

impl Default for NodeTimeouts {
    fn default() -> Self {
        NodeTimeouts {
            lost_ms: 2_000,
            steady_ms: 30_000,
        }
    }
}

/// The nodes that may own replica sets, each with how many it owns.
fn load_of_eligible_nodes(
    state: &State,
    nodes: &BTreeMap<NodeId, NodeHealth>,
    timeouts: NodeTimeouts,
) -> BTreeMap<NodeId, usize> {
    let fit = state.nodes.iter().filter(|(id, node)| {
        let seen = nodes.get(id);
        !node.draining && seen.is_some_and(|health| !health.leaving && !health.is_lost(timeouts))
    });
    fit.map(|(id, _)| {
        let owned = state.replica_sets.values().filter(|set| set.node == *id).count();
        (*id, owned)
    })
    .collect()
}

/// The node that should own a new replica set: the one that owns the fewest.
pub fn choose(state: &State, nodes: &BTreeMap<NodeId, NodeHealth>, timeouts: NodeTimeouts) -> Option<NodeId> {
    least_loaded(&load_of_eligible_nodes(state, nodes, timeouts))
}

fn least_loaded(load: &BTreeMap<NodeId, usize>) -> Option<NodeId> {
    load.iter().min_by_key(|(id, owned)| (**owned, **id)).map(|(id, _)| *id)
}

/// The commands that move every replica set to a node that can own it.
pub fn plan(state: &State, nodes: &BTreeMap<NodeId, NodeHealth>, timeouts: NodeTimeouts) -> Vec<Command> {
    let mut load = load_of_eligible_nodes(state, nodes, timeouts);
    let mut moves = Vec::new();
    for (id, set) in &state.replica_sets {
        if load.contains_key(&set.node) {
            continue;
        }
        let Some(node) = least_loaded(&load) else { break };
        load.entry(node).and_modify(|owned| *owned += 1);
        moves.push(Command::Assign {
            set: id.clone(),
            node,
            expected: set.epoch,
        });
    }

    if moves.is_empty() {
        moves.extend(balance(state, &load, nodes, timeouts));
    }
    moves
}

/// One move from the node with the most replica sets to the one with the fewest, if they differ by at least two.
fn balance(
    state: &State,
    load: &BTreeMap<NodeId, usize>,
    nodes: &BTreeMap<NodeId, NodeHealth>,
    timeouts: NodeTimeouts,
) -> Option<Command> {
    let is_steady = |id: &NodeId| {
        nodes
            .get(id)
            .is_some_and(|health| health.steady_ms >= timeouts.steady_ms)
    };
    let (to, fewest) = load
        .iter()
        .filter(|(id, _)| is_steady(id))
        .min_by_key(|(id, owned)| (**owned, **id))?;
    let (from, most) = load.iter().max_by_key(|(id, owned)| (**owned, **id))?;
    if *most < fewest + 2 {
        return None;
    }

    // An initial sync that is under way would lose what it has not published.
    let (id, set) = state
        .replica_sets
        .iter()
        .find(|(_, set)| set.node == *from && set.phase == Phase::Complete)?;
    Some(Command::Assign {
        set: id.clone(),
        node: *to,
        expected: set.epoch,
    })
}

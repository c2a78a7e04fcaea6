//! Decides which node should own which replica set. Pure: the leader passes what it sees, and submits the planned
//! commands.
//!
//! A replica set stays with its owner, whose cache is warm, unless the owner is lost, leaves, or is drained; unless it
//! lacks something that another node has proved to have; or unless another node owns so much less that a move is worth a
//! cold cache. A wrong decision costs time, never data: the control state and the store refuse a former owner by its epoch.

use std::collections::BTreeMap;

use headwater_model::{Phase, ReplicaSetId};

use super::needs::{self, Abilities, AbilitiesByNode};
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

/// What the planning node sees of all nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeReports {
    /// Whether they answer.
    pub health: BTreeMap<NodeId, NodeHealth>,
    /// Whether they can work.
    pub abilities: AbilitiesByNode,
}

impl NodeReports {
    fn abilities_of(&self, node: NodeId) -> &Abilities {
        const UNREPORTED: &Abilities = &Abilities::new();
        self.abilities.get(&node).unwrap_or(UNREPORTED)
    }
}

/// The nodes that may own replica sets, each with how many it owns.
type Load = BTreeMap<NodeId, usize>;

fn load_of_eligible_nodes(state: &State, nodes: &NodeReports, timeouts: NodeTimeouts) -> Load {
    let fit = state.nodes.iter().filter(|(id, node)| {
        let seen = nodes.health.get(id);
        !node.draining && seen.is_some_and(|health| !health.leaving && !health.is_lost(timeouts))
    });
    fit.map(|(id, _)| {
        let owned = state.replica_sets.values().filter(|set| set.node == *id).count();
        (*id, owned)
    })
    .collect()
}

/// The node that should own a new replica set.
pub fn choose(state: &State, set: &ReplicaSetId, nodes: &NodeReports, timeouts: NodeTimeouts) -> Option<NodeId> {
    least_troubled(state, set, &load_of_eligible_nodes(state, nodes, timeouts), nodes)
}

/// Of the nodes with the least trouble, the one that owns the fewest. A replica set without an owner waits for no proof.
fn least_troubled(state: &State, set: &ReplicaSetId, load: &Load, nodes: &NodeReports) -> Option<NodeId> {
    let needs = needs::of_owner(state, set);
    let ranked = load
        .iter()
        .map(|(id, owned)| (needs.troubles(nodes.abilities_of(*id)), *owned, *id));
    ranked.min().map(|(.., id)| id)
}

/// The node that takes a replica set from an owner that may not keep it.
///
/// An owner that is only silent may be cut off from this leader alone, and go on working. It keeps the replica set if the others
/// cannot work at all, or the next leader would move it back.
fn heir(state: &State, set: &ReplicaSetId, owner: NodeId, load: &Load, nodes: &NodeReports) -> Option<NodeId> {
    let heir = least_troubled(state, set, load, nodes)?;
    let is_in_service = state.nodes.get(&owner).is_some_and(|node| !node.draining);
    let has_ended = |health: &NodeHealth| health.leaving || health.refusing;
    let may_work = is_in_service && !nodes.health.get(&owner).is_some_and(has_ended);

    let needs = needs::of_owner(state, set);
    let is_none_able = load.keys().all(|node| needs.rule_out(nodes.abilities_of(*node)));
    (!(may_work && is_none_able)).then_some(heir)
}

/// The node that would do more of the work for a replica set than its owner does.
fn abler(state: &State, set: &ReplicaSetId, owner: NodeId, load: &Load, nodes: &NodeReports) -> Option<NodeId> {
    let of_owner = nodes.abilities_of(owner);
    if !needs::lacks_something(of_owner) {
        return None;
    }

    let needs = needs::of_owner(state, set);
    let ranked = load.iter().filter_map(|(id, owned)| {
        let shortage = needs.after_move(of_owner, nodes.abilities_of(*id))?;
        Some((shortage, *owned, *id))
    });
    ranked.min().map(|(.., id)| id)
}

/// The commands that move every replica set to a node that can own it.
pub fn plan(state: &State, nodes: &NodeReports, timeouts: NodeTimeouts) -> Vec<Command> {
    let mut load = load_of_eligible_nodes(state, nodes, timeouts);
    let mut moves = Vec::new();
    for (id, set) in &state.replica_sets {
        let next_owner = if load.contains_key(&set.node) {
            abler(state, id, set.node, &load, nodes)
        } else {
            heir(state, id, set.node, &load, nodes)
        };
        let Some(node) = next_owner else { continue };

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
fn balance(state: &State, load: &Load, nodes: &NodeReports, timeouts: NodeTimeouts) -> Option<Command> {
    let is_steady = |id: &NodeId| {
        let health = nodes.health.get(id);
        health.is_some_and(|health| health.steady_ms >= timeouts.steady_ms)
    };
    let (from, most) = load.iter().max_by_key(|(id, owned)| (**owned, **id))?;
    let mut emptier: Vec<_> = load
        .iter()
        .filter(|(id, owned)| is_steady(id) && **owned + 2 <= *most)
        .collect();
    emptier.sort_by_key(|(id, owned)| (**owned, **id));

    emptier.into_iter().find_map(|(to, _)| {
        let suits = |id: &ReplicaSetId| needs::of_owner(state, id).troubles(nodes.abilities_of(*to)) == (0, 0);
        // An initial sync that is under way would lose what it has not published.
        let (id, set) = state
            .replica_sets
            .iter()
            .find(|(id, set)| set.node == *from && set.phase == Phase::Complete && suits(id))?;
        Some(Command::Assign {
            set: id.clone(),
            node: *to,
            expected: set.epoch,
        })
    })
}

//! Decides whether the leader hands over to a daemon under which more work is done. Pure.
//!
//! Raft elects any voter with a current log, whatever else that reaches.

use std::collections::{BTreeMap, BTreeSet};

use super::needs::{self, Abilities};
use crate::records::nodes::NodeId;
use crate::state::State;

/// Another voter that answers the leader steadily.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// What it reports of its needs.
    pub abilities: Abilities,
    /// Whether it exchanges pings with a majority, without which it would not be elected.
    pub reaches_majority: bool,
    /// The voters that it reaches, and that could lead and [seem able](needs::seems_able).
    pub able_peers: BTreeSet<NodeId>,
}

/// The daemon that should lead instead of `leader`, whose abilities are `own`.
pub fn successor(
    state: &State,
    leader: NodeId,
    own: &Abilities,
    candidates: &BTreeMap<NodeId, Candidate>,
) -> Option<NodeId> {
    let reached = || candidates.values().map(|candidate| &candidate.abilities).chain([own]);
    if !reached().any(needs::lacks_something) {
        return None;
    }

    let of_leader = needs::of_leader(state);
    let abler = electable(state, candidates).filter_map(|(id, candidate)| {
        let shortage = of_leader.after_move(own, &candidate.abilities)?;
        Some((shortage, !needs::has_everything(&candidate.abilities), *id))
    });
    if let Some((.., id)) = abler.min() {
        return Some(id);
    }
    if reached().any(needs::has_everything) {
        return None;
    }

    // The only able daemon may be cut off from this leader. It then gets neither work nor the log, so it cannot be elected
    // either. A daemon that reaches it has to lead first.
    between(state, leader, candidates).next().map(|(id, _)| *id)
}

/// An able daemon that reaches all able daemons that `leader` reaches, and a further one.
///
/// A daemon that is cut off from the leader can record nothing. It may be the only one that reaches the target of a restore, which
/// no probe shows before that restore is ordered. With each such successor the leader reaches more, so the lead never goes back.
pub fn better_connected(state: &State, leader: NodeId, candidates: &BTreeMap<NodeId, Candidate>) -> Option<NodeId> {
    let able = electable(state, candidates).filter(|(_, candidate)| needs::seems_able(&candidate.abilities));
    let able: BTreeSet<NodeId> = able.map(|(id, _)| *id).collect();

    let reaches_all = |id: &NodeId, candidate: &Candidate| {
        let mut others = able.iter().filter(|other| *other != id);
        others.all(|other| candidate.able_peers.contains(other))
    };
    let mut between = between(state, leader, candidates);
    let better = between.find(|(id, candidate)| able.contains(id) && reaches_all(id, candidate));
    better.map(|(id, _)| *id)
}

fn is_in_service(state: &State, id: &NodeId) -> bool {
    state.nodes.get(id).is_some_and(|node| !node.draining)
}

fn electable<'a>(
    state: &'a State,
    candidates: &'a BTreeMap<NodeId, Candidate>,
) -> impl Iterator<Item = (&'a NodeId, &'a Candidate)> {
    let all = candidates.iter();
    all.filter(|(id, candidate)| candidate.reaches_majority && is_in_service(state, id))
}

/// The electable daemons that reach an able one which is cut off from `leader`.
fn between<'a>(
    state: &'a State,
    leader: NodeId,
    candidates: &'a BTreeMap<NodeId, Candidate>,
) -> impl Iterator<Item = (&'a NodeId, &'a Candidate)> {
    let is_cut_off = move |id: &NodeId| *id != leader && !candidates.contains_key(id) && is_in_service(state, id);
    electable(state, candidates).filter(move |(_, candidate)| candidate.able_peers.iter().any(is_cut_off))
}

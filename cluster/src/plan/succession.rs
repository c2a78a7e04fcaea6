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
    /// The voters that it reaches, and that could lead and do all work.
    pub able_peers: BTreeSet<NodeId>,
}

/// The daemon that should lead instead of `leader`, whose abilities are `own`.
pub fn successor(
    state: &State,
    leader: NodeId,
    own: &Abilities,
    candidates: &BTreeMap<NodeId, Candidate>,
) -> Option<NodeId> {
    let is_in_service = |id: &NodeId| state.nodes.get(id).is_some_and(|node| !node.draining);
    let electable = || {
        let all = candidates.iter();
        all.filter(|(id, candidate)| candidate.reaches_majority && is_in_service(id))
    };

    let reached = || candidates.values().map(|candidate| &candidate.abilities).chain([own]);
    if !reached().any(needs::lacks_something) {
        return None;
    }

    let of_leader = needs::of_leader(state);
    let abler = electable().filter_map(|(id, candidate)| {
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
    let is_cut_off = |id: &NodeId| *id != leader && !candidates.contains_key(id) && is_in_service(id);
    let between = electable().find(|(_, candidate)| candidate.able_peers.iter().any(is_cut_off));
    between.map(|(id, _)| *id)
}

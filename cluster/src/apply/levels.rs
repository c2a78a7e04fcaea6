//! The level of the cluster is raised.

use std::collections::BTreeSet;

use crate::records::levels::Level;
use crate::records::nodes::NodeId;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(crate) fn raise(state: &mut State, level: Level, nodes: &BTreeSet<NodeId>) -> Answer {
    if state.cluster.is_empty() {
        let message = "the cluster is not initialized yet";
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    if !state.nodes.keys().eq(nodes) {
        let message = "the nodes of the cluster changed while their versions were requested";
        return Err(Response::refused(RejectionKind::Stale, message));
    }

    state.level = state.level.max(level);
    Ok(Response::Done)
}

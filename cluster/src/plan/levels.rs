//! When the feature level of the cluster may be raised, and which commands have to wait for that.

use std::collections::BTreeMap;

use crate::codec;
use crate::command::Command;
use crate::records::levels::{Level, Program};
use crate::records::nodes::NodeId;
use crate::state::State;

/// The nodes that do not support `level`, by the programs of those that answer. A silent node counts as one of them.
pub fn behind(state: &State, answering: &BTreeMap<NodeId, Program>, level: Level) -> Vec<NodeId> {
    let is_behind = |id: &NodeId| answering.get(id).is_none_or(|program| program.level < level);
    state.nodes.keys().copied().filter(is_behind).collect()
}

/// The command that raises the cluster's level, if every node supports a higher one. `members` are those of Raft: a
/// node that was removed but still has its vote would have to read the command too.
pub fn plan(
    state: &State,
    members: impl IntoIterator<Item = NodeId>,
    answering: &BTreeMap<NodeId, Program>,
) -> Option<(Level, Command)> {
    if members.into_iter().any(|member| !state.nodes.contains_key(&member)) {
        return None;
    }

    let levels = state
        .nodes
        .keys()
        .map(|id| answering.get(id).map(|program| program.level));
    let lowest = levels.map(Option::unwrap_or_default).min()?;

    // This program does not know what a level above its own requires.
    let level = lowest.min(Level::OWN);
    let nodes = state.nodes.keys().copied().collect();
    (level > state.level).then_some((level, Command::RaiseLevel { level, nodes }))
}

/// Whether every daemon can read the command.
pub(crate) fn allows(state: &State, command: &Command) -> bool {
    // Every node can read a raise of the level by the time it is planned.
    matches!(command, Command::RaiseLevel { .. })
        || state.has(command.feature())
        || codec::encode(command).is_ok_and(|encoded| codec::format_of(&encoded) == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply;
    use crate::codec::Version;
    use crate::records::response::Response;

    fn cluster_of(nodes: u64) -> State {
        let mut state = State::default();
        let nodes = (1..=nodes).map(|id| (NodeId(id), format!("h{id}:1"))).collect();
        let cluster = "c".to_owned();
        assert!(!apply(&mut state, &Command::BeginCluster { cluster, nodes }).is_refused());
        state
    }

    fn planned(state: &State, answering: &BTreeMap<NodeId, Program>) -> Option<Level> {
        plan(state, state.nodes.keys().copied(), answering).map(|(level, _)| level)
    }

    fn raise(state: &mut State, level: Level) -> Response {
        let nodes = state.nodes.keys().copied().collect();
        apply(state, &Command::RaiseLevel { level, nodes })
    }

    #[test]
    fn the_level_is_raised_once_every_node_answers_with_a_higher_one() {
        let mut state = cluster_of(3);
        let mut answering = BTreeMap::from([(NodeId(1), Program::OWN), (NodeId(2), Program::FIRST)]);
        assert_eq!(planned(&state, &answering), None);
        assert_eq!(behind(&state, &answering, Level::OWN), [NodeId(2), NodeId(3)]);
        answering.insert(NodeId(2), Program::OWN);
        assert_eq!(planned(&state, &answering), None, "node 3 is silent");
        let later = Program {
            level: Level(9),
            version: Version([9, 0, 0]),
        };
        answering.insert(NodeId(3), later);
        assert_eq!(planned(&state, &answering), Some(Level::OWN));
        assert_eq!(raise(&mut state, Level::OWN), Response::Done);
        assert_eq!((planned(&state, &answering), state.level), (None, Level::OWN));
        assert_eq!(raise(&mut state, Level::FIRST), Response::Done);
        assert_eq!(state.level, Level::OWN, "it never goes back");
    }

    #[test]
    fn a_removed_node_does_not_delay_an_upgrade_once_its_vote_is_gone() {
        let mut state = cluster_of(3);
        let answering = BTreeMap::from([(NodeId(1), Program::OWN), (NodeId(2), Program::OWN)]);
        assert!(!apply(&mut state, &Command::RemoveNode { node: NodeId(3) }).is_refused());
        assert_eq!(plan(&state, [1, 2, 3].map(NodeId), &answering), None);
        assert_eq!(planned(&state, &answering), Some(Level::OWN));
    }

    #[test]
    fn a_node_that_came_meanwhile_was_not_asked() {
        let mut state = cluster_of(2);
        let answering = BTreeMap::from([(NodeId(1), Program::OWN), (NodeId(2), Program::OWN)]);
        let (_, command) = plan(&state, [], &answering).unwrap();
        let address = "h3:1".to_owned();
        assert!(!apply(&mut state, &Command::AddNode { token: 7, address }).is_refused());
        assert!(apply(&mut state, &command).is_refused());
        assert_eq!(state.level, Level::FIRST);
    }
}

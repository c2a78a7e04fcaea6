//! Finds the key files that the cluster ignores, because their API keys are outdated.

use headwater_model::KeyName;

use super::problem::Problem;
use crate::records::alerts::AlertKind;
use crate::records::nodes::NodeId;
use crate::state::State;

pub(super) fn problems(state: &State) -> Vec<Problem> {
    // A record counts only while the process that has read the file still runs.
    let outdated = state.key_files.iter().filter(|((node, _), file)| {
        state
            .nodes
            .get(node)
            .is_some_and(|known| file.outdated_in == Some(known.start))
    });
    outdated.map(|((node, name), _)| problem(*node, name)).collect()
}

fn problem(node: NodeId, name: &KeyName) -> Problem {
    let reason = match name.as_str().strip_prefix(&format!("node-{node}-")) {
        Some(role) => format!(
            "{role}.key in its directory has a key that was replaced or revoked, and that stays invalid: delete the file and \
             restart the daemon, which creates a new one"
        ),
        None => format!(
            "its file for the key {name} is ignored, since the key in it was replaced or revoked, or the other daemons have \
             another: give every daemon the present key, or a new one from `headwater key new --kind api`"
        ),
    };
    Problem {
        key: Some(format!("node {node}:{name}")),
        ..Problem::of(AlertKind::KeyFileOutdated, format!("node {node}"), &reason)
    }
}

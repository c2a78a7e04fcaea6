//! Finds the daemons that could not take work over. Their work has moved, so nothing else would show that until the others fail.
//! Nor would anything show a master key that is left only in a daemon's memory, until that restarts.

use headwater_model::ability::{Ability, Need};
use headwater_model::{BackupState, DeploymentName};

use super::problem::Problem;
use crate::plan::needs::AbilitiesByNode;
use crate::records::alerts::AlertKind;
use crate::records::nodes::NodeId;
use crate::state::State;

/// What a daemon has lacked for `threshold_s`. If all daemons lack it, the work that needs it has an alert instead.
/// The source of a master key is reported at once, whatever the others have.
pub(super) fn problems(state: &State, nodes: &AbilitiesByNode, threshold_s: u64, now_ms: i64) -> Vec<Problem> {
    let has_any = |need: &Need| {
        nodes
            .values()
            .any(|abilities| abilities.get(need) == Some(&Ability::Able))
    };

    let mut found = Vec::new();
    for (node, abilities) in nodes.iter().filter(|(node, _)| state.nodes.contains_key(node)) {
        // Restores show their own errors, and a channel is only tried when there is something to send.
        let lasting = abilities
            .iter()
            .filter(|(need, _)| !matches!(need, Need::Target(_) | Need::Channel(_)));
        for (need, ability) in lasting.filter(|(_, ability)| ability.is_troubled()) {
            let is_key_source = matches!(need, Need::KeySource(_));
            let mut problem = lack_of(*node, need);
            let open = state.alerts.get(&problem.id()).filter(|alert| alert.ended_ms.is_none());
            let is_due = |lasts_ms: u64| is_key_source || (lasts_ms / 1000 >= threshold_s && has_any(need));

            match (ability.inability(), open) {
                (Some(inability), _) if open.is_some() || is_due(inability.lasts_ms) => {
                    problem.since_ms = Some(now_ms.saturating_sub_unsigned(inability.lasts_ms));
                    problem.reason = describe(need, &inability.reason);
                }
                // A daemon that was restarted with the same fault needs some time to be sure of it again.
                (None, Some(open)) => open.reason().clone_into(&mut problem.reason),
                _ => continue,
            }
            found.push(problem);
        }
    }
    found
}

/// The problem of a deployment whose master key no daemon can get. Its backup may still advance, but a restart would end it.
pub fn lost_master_key(state: &State, name: &DeploymentName) -> Option<Problem> {
    let need = Need::KeySource(state.deployments.get(name)?.key.as_ref()?.master.clone());
    let open_alert = |node: &NodeId| {
        let alert = state.alerts.get(&lack_of(*node, &need).id());
        alert.filter(|alert| alert.ended_ms.is_none())
    };

    let of_every_node: Option<Vec<_>> = state.nodes.keys().map(open_alert).collect();
    let last = of_every_node?.into_iter().max_by_key(|alert| alert.begun_ms)?;
    Some(Problem {
        kind: AlertKind::KeyMissing,
        ..Problem::new(BackupState::Damaged, Some(last.begun_ms), last.reason().to_owned())
    })
}

/// The problem of a daemon that lacks something, without a reason yet.
fn lack_of(node: NodeId, need: &Need) -> Problem {
    let kind = match need {
        Need::KeySource(_) => AlertKind::KeyMissing,
        _ => AlertKind::NodeUnable,
    };
    Problem {
        key: Some(format!("node {node}:{need}")),
        ..Problem::of(kind, format!("node {node}"), "")
    }
}

fn describe(need: &Need, cause: &str) -> String {
    match need {
        Need::KeySource(_) => format!(
            "{cause}. Do not restart this daemon: its memory may be the last place that can open the backups. Put the key back, \
             from the recovery kit or another daemon. If it is lost for good, make a new master key the current one, and run \
             `headwater key rotate` on this daemon"
        ),
        _ => format!(
            "it lacks {need} ({cause}), so it cannot take over the work that needs it: see `headwater cluster status`"
        ),
    }
}

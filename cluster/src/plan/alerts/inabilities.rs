//! Finds the daemons that could not take work over. Their work has moved, so nothing else would show that until the others fail.
//! Nor would anything show a master key that is left only in a daemon's memory, until that restarts.

use headwater_model::ability::{Ability, Need};

use super::problem::Problem;
use crate::plan::needs::AbilitiesByNode;
use crate::records::alerts::AlertKind;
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
            let kind = if is_key_source {
                AlertKind::KeyMissing
            } else {
                AlertKind::NodeUnable
            };
            let mut problem = Problem {
                key: Some(format!("node {node}:{need}")),
                ..Problem::of(kind, format!("node {node}"), "")
            };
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

//! Which alerts begin, change and end.

use std::collections::BTreeMap;

use headwater_model::{Feature, limits};

use super::evaluate::AlertInputs;
use super::kit::KitStanding;
use super::problem::Problem;
use super::stores;
use crate::command::Command;
use crate::records::alerts::{Alert, AlertKind};
use crate::records::copies::StoreCopy;
use crate::state::State;
use crate::text::shorten;

/// The commands that make the open alerts match the present problems. An alert whose subject cannot be seen stays as it
/// is.
pub fn plan(state: &State, inputs: &AlertInputs, problems: &[Problem], now_ms: i64) -> Vec<Command> {
    let present: BTreeMap<String, &Problem> = problems.iter().map(|problem| (problem.id(), problem)).collect();
    let mut commands = Vec::new();

    for (id, problem) in &present {
        let text = shorten(&problem.text(), limits::PROBLEM_MAX_BYTES);
        match state.alerts.get(id) {
            Some(open) if open.ended_ms.is_none() => {
                if open.text != text && state.has(Feature::RewordedAlerts) {
                    commands.push(Command::RewordAlert { id: id.clone(), text });
                }
            }
            former => {
                // A problem that began before the former alert ended belongs to that alert.
                let former_end_ms = former.and_then(|alert| alert.ended_ms);
                let since_ms = problem
                    .since_ms
                    .filter(|since| former_end_ms.is_none_or(|end| *since > end));
                commands.push(problem.begin_alert(since_ms.unwrap_or(now_ms)));
            }
        }
    }

    let open = state.alerts.iter().filter(|(_, alert)| alert.ended_ms.is_none());
    let is_over = |alert: &Alert| match alert.kind {
        AlertKind::CopyEnded => is_end_of_copy_known(state, alert, now_ms),
        AlertKind::StoreUnsafe => stores::is_observable(&inputs.stores, alert),
        AlertKind::KitOutdated => inputs.kit != KitStanding::Unread,
        AlertKind::Stalled => inputs.standstills.is_some(),
        _ => is_observable(state, inputs, alert),
    };
    for (id, _) in open.filter(|(id, alert)| !present.contains_key(id.as_str()) && is_over(alert)) {
        commands.push(Command::EndAlert {
            id: id.clone(),
            ended_ms: now_ms,
        });
    }
    commands
}

/// Whether a user has acknowledged the end of a copy or replaced it, or has had a week to do so.
fn is_end_of_copy_known(state: &State, alert: &Alert, now_ms: i64) -> bool {
    let is_back =
        |(name, copy): (&String, &StoreCopy)| format!("copy {name}") == alert.subject && copy.added_ms > alert.begun_ms;
    alert.acknowledged.is_some()
        || state.copies.iter().any(is_back)
        || now_ms.saturating_sub(alert.begun_ms) >= limits::COPY_ENDED_ALERT_MS
}

/// Whether the absence of an alert's problem proves that it is over: its subject has reported, or no longer exists.
fn is_observable(state: &State, inputs: &AlertInputs, alert: &Alert) -> bool {
    let node = || state.nodes.keys().find(|node| format!("node {node}") == alert.subject);
    if matches!(alert.kind, AlertKind::SpaceLow | AlertKind::ActorFailing) {
        return node().is_none_or(|node| inputs.directories.contains_key(node));
    }
    if matches!(alert.kind, AlertKind::NodeUnable | AlertKind::KeyMissing) {
        // A daemon that has just started reports nothing yet.
        let has_reported = |node| inputs.abilities.get(node).is_some_and(|known| !known.is_empty());
        return node().is_none_or(has_reported);
    }

    let reported_by_owner = [
        AlertKind::OplogBehind,
        AlertKind::HeadBehind,
        AlertKind::BackupProblem,
        AlertKind::AgentDown,
        AlertKind::ClocksDiffer,
        AlertKind::UnknownOption,
        AlertKind::AccountsUnreadable,
    ];
    if !reported_by_owner.contains(&alert.kind) {
        return true;
    }

    let set = state.replica_sets.keys().find(|set| set.to_string() == alert.subject);
    let name = match set {
        Some(set) => set.deployment(),
        None => match state.deployments.keys().find(|name| name.as_str() == alert.subject) {
            Some(name) => name,
            None => return true,
        },
    };
    if state.deployments.get(name).is_none_or(|deployment| !deployment.active) {
        return true;
    }

    match set {
        Some(set) if alert.kind == AlertKind::AccountsUnreadable => inputs
            .sets
            .get(set)
            .is_some_and(|health| health.reads_accounts.is_some()),
        Some(set) => inputs.sets.contains_key(set),
        None => state.sets_of(name).next().is_some() || inputs.unreached.contains_key(name),
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::BackupState;

    use super::super::evaluate::tests::{NOW_MS, seeing, set, state};
    use super::super::{StoreSafety, Thresholds, evaluate};
    use super::*;
    use crate::apply::apply;
    use crate::records::nodes::NodeId;

    fn problem(since_ms: i64, reason: &str) -> Problem {
        Problem::new(BackupState::SourceUnreachable, Some(since_ms), reason.to_owned())
    }

    /// Runs one round with each command twice, since a command may be submitted again; returns the number of commands.
    fn round(state: &mut State, inputs: &AlertInputs, now_ms: i64) -> usize {
        let problems = evaluate(state, inputs, &Thresholds::default(), now_ms);
        let commands = plan(state, inputs, &problems, now_ms);
        for command in &commands {
            for _ in 0..2 {
                assert!(!apply(state, command).is_refused(), "{command:?}");
            }
        }
        commands.len()
    }

    #[test]
    fn the_alert_of_a_store_outlasts_a_leader_without_a_verdict() {
        let mut state = state();
        let broken = || Some(StoreSafety::Unsafe("it lags".to_owned()));
        let steps = [
            (broken(), true),
            (Some(StoreSafety::Unknown), true),
            (Some(StoreSafety::Safe), false),
            (broken(), true),
            (None, false),
        ];
        for ((safety, is_open), now_ms) in steps.into_iter().zip(NOW_MS..) {
            let inputs = AlertInputs {
                stores: Vec::from_iter(safety.map(|safety| ("copy vault".to_owned(), safety))),
                ..AlertInputs::default()
            };
            round(&mut state, &inputs, now_ms);
            let alert = state.alerts.get("store_unsafe:copy vault").unwrap();
            assert_eq!(alert.ended_ms.is_none(), is_open, "{inputs:?}");
        }
    }

    #[test]
    fn an_alert_begins_once_and_ends_once_and_stays_where_nothing_can_be_seen() {
        let mut state = state();
        let bad = seeing(vec![problem(NOW_MS - 60_000, "connection refused")]);
        let well = seeing(vec![]);
        assert_eq!(round(&mut state, &bad, NOW_MS), 1);
        assert_eq!(round(&mut state, &bad, NOW_MS + 1), 0);
        assert_eq!(
            round(&mut state, &AlertInputs::default(), NOW_MS + 2),
            0,
            "the owner did not answer"
        );
        let begun_ms = |state: &State| state.alerts["source_unreachable:shop/rs0"].begun_ms;
        assert_eq!(begun_ms(&state), NOW_MS - 60_000);
        assert_eq!(round(&mut state, &well, NOW_MS + 3), 1);
        assert_eq!(round(&mut state, &well, NOW_MS + 4), 0);
        assert_eq!(
            round(&mut state, &bad, NOW_MS + 5),
            1,
            "it begins again under the same id"
        );
        assert_eq!((begun_ms(&state), state.alerts.len()), (NOW_MS + 5, 1));
    }

    #[test]
    fn a_failing_actor_has_an_alert_until_its_node_reports_that_it_works() {
        let (mut state, node) = (state(), NodeId(1));
        let address = "http://one:8100".to_owned();
        state.cluster = "c".to_owned();
        apply(&mut state, &Command::AddNode { token: 1, address });
        let reported = |failing: &[(&str, &str)]| AlertInputs {
            directories: [(node, Vec::new())].into(),
            failing: [(
                node,
                failing
                    .iter()
                    .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()))
                    .collect(),
            )]
            .into(),
            ..AlertInputs::default()
        };
        let mut is_open_after = |inputs: &AlertInputs| {
            round(&mut state, inputs, NOW_MS);
            state.alerts["actor_failing:node 1:copier"].ended_ms.is_none()
        };
        assert!(is_open_after(&reported(&[("copier", "panicked")])));
        assert!(is_open_after(&AlertInputs::default()));
        assert!(!is_open_after(&reported(&[])));
    }

    #[test]
    fn the_text_of_an_open_alert_follows_its_reason() {
        let mut state = state();
        let text = |state: &State| state.alerts["source_unreachable:shop/rs0"].text.clone();
        let first = seeing(vec![problem(0, "connection refused")]);
        let second = seeing(vec![problem(0, "no route to host")]);
        round(&mut state, &first, NOW_MS);
        assert_eq!(
            round(&mut state, &second, NOW_MS),
            0,
            "daemons of 0.1.0 do not know the command"
        );
        state.level = Feature::RewordedAlerts.level();
        assert_eq!(round(&mut state, &second, NOW_MS), 1);
        assert_eq!(round(&mut state, &second, NOW_MS), 0);
        assert_eq!(text(&state), "shop/rs0: no route to host");
    }

    #[test]
    fn a_deployment_that_was_never_reached_has_an_alert_too() {
        let mut state = state();
        state.replica_sets = Default::default();
        let name = set().deployment().clone();
        let unreached = |problems: Vec<Problem>| AlertInputs {
            unreached: [(name.clone(), problems)].into(),
            ..AlertInputs::default()
        };
        assert_eq!(
            round(
                &mut state,
                &unreached(vec![problem(0, "authentication failed")]),
                NOW_MS
            ),
            1
        );
        assert_eq!(
            round(&mut state, &AlertInputs::default(), NOW_MS),
            0,
            "a new leader has not heard an agent yet"
        );
        assert_eq!(round(&mut state, &unreached(vec![]), NOW_MS), 1);
    }
}

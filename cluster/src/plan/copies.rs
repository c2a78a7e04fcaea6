//! Which second copies the cluster has. Each daemon has its own settings, and one outdated file must not end a copy.

use std::collections::BTreeMap;

use crate::command::{Command, CopyCommand};
use crate::plan::alerts::Problem;
use crate::records::alerts::AlertKind;
use crate::records::nodes::NodeId;
use crate::state::State;

/// The copies in the settings of a daemon: the store and the interval of each, by name.
pub type CopySettings = BTreeMap<String, (String, u64)>;

/// The copies of the control state that the leader does not have, or has with another store.
pub fn unknown_to<'a>(state: &'a State, leader: &'a CopySettings) -> impl Iterator<Item = &'a String> {
    let unknown = state
        .copies
        .iter()
        .filter(|(name, copy)| !has_copy(leader, name, &copy.store));
    unknown.map(|(name, _)| name)
}

fn has_copy(settings: &CopySettings, name: &str, store: &str) -> bool {
    settings.get(name).is_some_and(|(own, _)| own == store)
}

/// The commands that make the records follow the settings. `others` has those of the other daemons, with `None` for one that did
/// not answer; they matter only if a copy is [`unknown_to`] the leader.
pub fn configure(
    state: &State,
    leader: NodeId,
    own: &CopySettings,
    others: &BTreeMap<NodeId, Option<CopySettings>>,
    now_ms: i64,
) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut copies = own.clone();

    for (name, copy) in state
        .copies
        .iter()
        .filter(|(name, copy)| !has_copy(own, name, &copy.store))
    {
        let store = &copy.store;
        let Some(reason) = reason_to_keep(others, name, store) else {
            // The alert comes first, so that a crash cannot end the copy in silence.
            let reason = format!(
                "nothing is copied to {store} any more, since no daemon has it in store.copies. Its backups stay there. If that \
                 is intended, run `headwater alerts ack {}:{name}`",
                AlertKind::CopyEnded
            );
            let ended = Problem {
                key: Some(name.clone()),
                ..Problem::of(AlertKind::CopyEnded, format!("copy {name}"), &reason)
            };
            commands.push(ended.begin_alert(now_ms));
            continue;
        };

        copies.insert(name.clone(), (store.clone(), copy.interval_s));
        let text = format!("nothing is copied, since node {leader} leads and lacks {store} in store.copies; {reason}");
        let since_ms = copy.problem.as_ref().map_or(now_ms, |(since_ms, _)| *since_ms);
        let problem = Some((since_ms, text));
        if problem != copy.problem {
            let copy = name.clone();
            commands.push(Command::Copy(CopyCommand::SetProblem { copy, problem }));
        }
    }

    let recorded: CopySettings = state
        .copies
        .iter()
        .map(|(name, copy)| (name.clone(), (copy.store.clone(), copy.interval_s)))
        .collect();
    if recorded != copies {
        commands.push(Command::Copy(CopyCommand::Configure { copies, now_ms }));
    }
    commands
}

/// Why a copy stays although the leader's settings lack it: another daemon has it, or may have it.
fn reason_to_keep(others: &BTreeMap<NodeId, Option<CopySettings>>, name: &str, store: &str) -> Option<String> {
    for (node, settings) in others {
        if let Some(settings) = settings
            && has_copy(settings, name, store)
        {
            return Some(format!(
                "node {node} has it. Give every daemon the same list; `headwater doctor` compares them"
            ));
        }
    }

    let (node, _) = others.iter().find(|(_, settings)| settings.is_none())?;
    Some(format!(
        "node {node} does not say whether it has it. Start, upgrade or remove that node"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::apply;
    use crate::plan::alerts::{AlertInputs, Thresholds, evaluate, plan};

    fn vault(store: &str) -> CopySettings {
        [("vault".to_owned(), (store.to_owned(), 60))].into()
    }

    /// Lets node 1 lead for a minute, and returns the open alerts.
    fn lead(state: &mut State, own: &CopySettings, other: Option<CopySettings>, now_ms: i64) -> Vec<String> {
        for command in configure(state, NodeId(1), own, &[(NodeId(2), other)].into(), now_ms) {
            assert!(!apply(state, &command).is_refused());
        }
        let (inputs, now_ms) = (AlertInputs::default(), now_ms + 60_000);
        let troubles = evaluate(state, &inputs, &Thresholds::default(), now_ms);
        for command in plan(state, &inputs, &troubles, now_ms) {
            assert!(!apply(state, &command).is_refused());
        }
        let open = state.alerts.iter().filter(|(_, alert)| alert.ended_ms.is_none());
        open.map(|(id, _)| id.clone()).collect()
    }

    #[test]
    fn a_copy_ends_only_when_no_daemon_has_it_and_an_alert_says_so() {
        let (mut state, none) = (State::default(), CopySettings::new());
        assert_eq!(lead(&mut state, &vault("file:/a"), None, 0), [""; 0]);
        for (own, other) in [
            (none.clone(), Some(vault("file:/a"))),
            (none.clone(), None),
            (vault("file:/b"), Some(vault("file:/a"))),
        ] {
            assert_eq!(lead(&mut state, &own, other, 100_000), ["copy_behind:vault"]);
            assert_eq!(state.copies["vault"].store, "file:/a");
        }
        for now_ms in [200_000, 86_400_000] {
            assert_eq!(
                lead(&mut state, &none, Some(none.clone()), now_ms),
                ["copy_ended:vault"]
            );
            assert!(state.copies.is_empty());
        }
        assert_eq!(lead(&mut state, &vault("file:/a"), None, 90_000_000), [""; 0]);
    }
}

//! Which second copies the cluster has. Each daemon has its own settings, and one outdated file must not end a copy.

use std::collections::BTreeMap;

use crate::command::{Command, CopyCommand};
use crate::plan::alerts::Problem;
use crate::records::alerts::AlertKind;
use crate::records::history::StoreName;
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

/// What the leader has found in a store that its settings give to a known copy instead of the former one: the numbers and
/// tokens of this cluster's markers, or why they cannot be listed.
pub type NewStore = Result<Vec<(u64, u64)>, String>;

/// Whether a store is the known copy of this name, moved whole: it has the last marker of that copy, or a later one.
fn is_moved(state: &State, name: &str, markers: &[(u64, u64)]) -> bool {
    let Some(known) = state.history.stores.get(&StoreName::Copy(name.to_owned())) else {
        return false;
    };
    let is_latest = |(number, token): &(u64, u64)| *number >= known.written && known.issued.get(number) == Some(token);
    markers.iter().any(is_latest)
}

/// The commands that make the records follow the settings. `others` has those of the other daemons, with `None` for one that did
/// not answer. They and `new_stores`, by the name of the copy, matter only if a copy is [`unknown_to`] the leader.
pub fn configure(
    state: &State,
    leader: NodeId,
    own: &CopySettings,
    others: &BTreeMap<NodeId, Option<CopySettings>>,
    new_stores: &BTreeMap<String, NewStore>,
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
        let new_store = new_stores.get(name);
        let is_renamed = own.values().any(|(other, _)| other == store);
        let text = match (reason_to_keep(others, name, store), new_store) {
            (Some(reason), _) => {
                format!("nothing is copied, since node {leader} leads and lacks {store} in store.copies; {reason}")
            }
            (None, _) if is_renamed => continue,
            (None, Some(Ok(markers))) if is_moved(state, name, markers) => continue,
            (None, Some(Err(error))) => {
                format!("nothing is copied, since the store that replaces {store} fails: {error}")
            }
            (None, _) => {
                // The alert comes first, so that a crash cannot end the copy in silence.
                commands.push(end_of(name, store).begin_alert(now_ms));
                continue;
            }
        };

        copies.insert(name.clone(), (store.clone(), copy.interval_s));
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

fn end_of(name: &str, store: &str) -> Problem {
    let reason = format!(
        "nothing is copied to {store} any more, since no daemon has it in store.copies. Its backups stay there. If that is \
         intended, run `headwater alerts ack {}:{name}`",
        AlertKind::CopyEnded
    );
    Problem {
        key: Some(name.to_owned()),
        ..Problem::of(AlertKind::CopyEnded, format!("copy {name}"), &reason)
    }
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
    use crate::command::HistoryCommand;
    use crate::plan::alerts::{AlertInputs, Thresholds, evaluate, plan};

    fn vault(store: &str) -> CopySettings {
        [("vault".to_owned(), (store.to_owned(), 60))].into()
    }

    /// Lets node 1 lead for a minute, and returns the open alerts.
    fn lead(state: &mut State, own: &CopySettings, other: Option<CopySettings>, now_ms: i64) -> Vec<String> {
        lead_with(state, own, other, None, now_ms)
    }

    fn lead_with(
        state: &mut State,
        own: &CopySettings,
        other: Option<CopySettings>,
        new_store: Option<NewStore>,
        now_ms: i64,
    ) -> Vec<String> {
        let others = [(NodeId(2), other)].into();
        let new_stores = BTreeMap::from_iter(new_store.map(|found| ("vault".to_owned(), found)));
        for command in configure(state, NodeId(1), own, &others, &new_stores, now_ms) {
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
    fn a_copy_that_is_moved_whole_or_renamed_has_not_ended() {
        let mut before = State::default();
        lead(&mut before, &vault("file:/a"), None, 0);
        for (number, token) in [(1, 11), (2, 22)] {
            for command in [HistoryCommand::Issue { token }, HistoryCommand::Written { number }] {
                apply(
                    &mut before,
                    &Command::History(StoreName::Copy("vault".to_owned()), command),
                );
            }
        }
        let after = |own: CopySettings, new_store| {
            let mut state = before.clone();
            let alerts = lead_with(&mut state, &own, Some(own.clone()), new_store, 1000);
            let stores = Vec::from_iter(state.copies.values().map(|copy| copy.store.clone()));
            format!("{} {}", stores.join(","), alerts.join(","))
        };

        let moved = |found| after(vault("file:/b"), Some(found));
        assert_eq!(moved(Ok(vec![(1, 11), (2, 22)])), "file:/b ");
        for markers in [vec![], vec![(1, 11)], vec![(2, 99)]] {
            assert_eq!(moved(Ok(markers)), "file:/b copy_ended:vault");
        }
        assert_eq!(moved(Err("no answer".to_owned())), "file:/a copy_behind:vault");

        let renamed = [("safe".to_owned(), ("file:/a".to_owned(), 60))].into();
        assert_eq!(after(renamed, None), "file:/a ");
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

//! What has become of each collection of a load, for the message about a failure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::Namespace;
use parking_lot::Mutex;

use super::{LoadError, Stage, Step};

/// How many bytes of names a message lists for each state. The control state keeps 2 KiB of an error.
const LISTED_BYTES: usize = 300;

/// The state of a name at the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Incomplete,
    Absent,
    Untouched,
    Restored,
}

impl State {
    fn text(self) -> &'static str {
        match self {
            State::Incomplete => "incomplete",
            State::Absent => "missing",
            State::Untouched => "as before the restore",
            State::Restored => "restored",
        }
    }
}

/// The errors of single collections, and the changes that the cursor does not show.
#[derive(Default)]
pub(super) struct Outcomes(Mutex<Records>);

#[derive(Default)]
struct Records {
    first_error: Option<(Step, LoadError)>,
    failed: BTreeSet<Namespace>,
    changed: BTreeMap<Namespace, State>,
}

impl Outcomes {
    pub fn record_error(&self, name: Option<&Namespace>, step: Step, error: LoadError) {
        tracing::warn!(
            collection = name.map(ToString::to_string),
            "a part of a restore failed: {error}"
        );

        let mut records = self.0.lock();
        records.failed.extend(name.cloned());
        records.first_error.get_or_insert((step, error));
    }

    /// Records that nothing has this name: it was free, or this attempt or an earlier one has dropped what had it.
    pub fn record_absence(&self, name: &Namespace) {
        self.0.lock().changed.insert(name.clone(), State::Absent);
    }

    /// Records that what has this name is not what the load had written there.
    pub fn record_loss(&self, name: &Namespace) {
        self.0.lock().changed.insert(name.clone(), State::Incomplete);
    }

    pub fn record_replacement(&self, name: &Namespace) {
        self.0.lock().changed.insert(name.clone(), State::Restored);
    }

    pub fn has_failed(&self, name: &Namespace) -> bool {
        self.0.lock().failed.contains(name)
    }

    /// The first error, and the step at which it came.
    pub fn first_error(&self) -> Option<(Step, LoadError)> {
        self.0.lock().first_error.clone()
    }

    /// The names by their state, for people; the daemon's log gets each of them. A stage is `None` if it says nothing about
    /// that name: the collection is still under its temporary one, or was left out.
    pub fn states<'a>(&self, stages: impl Iterator<Item = (&'a Namespace, Option<Stage>)>) -> String {
        let records = self.0.lock();
        let mut by_state: BTreeMap<State, Vec<&Namespace>> = BTreeMap::new();
        for (name, stage) in stages {
            let state = match stage {
                Some(Stage::Done { .. }) if records.failed.contains(name) => State::Incomplete,
                Some(Stage::Done { .. }) => State::Restored,
                Some(Stage::Documents { .. } | Stage::Counted { .. }) => State::Incomplete,
                Some(Stage::Claimed) | None => records.changed.get(name).copied().unwrap_or(State::Untouched),
            };
            tracing::info!(collection = %name, "after the failure of a restore: {}", state.text());
            by_state.entry(state).or_default().push(name);
        }

        let lists = by_state
            .iter()
            .map(|(state, names)| format!("{}: {}", state.text(), list_names(names)));
        format!("At the target, {}", lists.collect::<Vec<_>>().join("; "))
    }
}

fn list_names(names: &[&Namespace]) -> String {
    let mut bytes = 0;
    let fitting = names.iter().map(ToString::to_string).take_while(|name| {
        bytes += name.len() + 2;
        bytes <= LISTED_BYTES
    });
    let shown: Vec<String> = fitting.collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more, which the daemon logs", shown.join(", ")),
    }
}

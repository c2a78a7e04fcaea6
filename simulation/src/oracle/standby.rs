//! Checks every state of a follower's target. Whenever no step is open, and forever after its promotion, it must have exactly
//! what the source had at the point in time of its mark. It loads a collection again only after it has compared that.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Document, doc};
use headwater_model::{Namespace, Ts};
use serde_json::Value;

use super::restored;
use crate::mongo::Shared;
use crate::mongo::oplog::Meta;
use crate::target::collections::Collections;
use crate::trace;

/// A target that differs from what is claimed of it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a standby is where it is said to be: {0}")]
pub struct WrongStandby(pub String);

/// A collection that the target had before the follower came, in a database that the source has too.
pub fn foreign() -> Namespace {
    Namespace::new("app", "foreign")
}

/// The mark of a target.
pub fn mark(state: &Collections) -> Option<Document> {
    let marks = state.0.keys().find(|name| name.db == Namespace::FOLLOWER_DATABASE)?;
    state.find(marks, &doc! { "_id": "mark" }).pop()
}

/// What the oracle remembers of a target.
#[derive(Debug, Default)]
pub struct StandbyOracle {
    /// Every point in time at which the target was equal to the source.
    reached: BTreeSet<Ts>,
    /// The point in time that it must have now; `None` within a step.
    pub resting_at: Option<Ts>,
    /// The entry that has completed a loss which nobody accepts.
    pub unaccepted_loss: Option<Ts>,
    /// The collections that were complete in the open step, and that nobody has compared. Each has its UUID in the backup.
    uncompared: BTreeMap<Namespace, Value>,
    open_step: Option<Value>,
}

/// The documents beside the mark, and the mark itself, as the follower reads them.
fn ledger(state: &Collections) -> Vec<Value> {
    let marks = state
        .0
        .iter()
        .filter(|(name, _)| name.db == Namespace::FOLLOWER_DATABASE);
    let documents = marks.flat_map(|(_, marks)| marks.documents.values());
    Vec::from_iter(documents.filter_map(|document| serde_json::from_str(document.get_str("json").ok()?).ok()))
}

impl StandbyOracle {
    /// Judges the state after a write. `sets` are the replica sets of the source.
    pub fn state(&mut self, state: &Collections, sets: &[Shared]) -> Result<(), WrongStandby> {
        if state.find(&foreign(), &doc! {}).len() != 1 {
            return Err(WrongStandby(format!("{} was changed", foreign())));
        }

        if let Some(mark) = mark(state) {
            let at = mark.get_timestamp("at").ok().map(Ts::from);
            let to = mark.get_timestamp("to").ok().map(Ts::from);
            if let Some(loss) = self.unaccepted_loss.filter(|loss| at.max(to) >= Some(*loss)) {
                return Err(WrongStandby(format!(
                    "it has passed the loss at {loss}, which nobody has accepted"
                )));
            }
            self.resting_at = at.filter(|_| !mark.contains_key("to"));
        }
        let Some(at) = self.resting_at else {
            return self.require_no_reload(state);
        };

        let mut found = Vec::new();
        for (name, collection) in &state.0 {
            if name.db != Namespace::FOLLOWER_DATABASE && *name != foreign() {
                let meta = Meta {
                    db: name.db.clone(),
                    name: name.coll.clone(),
                    options: collection.options.clone(),
                    indexes: collection.indexes.clone(),
                };
                found.push((meta, collection.documents.values().map(|one| &**one).collect()));
            }
        }
        restored::check_server(found, at, sets).map_err(|what| WrongStandby(format!("at {at} {what}")))?;

        if self.reached.insert(at) {
            trace::mark("standby checked");
        }
        Ok(())
    }

    /// The model has nothing that a step cannot change in place, so no error of the target may cost a collection.
    fn require_no_reload(&mut self, state: &Collections) -> Result<(), WrongStandby> {
        let ledger = ledger(state);
        let step = ledger.iter().find_map(|entry| entry.get("step")).cloned();
        if std::mem::replace(&mut self.open_step, step) != self.open_step {
            self.uncompared.clear();
        }

        for entry in &ledger {
            let Ok(name) = serde_json::from_value::<Namespace>(entry["name"].clone()) else {
                continue;
            };
            let uuid = &entry["uuid_in_backup"];
            if state.0.get(&name).is_some_and(|collection| collection.was_read_whole) {
                self.uncompared.remove(&name);
            } else if entry["state"].get("loaded").is_some() && state.0.contains_key(&name) {
                self.uncompared.insert(name, uuid.clone());
            } else if entry["state"].get("loading").is_some() && self.uncompared.get(&name) == Some(uuid) {
                return Err(WrongStandby(format!(
                    "{name} is loaded again, although nothing was wrong with it"
                )));
            }
        }
        Ok(())
    }

    /// Judges the point in time that a daemon shows.
    pub fn shown(&self, at: Ts) -> Result<(), WrongStandby> {
        if self.reached.contains(&at) {
            return Ok(());
        }
        Err(WrongStandby(format!("a daemon shows {at}, which it never had")))
    }
}

//! Checks every state of a follower's target. Whenever no step is open, and forever after its promotion, it must have exactly
//! what the source had at the point in time of its mark.

use std::collections::BTreeSet;

use bson::{Document, doc};
use headwater_model::{Namespace, Ts};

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
        let Some(at) = self.resting_at else { return Ok(()) };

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

    /// Judges the point in time that a daemon shows.
    pub fn shown(&self, at: Ts) -> Result<(), WrongStandby> {
        if self.reached.contains(&at) {
            return Ok(());
        }
        Err(WrongStandby(format!("a daemon shows {at}, which it never had")))
    }
}

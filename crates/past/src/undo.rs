//! Takes back a set of changes at the source, and keeps all others. It never guesses, and never drops a collection.
//!
//! 1. `survey` takes every change from the begin of the selection to the present, and notes its `leftovers`.
//! 2. `catalog` decides what happens to collections and indexes.
//! 3. `plan` follows each selected `document` through its changes; `merge` keeps the later ones.
//! 4. `apply` changes the source. It merges what applications have written since the plan in the same way.
//!
//! An undo keeps no progress: its own writes reach the backup, and the next run finds those documents right.

mod apply;
mod arrays;
mod catalog;
mod damage;
mod document;
mod leftovers;
mod merge;
mod plan;
mod read;
mod stamps;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use headwater_oplog::key::DocumentKey;
use headwater_protocol::error::RequestError;
use headwater_protocol::undo::{Preference, UndoRequest};

use super::replay::Origin;
use super::runs::{Run, Runs};
use super::selector::Selector;
use super::user_data::holds_views;
use super::versions;
pub use catalog::CatalogPlan;
pub use leftovers::NEARBY_SECONDS;
use merge::Rules;
pub use plan::UndoPlan;
pub use read::broken;
pub use survey::Survey;

/// A valid request.
#[derive(Clone)]
pub struct Intent {
    /// The changes to take back.
    pub selector: Selector,
    /// The earlier runs of the deployment.
    pub runs: Runs,
    /// The paths whose later changes are increments, which are added to the restored value.
    counters: Vec<String>,
    /// The paths whose selected changes are not taken back.
    keep_fields: Vec<String>,
    /// Which side wins a conflict. Without a preference, the document stays as it is.
    prefer: Option<Preference>,
    /// The documents to which the preference applies; empty for all.
    preferred: BTreeSet<DocumentKey>,
}

impl Intent {
    /// Checks a request before anything is read.
    pub fn new(request: &UndoRequest) -> Result<Intent, RequestError> {
        let is_invalid = |path: &&String| path.split('.').any(str::is_empty) || path.split('.').next() == Some("_id");
        if let Some(path) = request.counters.iter().chain(&request.keep_fields).find(is_invalid) {
            return Err(RequestError::invalid(format!(
                "{path:?} is not the path of a mutable field; use a path such as stats.logins"
            )));
        }
        if request.prefer.is_none() && !request.ids.is_empty() {
            return Err(RequestError::invalid("--id needs --prefer; --filter selects documents"));
        }

        Ok(Intent {
            selector: Selector::new(&request.selection)?,
            runs: Runs::default(),
            counters: request.counters.clone(),
            keep_fields: request.keep_fields.clone(),
            prefer: request.prefer,
            preferred: request
                .ids
                .iter()
                .map(|id| versions::key(id))
                .collect::<Result<_, _>>()?,
        })
    }

    fn rules(&self, key: &DocumentKey) -> Rules<'_> {
        let is_preferred = self.preferred.is_empty() || self.preferred.contains(key);
        Rules {
            counters: &self.counters,
            prefer: if is_preferred { self.prefer } else { None },
            is_repair: false,
            times: None,
            keeps_stamps: false,
        }
    }

    fn run_of(&self, origin: Option<Origin>) -> Option<&Run> {
        self.runs.of(origin)
    }
}

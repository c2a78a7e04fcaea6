//! The commands about the markers in the stores.

use headwater_model::Epoch;
use serde::{Deserialize, Serialize};

use crate::records::history::Disagreement;

/// A change of what is known of one store's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum HistoryCommand {
    /// Gives the marker with this token the next number, before it is written.
    Issue { token: u64 },
    /// Records that the store has acknowledged the marker with this number.
    Written { number: u64 },
    /// Records a disagreement, or that there is none. With a change for the first store, every replica set is opened again.
    SetDisagreement(Option<Disagreement>),
    /// Asks the leader to continue with the store as it is.
    Reclaim,
    /// Takes the store as it is. New markers and epochs begin above these, and a second copy awaits a check.
    Accept { last_marker: u64, last_epoch: Epoch },
}

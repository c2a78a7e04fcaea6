//! The commands of second copies.

use std::collections::BTreeMap;

use headwater_model::{Epoch, ReplicaSetId};
use serde::{Deserialize, Serialize};

use crate::records::copies::Reach;

/// A change of what is known of the second copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CopyCommand {
    /// Sets which copies there are. A copy keeps its record as long as its name and its store stay the same.
    Configure {
        /// The store and the interval of each, by name.
        copies: BTreeMap<String, (String, u64)>,
        now_ms: i64,
    },
    /// Gives out an epoch, with which the leader fences former writers of a copy. Rejected unless it is the next one.
    TakeEpoch(Epoch),
    /// Records whether the store of a copy can be used.
    SetProblem {
        copy: String,
        /// Since when, in milliseconds since 1970, and why it cannot be used; `None` if it can.
        problem: Option<(i64, String)>,
    },
    /// Records what a copy has of a replica set; `None` once it has left the copy.
    SetReach {
        copy: String,
        set: ReplicaSetId,
        reach: Option<Box<Reach>>,
    },
}

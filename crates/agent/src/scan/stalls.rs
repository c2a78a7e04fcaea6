//! What keeps an initial sync from making progress. A stall outlasts the stream that met it: opening another one fixes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_model::CollectionUuid;
use headwater_protocol::agent::StreamProblem;
use parking_lot::Mutex;

use crate::source::SourceError;

/// A part of a collection; `None` for the steps before and after the parts.
pub(crate) type ScanPart = Option<(CollectionUuid, u32)>;

/// The stalls of one initial sync. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stalls(Arc<Mutex<BTreeMap<ScanPart, StreamProblem>>>);

impl Stalls {
    pub fn record(&self, part: ScanPart, problem: StreamProblem) {
        self.0.lock().insert(part, problem);
    }

    /// Records that a part has got further than ever, which also shows that the steps before the parts work.
    pub fn progress(&self, part: ScanPart) {
        self.0.lock().retain(|stalled, _| stalled.is_some() && *stalled != part);
    }

    /// Forgets all: the scan has ended, or another one begins.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// The stall to report; one that names a collection, if there is any.
    pub fn problem_to_report(&self) -> Option<StreamProblem> {
        self.0.lock().last_key_value().map(|(_, problem)| problem.clone())
    }
}

/// The problem of a collection whose reads always end with this error.
pub(super) fn problem(collection: &str, error: &SourceError) -> StreamProblem {
    let detail = format!("the initial sync makes no progress in {collection}: {error}");
    let cure = match error {
        _ if error.is_server_gone() => return StreamProblem::Unreachable { detail },
        _ if error.is_rejected_by_query_settings() => {
            "remove the query settings that reject it, with removeQuerySettings"
        }
        _ if error.is_overloaded() => "lower the load of the source, or raise its rate limit",
        _ if error.is_position_lost() => {
            "its documents are deleted faster than they are read: raise --limit-rate, or enlarge it if it is capped"
        }
        _ => "check the server's log, and run the validate command on this collection",
    };
    StreamProblem::Refused {
        detail,
        cure: cure.to_owned(),
    }
}

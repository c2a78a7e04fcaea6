//! Asks the agent whether the source knows a session. In memory only.
//!
//! This shows whether a user's connection string leads to the source: the daemon starts a new session through that string, and
//! the agent looks for it.

use std::collections::BTreeMap;

use headwater_protocol::agent::PollRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::catch_up::{GONE_AFTER, Patience};

/// What an agent found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SessionSearch {
    /// Whether the source knows the session; `None` if no agent could tell.
    pub is_known: Option<bool>,
    /// The secondary that was asked in the place of the primary, if the agent reads only that.
    pub only_secondary: Option<String>,
}

/// The open searches, by the id of the session.
#[derive(Debug, Default)]
pub(super) struct Searches(Mutex<BTreeMap<String, oneshot::Sender<Option<bool>>>>);

impl Searches {
    /// Takes the answers in a report, and returns the sessions for the reply to it.
    pub fn exchange(&self, report: &PollRequest) -> Vec<String> {
        let mut open = self.0.lock();
        let Some(answers) = &report.sessions else {
            // This agent is older, or has no stream.
            open.clear();
            return Vec::new();
        };

        for (id, is_known) in answers {
            if let Some(caller) = open.remove(id) {
                // The caller may have stopped waiting.
                let _ = caller.send(*is_known);
            }
        }
        open.retain(|_, caller| !caller.is_closed());
        open.keys().cloned().collect()
    }
}

impl ReplicaSetContext {
    /// Lets the agent look for a session at the source.
    pub async fn find_session(&self, id: String) -> SessionSearch {
        if self.live_status.last_report().received.unwrap_or(self.opened).elapsed() > GONE_AFTER {
            return SessionSearch::default();
        }

        let (caller, answer) = oneshot::channel();
        self.searches.0.lock().insert(id, caller);
        let answer = tokio::time::timeout(Patience::Brief.limit(), answer).await;
        SessionSearch {
            is_known: answer.ok().and_then(Result::ok).flatten(),
            only_secondary: self.live_status.last_report().only_secondary,
        }
    }
}

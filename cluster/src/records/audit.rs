//! The audit log: every requested change and every restore, with the name of the key that requested it.
//!
//! An entry is logged before the action and gets its outcome afterwards, so that no action is missing. If an entry has
//! no outcome, the action was interrupted, and may have been carried out.

use headwater_model::{DeploymentName, limits};
use serde::{Deserialize, Serialize};

/// A logged action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Chosen by the submitter; the same token again is the same action.
    pub token: u64,
    /// By the submitter's clock, milliseconds since 1970.
    pub at_ms: i64,
    /// The name of the API key.
    #[serde(rename = "who")]
    pub caller: String,
    /// The id of the key.
    pub key: String,
    /// The requested action, as the command line calls it.
    pub what: String,
    /// The path of the request, which names the subject of the action.
    pub path: String,
    /// The deployment.
    pub deployment: Option<DeploymentName>,
    /// The restore that the action began.
    pub restore: Option<u64>,
    /// The outcome, for people.
    pub outcome: Option<String>,
}

/// The outcome of a rejected request begins with this.
pub const REFUSED: &str = "refused: ";

/// Whether an action only reads the past.
pub fn is_read(action: &str) -> bool {
    ["query", "changes", "history", "diff", "open"].contains(&action)
}

impl AuditEntry {
    /// Whether the request was rejected.
    pub(crate) fn is_refused(&self) -> bool {
        self.outcome
            .as_ref()
            .is_some_and(|outcome| outcome.starts_with(REFUSED))
    }

    /// Whether the action only reads the past.
    pub(crate) fn is_read(&self) -> bool {
        is_read(&self.what)
    }

    /// Whether this is the same read as a recent one, by the same key and with the same outcome.
    pub(crate) fn repeats(&self, other: &AuditEntry) -> bool {
        self.is_read()
            && self.token != other.token
            && (&self.key, &self.path, &self.outcome) == (&other.key, &other.path, &other.outcome)
            && self.at_ms.abs_diff(other.at_ms) < limits::AUDIT_REPEAT_MS
    }
}

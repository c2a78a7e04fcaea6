//! The audit log: every requested change and every restore, with the name of the key that requested it.
//!
//! An entry is logged before the action and gets its outcome afterwards, so that no action is missing. If an entry has
//! no outcome, the action was interrupted, and may have been carried out.
//!
//! The control state has the recent entries, and a buffer of those that the store lacks.

use headwater_model::audit::{AuditDetails, AuditLink};
use headwater_model::{DeploymentName, limits};
use serde::{Deserialize, Serialize};

use crate::persistent_map::PersistentMap;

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
    /// The IP address that the request came from. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// Which data the action was about. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<AuditDetails>>,
}

/// What waits for the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditBuffer {
    /// The records by their position. One that changes moves to the end, so that a write in progress cannot confirm it.
    pub records: PersistentMap<u64, AuditRecord>,
    /// The highest position ever given.
    pub last: u64,
    /// The newest object that the store has got.
    pub stored: Option<AuditLink>,
}

impl AuditBuffer {
    /// Whether it has never had a record.
    pub fn is_unused(&self) -> bool {
        *self == AuditBuffer::default()
    }
}

/// A part of the stored log. It replaces earlier records with its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditRecord {
    /// An entry, with or without its outcome.
    Entry {
        /// Its number in the control state.
        number: u64,
        /// The entry.
        entry: Box<AuditEntry>,
    },
    /// Records that did not fit into the buffer.
    Gap(AuditGap),
}

impl AuditRecord {
    /// The token of its action, or of the first lost one.
    pub fn token(&self) -> u64 {
        match self {
            AuditRecord::Entry { entry, .. } => entry.token,
            // The complement, since the store may have the beginning of that action.
            AuditRecord::Gap(gap) => !gap.token,
        }
    }

    /// The time of its newest action, in milliseconds since 1970.
    pub fn newest_ms(&self) -> i64 {
        match self {
            AuditRecord::Entry { entry, .. } => entry.at_ms,
            AuditRecord::Gap(gap) => gap.last_ms,
        }
    }
}

/// Entries or outcomes that were lost, since the store was away for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditGap {
    /// The token of the first one.
    pub token: u64,
    /// How many.
    pub entries: u64,
    /// The time of the oldest, in milliseconds since 1970.
    pub first_ms: i64,
    /// The time of the newest.
    pub last_ms: i64,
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
            && self.peer == other.peer
            && self.at_ms.abs_diff(other.at_ms) < limits::AUDIT_REPEAT_MS
    }
}

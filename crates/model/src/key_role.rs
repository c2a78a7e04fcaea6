//! The roles of API keys.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The role of an API key, which says what it may be used for.
// The control state stores a role as its number, so new roles must be added at the end. `crates/service/src/permissions.rs` lists
// the rights of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeyRole {
    /// Sends the data of its deployments to the service, and does nothing else.
    Agent,
    /// Reads the state of everything, but no document. A report of damage may quote an `_id`.
    Viewer,
    /// Also changes deployments, snapshots and schedules.
    Operator,
    /// Reads the state of everything, and restores data.
    Restorer,
    /// Does everything but the work of an agent.
    Admin,
    /// Reads the state of everything, the list of keys and the audit log, but no document.
    Auditor,
}

impl KeyRole {
    /// All of them.
    pub const ALL: [KeyRole; 6] = [
        KeyRole::Agent,
        KeyRole::Viewer,
        KeyRole::Operator,
        KeyRole::Restorer,
        KeyRole::Admin,
        KeyRole::Auditor,
    ];

    /// The name of the role.
    pub fn text(self) -> &'static str {
        match self {
            KeyRole::Agent => "agent",
            KeyRole::Viewer => "viewer",
            KeyRole::Operator => "operator",
            KeyRole::Restorer => "restorer",
            KeyRole::Admin => "admin",
            KeyRole::Auditor => "auditor",
        }
    }
}

impl fmt::Display for KeyRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

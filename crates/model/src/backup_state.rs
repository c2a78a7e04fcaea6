//! The overall state of a backup, as commands, API and metrics show it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The states of a backup. Of several that hold, the first of this list is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The store has no space: nothing new is stored.
    StoreFull,
    /// The store does not answer, or rejects writes: nothing new is stored.
    StoreUnreachable,
    /// Something stored is damaged.
    Damaged,
    /// The source refuses the agent: login, rights, version.
    SourceRefuses,
    /// The agent does not reach the source.
    SourceUnreachable,
    /// No agent is heard of.
    NoAgent,
    /// No majority of the source's members confirms what is written.
    NoMajority,
    /// A user stopped the backup.
    Stopped,
    /// What is stored is much older than the source's newest entry.
    Behind,
    /// The initial sync is not over.
    Copying,
    /// Every change at the source is stored within seconds.
    Protected,
}

impl BackupState {
    /// All of them, in order.
    pub const ALL: [BackupState; 11] = [
        BackupState::StoreFull,
        BackupState::StoreUnreachable,
        BackupState::Damaged,
        BackupState::SourceRefuses,
        BackupState::SourceUnreachable,
        BackupState::NoAgent,
        BackupState::NoMajority,
        BackupState::Stopped,
        BackupState::Behind,
        BackupState::Copying,
        BackupState::Protected,
    ];

    /// The name in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            BackupState::StoreFull => "store_full",
            BackupState::StoreUnreachable => "store_unreachable",
            BackupState::Damaged => "damaged",
            BackupState::SourceRefuses => "source_refuses",
            BackupState::SourceUnreachable => "source_unreachable",
            BackupState::NoAgent => "no_agent",
            BackupState::NoMajority => "no_majority",
            BackupState::Stopped => "stopped",
            BackupState::Behind => "behind",
            BackupState::Copying => "copying",
            BackupState::Protected => "protected",
        }
    }

    /// Whether no user has to do anything.
    pub fn is_well(self) -> bool {
        matches!(self, BackupState::Copying | BackupState::Protected)
    }
}

/// The name for users.
impl fmt::Display for BackupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name().replace('_', " "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_states_are_listed_in_their_order_and_have_the_names_of_json() {
        assert!(BackupState::ALL.is_sorted());
        for state in BackupState::ALL {
            assert_eq!(bson::serialize_to_bson(&state).unwrap(), bson::Bson::from(state.name()));
        }
        assert_eq!(format!("{:<14}|", BackupState::StoreFull), "store full    |");
    }
}

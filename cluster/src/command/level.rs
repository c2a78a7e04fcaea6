//! The feature level that each command needs.

use super::Command;
use crate::records::levels::Level;

impl Command {
    /// The feature level from which on every daemon can read this command. One that came after level 2 has a line here.
    /// Below level 2, the commands that format 1 can hold are readable too.
    pub(crate) fn level(&self) -> Level {
        match self {
            // Every node can read it by the time it is planned.
            Command::RaiseLevel { .. } => Level::FIRST,
            Command::Trash(_) | Command::RecordLocks(_) | Command::AddDeployment { directory: Some(_), .. } => {
                Level::THIRD
            }
            Command::ReportDamage { damage, .. } if !(damage.ranges.is_empty() && damage.unreadable.is_empty()) => {
                Level::THIRD
            }
            Command::PublishRepair { repaired, .. } if repaired.is_copy => Level::THIRD,
            Command::SetFilter { leaving: Some(_), .. } => Level::FOURTH,
            Command::SetSchedule { retention, .. } if retention.yearly_snapshot_retention_years > 0 => Level::FOURTH,
            Command::RecordMembers { .. }
            | Command::AddDeployment { filter: Some(_), .. }
            | Command::SetFilter { .. }
            | Command::SetHeadStop { .. }
            | Command::Copy(_)
            | Command::AlertReached { .. } => Level::THIRD,
            Command::AskCheck { kind, .. } if kind.copy().is_some() => Level::FOURTH,
            Command::RecordSourceId { .. }
            | Command::History(..)
            | Command::KeepWindowImage { .. }
            | Command::DropWindowImages { .. } => Level::FOURTH,
            _ => Level::SECOND,
        }
    }
}

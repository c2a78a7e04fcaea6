//! The feature that each command needs.

use headwater_model::{Feature, KeyRole};

use super::Command;
use super::copies::CopyCommand;
use super::trash::TrashCommand;

impl Command {
    /// The newest feature that a daemon needs to read this command. Every command or field that is newer than format 2 needs an
    /// arm here. The others return `Format2`, although `levels::allows` also accepts them without it if format 1 can hold them.
    pub(crate) fn feature(&self) -> Feature {
        match self {
            Command::Trash(TrashCommand::Requested { command, .. }) => {
                std::cmp::max_by_key(Feature::Trash, command.feature(), |feature| feature.level())
            }
            Command::Trash(TrashCommand::SetFloor(_)) => Feature::Floor,
            Command::Trash(_) | Command::AddDeployment { directory: Some(_), .. } => Feature::Trash,
            Command::RecordLocks(_) => Feature::ObjectLocks,
            Command::ReportDamage { damage, .. } if !(damage.ranges.is_empty() && damage.unreadable.is_empty()) => {
                Feature::DamagedRanges
            }
            Command::PublishRepair { repaired, .. } if repaired.is_copy => Feature::Filters,
            Command::SetFilter { leaving: Some(_), .. } => Feature::FilterTrash,
            Command::SetFilter { .. } | Command::AddDeployment { filter: Some(_), .. } => Feature::Filters,
            Command::SetSchedule { retention, .. } => retention.feature().unwrap_or(Feature::Format2),
            Command::RecordMembers { .. } => Feature::SourceMembers,
            Command::SetHeadStop { .. } => Feature::HeadStops,
            Command::Copy(CopyCommand::SetReach { reach: Some(reach), .. }) if reach.is_unchecked => {
                Feature::ReclaimedCopyChecks
            }
            Command::Copy(CopyCommand::SetReach { reach: Some(reach), .. }) if reach.sweep.is_some() => Feature::Sweeps,
            Command::RecordSweep { .. } => Feature::Sweeps,
            Command::Copy(_) => Feature::Copies,
            Command::AlertReached { .. } => Feature::AlertDelivery,
            Command::AskCheck { kind, .. } if kind.copy().is_some() => Feature::CopyChecks,
            Command::RecordSourceId { .. } => Feature::SourceIdentity,
            Command::History(..) => Feature::HistoryMarkers,
            Command::DropWindowImages { only: Some(_), .. } => Feature::WindowImageBudget,
            Command::ReportGroom { report, .. } if report.window_image_bytes.is_some() => Feature::WindowImageBudget,
            Command::KeepWindowImage { .. } | Command::DropWindowImages { .. } => Feature::WindowImages,
            Command::RecordReadBack { .. } => Feature::ReadBack,
            Command::RecordClockStep { .. } => Feature::ClockSteps,
            Command::SupplyKey(_) => Feature::KeyFiles,
            Command::SetExpiryTime { .. } => Feature::ExpiryTime,
            Command::PlaceHold { hold, .. } if hold.extent.is_some() => Feature::LossExtents,
            Command::Follow(command) if command.guards_promotion() => Feature::GuardedPromotions,
            Command::BeginAudit { entry } if entry.peer.is_some() || entry.details.is_some() => Feature::StoredAudit,
            Command::EndAudit { details: Some(_), .. } | Command::ConfirmAudit { .. } => Feature::StoredAudit,
            Command::AddKey { key, .. } if key.person.is_some() => Feature::SignIn,
            Command::AddKey { key, .. } if key.role == KeyRole::Auditor => Feature::StoredAudit,
            Command::AddKey { key, .. } if key.expires_ms.is_some() || key.created_by.is_some() => {
                Feature::KeyLifetimes
            }
            Command::FinishRotation { .. } => Feature::PendingRotations,
            Command::SaveTextPiece { .. } => Feature::TextPieces,
            Command::RecordDrill { .. } => Feature::Drills,
            Command::Follow(_) => Feature::Followers,
            _ => Feature::Format2,
        }
    }
}

//! The commands of the trash.

use headwater_model::retention::Floor;
use headwater_model::{DeploymentName, WrappedKey};
use serde::{Deserialize, Serialize};

use super::Command;
use crate::records::trash::{Requester, Span};

/// A change of the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashCommand {
    /// Carries out a command, and names the user in the entry that it may leave in the trash. Without this wrapper a command
    /// leaves the same entry, only without a name.
    Requested {
        /// The user.
        by: Requester,
        /// The command.
        command: Box<Command>,
    },
    /// Takes a deletion back.
    Restore {
        /// The entry.
        id: u64,
        /// Another name for a deployment.
        name: Option<DeploymentName>,
        /// By the submitter's clock, milliseconds since 1970.
        now_ms: i64,
    },
    /// Makes a deletion final before its delay is over. The submitter has checked the cluster's key.
    Purge {
        /// The entry.
        id: u64,
    },
    /// Counts time towards the delays, and makes the deletions final whose delay is over.
    Age(Span),
    /// Sets the delay. A lower one takes effect after the present one.
    SetDelay {
        /// The delay.
        seconds: u64,
    },
    /// Sets the floor. What it raises applies at once, and what it lowers after the delay.
    SetFloor(Floor),
    /// Like [`Command::RewrapKey`], for a deployment in the trash.
    Rewrap {
        /// The entry.
        id: u64,
        /// The same data key at its next revision.
        key: WrappedKey,
    },
    /// Reports that the objects of a purged deployment are deleted.
    Erased {
        /// Its directory.
        directory: DeploymentName,
    },
}

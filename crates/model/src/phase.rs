//! The progress of an initial sync.

use serde::{Deserialize, Serialize};

/// The phases of an initial sync, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No agent has begun the initial sync.
    Starting,
    /// An agent sends the documents.
    Transferring,
    /// The service builds its first image of the data.
    Building,
    /// The changes that happened during the scan are applied.
    ApplyingOplog,
    /// Documents that the scan missed are read from the source.
    FetchingMissing,
    /// The image is verified.
    Validating,
    /// The initial sync is complete.
    Complete,
}

impl Phase {
    /// All of them, in order.
    pub const ALL: [Phase; 7] = [
        Phase::Starting,
        Phase::Transferring,
        Phase::Building,
        Phase::ApplyingOplog,
        Phase::FetchingMissing,
        Phase::Validating,
        Phase::Complete,
    ];

    /// The name for users.
    pub fn text(self) -> &'static str {
        match self {
            Phase::Starting => "starting",
            Phase::Transferring => "transferring",
            Phase::Building => "building",
            Phase::ApplyingOplog => "applying oplog",
            Phase::FetchingMissing => "fetching missing documents",
            Phase::Validating => "validating",
            Phase::Complete => "complete",
        }
    }
}

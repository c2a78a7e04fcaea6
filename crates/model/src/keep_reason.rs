//! Why retention keeps a snapshot.

use serde::{Deserialize, Serialize};

/// Why a snapshot stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeepReason {
    /// A user marked it to be kept.
    Keep,
    /// It has not expired.
    NotExpired,
    /// Restores to the first instants of the point-in-time window begin with it.
    Window,
    /// It is the last good one of its replica set.
    LastGood,
    /// It is the newest one, and lacks collections.
    Newest,
    /// A restore reads it.
    InUse,
    /// A hold keeps it until a user releases the hold.
    Hold,
    /// Restores to the instants after a repair begin with it, and their oplog is still stored.
    Repair,
    /// It would stay but for a deletion that waits in the trash.
    Trash,
    /// A second copy does not have it yet.
    Copy,
    /// A reason that only a newer release knows.
    #[serde(other)]
    Other,
}

impl KeepReason {
    /// The reason as text.
    pub fn text(self) -> &'static str {
        match self {
            KeepReason::Keep => "marked to be kept",
            KeepReason::NotExpired => "its date has not come",
            KeepReason::Window => "the point-in-time window begins at it",
            KeepReason::LastGood => "it is the last good one",
            KeepReason::Newest => "it is the newest one",
            KeepReason::InUse => "a restore reads it",
            KeepReason::Hold => "a hold keeps it",
            KeepReason::Trash => "an entry of the trash keeps it",
            KeepReason::Copy => "a second copy does not have it yet",
            KeepReason::Repair => "the instants after a repair begin at it",
            KeepReason::Other => "a newer release keeps it",
        }
    }

    /// The reason that a daemon before 0.5.0 means, which sends only the text.
    pub fn of_text(text: &str) -> KeepReason {
        use KeepReason::*;
        let known = [
            Keep, NotExpired, Window, LastGood, Newest, InUse, Hold, Repair, Trash, Copy,
        ];
        known.into_iter().find(|reason| reason.text() == text).unwrap_or(Other)
    }
}

//! Drills: verified restores that run regularly, to show that a backup is of use. Since level 6.

use serde::{Deserialize, Serialize};

/// The drills of one deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drills {
    /// The restore of the newest drill, until its result is known. So a drill whose command dies fails with its restore.
    pub running: Option<u64>,
    /// The last one that has ended.
    pub last: Option<Drill>,
}

impl Drills {
    /// Whether no drill was ever reported.
    pub fn is_empty(&self) -> bool {
        *self == Drills::default()
    }
}

/// A drill that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// The number of its restore, if it began one in this cluster.
    pub restore: Option<u64>,
    /// When it ended, milliseconds since 1970.
    pub ended_ms: i64,
    /// Why it failed, for people; `None` if it passed.
    pub failure: Option<String>,
}

/// What the command of a drill reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillEvent {
    /// It has begun the restore with this number.
    Begun(u64),
    /// It has ended.
    Ended(Drill),
}

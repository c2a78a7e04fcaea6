//! The feature level and the version of a node. [`headwater_model::feature`] says what each level brought.

pub use headwater_model::Level;
use serde::{Deserialize, Serialize};

use crate::codec::Version;

/// The program of a node, as the node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Its level.
    pub level: Level,
    /// Its version.
    pub version: Version,
}

impl Program {
    /// This program.
    pub const OWN: Program = Program {
        level: Level::OWN,
        version: Version::OWN,
    };
    /// The program of a node that does not report one.
    pub const FIRST: Program = Program {
        level: Level::FIRST,
        version: Version([0, 1, 0]),
    };
}

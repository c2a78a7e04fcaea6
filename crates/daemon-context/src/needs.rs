//! What a store requires of a program, as its record `release` says it.

use headwater_cluster::Level;
use headwater_store::release::Needs;

/// The requirement of a store whose cluster has this feature level.
pub fn needs(level: Level) -> Needs {
    Needs {
        level: level.0,
        version: level.first_release(),
    }
}

//! Feature levels: which changes of the control state every daemon of the cluster can read.
//!
//! | level | first release | brought |
//! |---|---|---|
//! | 1 | 0.1.0 | |
//! | 2 | 0.2.0 | format 2 of the control state: new fields and commands |
//! | 3 | 0.3.0 | damage by range of documents, restores that skip it, the state `store_unreachable`, the trash |
//! | 4 | 0.4.0 | the id of each source, a restored sharded cluster in the same deployment, markers in the stores, the coverage of snapshots, trash entries of filters, checks of copies, search indexes, yearly snapshots |
//! | 5 | 0.5.0 | |
//!
//! While daemons are upgraded one after the other, a daemon of any of these versions may lead the cluster or take over
//! a replica set at any moment. So no daemon writes anything new before the leader has raised the cluster's level,
//! which it does when every node reports a higher one. A node that is silent may come back with its old program, and
//! counts as level 1 until it is removed. A level is never lowered.

use serde::{Deserialize, Serialize};

use crate::codec::Version;

/// A feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// The level of daemons that do not report one.
    pub const FIRST: Level = Level(1);
    /// The level of format 2 of the control state.
    pub const SECOND: Level = Level(2);
    /// The level of release 0.3.0.
    pub const THIRD: Level = Level(3);
    /// The level of release 0.4.0.
    pub const FOURTH: Level = Level(4);
    /// The level of release 0.5.0.
    pub const FIFTH: Level = Level(5);
    /// The level of this program. A feature names its own level instead, since this one rises with every release.
    pub const OWN: Level = Level::FIFTH;

    pub(crate) fn is_first(&self) -> bool {
        *self == Level::FIRST
    }

    /// The first release that has this level; `None` for one that this program does not know.
    pub fn first_release(self) -> Option<Version> {
        match self.0 {
            1 => Some(Version([0, 1, 0])),
            2 => Some(Version([0, 2, 0])),
            3 => Some(Version([0, 3, 0])),
            4 => Some(Version([0, 4, 0])),
            5 => Some(Version([0, 5, 0])),
            _ => None,
        }
    }
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}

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

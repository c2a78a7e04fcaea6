//! The control state, on which all daemons agree: what is protected, which node owns which head at which epoch, which
//! snapshots exist, which restores run.
//!
//! Begin with [`State`] and [`Command`], and follow a command through [`apply()`]. A module uses only those below it:
//!
//! | module | |
//! |---|---|
//! | [`control`], [`addresses`] | how the rest of the daemon submits commands and reads the state |
//! | [`identity`] | the number and the cluster of this node, on its own disk |
//! | `raft/` | openraft, and nothing else names it |
//! | `apply/` | what a [`Command`] does to the [`State`]: pure and total, one file a noun |
//! | `plan/` | commands for the leader or an owner to submit: ownership, leases, retention, checkpoints and alerts |
//! | `queries/` | functions that read the state |
//! | [`state`], [`command`] | the state, and the commands that change it |
//! | `records/` | what is stored: plain data, one file a noun |
//! | [`codec`], [`times`], `text` | encoding of control data, instants as text, truncation of long texts |
//!
//! Other crates find everything about a noun under its name, such as [`checkpoints`], whichever directory it is in.

pub mod addresses;
pub mod apply;
pub mod codec;
pub mod command;
pub mod control;
pub mod identity;
pub mod persistent_map;
mod plan;
mod queries;
mod raft;
mod records;
pub mod state;
mod text;
pub mod times;

pub use addresses::{Addresses, Network};
pub use apply::apply;
pub use command::Command;
pub use control::{Control, RaftFigures};
pub use identity::{Identity, IdentityError};
pub use plan::{expiry_time, key_files, needs, placement, scrub, succession};
pub use queries::catalog::Catalog;
pub use queries::data_keys;
pub use raft::error::ControlError;
pub use raft::settings::Settings;
pub use records::catalog::CatalogEntry;
pub use records::checkpoints::{Checkpoint, Checkpoints};
pub use records::deployments::Deployment;
pub use records::grooms::{GroomReport, Grooming};
pub use records::holds::{Extent, Hold, HoldCause, Holds, Witness};
pub use records::keys::Key;
pub use records::leases::Lease;
pub use records::levels::{Level, Program};
pub use records::locks::StoreLocks;
pub use records::nodes::{NodeId, NodeRecord};
pub use records::replica_sets::{Coverage, ImageRef, Predecessor, ReplicaSet};
pub use records::response::{RejectionKind, Response};
pub use records::restores::{Restore, RestoreState};
pub use records::retention::Retention;
pub use records::schedules::Schedule;
pub use records::sharding::Sharding;
pub use records::snapshots::Snapshot;
pub use records::{
    audit, deployments, drills, grooms, integrity, keys, nodes, replica_sets, response, schedules, snapshots, timetable,
};
pub use state::State;

/// Alerts, which users must see.
pub mod alerts {
    pub use crate::plan::alerts::*;
    pub use crate::records::alerts::*;
}

/// The balancer of a sharded cluster, which is stopped during checkpoints if a user wants that.
pub mod balancer {
    pub use crate::plan::balancer::*;
    pub use crate::records::balancer::*;
}

/// The part of the control state that is copied to the store for a recovery.
pub mod catalog {
    pub use crate::apply::catalog::{add_pieces, placeholder_deployment};
    pub use crate::apply::deployments::forget;
    pub use crate::queries::catalog::*;
    pub use crate::records::catalog::*;
}

/// Checkpoints: snapshots of all members of a sharded cluster at one cluster time.
pub mod checkpoints {
    pub use crate::plan::checkpoints::*;
    pub use crate::queries::checkpoints::*;
    pub use crate::records::checkpoints::*;
}

/// Second copies of all backups, in other stores.
pub mod copies {
    pub use crate::command::CopyCommand;
    pub use crate::plan::copies::*;
    pub use crate::records::copies::*;
}

/// Restores that follow their backup.
pub mod followers {
    pub use crate::command::FollowCommand;
    pub use crate::queries::followers::*;
    pub use crate::records::followers::*;
}

/// Whether the control state and its stores share one history.
pub mod history {
    pub use crate::command::HistoryCommand;
    pub use crate::plan::history::*;
    pub use crate::records::history::*;
}

/// Holds: what retention keeps until a user releases it.
pub mod holds {
    pub use crate::queries::holds::*;
    pub use crate::records::holds::*;
}

/// Which agent streams which deployment.
pub mod leases {
    pub use crate::plan::leases::*;
    pub use crate::records::leases::*;
}

/// Feature levels: which changes of the control state every daemon can read.
pub mod levels {
    pub use crate::plan::levels::*;
    pub use crate::records::levels::*;
}

/// Restores that wait, run or have ended.
pub mod restores {
    pub use crate::queries::restores::*;
    pub use crate::records::restores::*;
}

/// How long snapshots are kept, and the oplog between them.
pub mod retention {
    pub use crate::apply::snapshots::add_complete;
    pub use crate::plan::retention::*;
    pub use crate::plan::retention_policy::RetentionPlan;
    pub use crate::records::retention::*;
}

/// The trash, in which deletions wait.
pub mod trash {
    pub use crate::command::TrashCommand;
    pub use crate::plan::trash::*;
    pub use crate::queries::trash::*;
    pub use crate::records::trash::*;
}

/// The config servers and shards of a deployment.
pub mod sharding {
    pub use crate::plan::sharding::*;
    pub use crate::queries::sharding::*;
    pub use crate::records::sharding::*;
}

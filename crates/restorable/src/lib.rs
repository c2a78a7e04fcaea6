//! Answers what can be restored from a daemon's backups, and from which image and oplog. Restores, followers, reads of the
//! past, verification and second copies all ask here. Begin with [`mod@inventory`].
//!
//! - [`mod@subject`]: a replica set or a sharded cluster.
//! - [`mod@inventory`]: the images and oplog that a restore can start from; [`mod@plan`]: the choice for one replica set.
//! - [`mod@time`]: the position that a typed time means.
//! - [`mod@present`]: whether an answer has the last writes of the source.
//! - [`mod@not_restorable`]: explains to users why an instant cannot be restored.
//! - [`mod@materialize`]: rebuilds a replica set at the instant of its plan; [`mod@fallback`]: from an older image if needed.
//! - [`mod@expiry`]: repeats work whose image has expired.
//! - [`mod@members`]: the backups of a cluster's members; [`mod@eras`]: which of them it had when.
//! - [`mod@shared`]: the instants that all members can restore.
//! - [`mod@catalog`]: the collections of a cluster at one cluster time; [`mod@history`]: the steps that led there.
//! - [`mod@hidden`]: the instants inside an operation whose begin a backup lacks.

pub mod catalog;
pub mod eras;
pub mod expiry;
pub mod fallback;
pub mod hidden;
mod history;
pub mod inventory;
pub mod materialize;
pub mod members;
pub mod not_restorable;
pub mod plan;
pub mod present;
mod shared;
pub mod subject;
pub mod time;

pub use expiry::retry_if_expired;
pub use inventory::{bases, inventory, oplog_range, undamaged};
pub use members::{Members, Names};
pub use subject::Subject;

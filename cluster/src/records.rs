//! The types that the control state consists of: plain data, one file a noun.
//!
//! What users see of a record is another type, in `protocol/`: it shows instants as text and positions in two parts, and
//! its JSON stays the same when a record changes.

pub mod alerts;
pub mod audit;
pub mod balancer;
pub mod catalog;
pub mod checkpoints;
pub mod copies;
pub mod deployments;
pub mod drills;
pub mod followers;
pub mod grooms;
pub mod history;
pub mod holds;
pub mod integrity;
pub mod keys;
pub mod leases;
pub mod levels;
pub mod locks;
pub mod nodes;
pub mod replica_sets;
pub mod response;
pub mod restores;
pub mod retention;
pub mod schedules;
pub mod sharding;
pub mod snapshots;
pub mod timetable;
pub mod trash;

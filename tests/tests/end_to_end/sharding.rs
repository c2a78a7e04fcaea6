//! Backups, checkpoints and restores of sharded clusters.

mod backup;
mod checkpoints;
mod mongos;
pub mod points_in_time;
mod restore;

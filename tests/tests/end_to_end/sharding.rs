//! Backups, checkpoints and restores of sharded clusters.

mod backup;
mod checkpoints;
pub mod points_in_time;
mod restore;

//! Backups, checkpoints and restores of sharded clusters.

mod backup;
mod checkpoints;
mod points_in_time;
mod restore;

//! Tests what commands do to the state, by noun, and laws that hold for all of them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail anywhere")]

mod audit;
mod balancer;
mod catalog;
mod checkpoint_samples;
mod checkpoints;
mod clocks;
mod deployments;
mod drills;
mod every_kind;
mod floor;
mod followers;
mod golden;
mod grooms;
mod integrity;
mod key_files;
mod keys;
mod laws;
mod leases;
mod nodes;
mod placement;
mod promises;
mod replica_sets;
mod restores;
mod retention;
mod samples;
mod shares;
mod snapshots;
mod trash;

//! Tests the agent with real mongods and a correct service in memory.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]
#![expect(
    clippy::unwrap_used,
    reason = "a test ends at the first thing that is not as expected"
)]

mod agent;
mod check;
mod compression;
mod cursors;
mod faults;
mod initial_sync;
mod limits;
mod members;
mod mongod;
mod noops;
mod quick_scans;
mod receiver;
mod stretches;
mod trouble;

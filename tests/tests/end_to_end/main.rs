//! End-to-end tests with real processes and servers, in one module for each subject.
//!
//! They are one program, because each further one compiles the generic code of the driver and of `headwater_tests` again.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

mod access;
mod backup;
mod copies;
#[macro_use]
mod dbpath;
mod encryption;
mod failover;
mod filters;
mod follow;
mod identity;
mod initial_sync;
mod integrity;
mod notifications;
mod operations;
mod production;
mod protection;
mod query_language;
mod reading;
mod recovery;
mod releases;
mod restore;
mod setup;
mod sharding;
mod snapshots;
mod source;
mod states;
mod stores;
mod test_environment;
mod thresholds;
mod undo;
mod versions;

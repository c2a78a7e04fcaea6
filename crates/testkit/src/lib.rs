//! Starts genuine MongoDB servers for the tests of every crate. A server is installed when it is first used, and is killed when
//! its value is dropped. [`conformance`] has the tests that every backing store must pass.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

pub mod conformance;
pub mod mongod;
pub mod mongos;
pub mod ports;
pub mod process;
pub mod replica_set;
pub mod until;

pub use mongod::{Mongod, MongodSpec};
pub use mongos::Mongos;
pub use process::Process;
pub use replica_set::{ReplicaSet, ReplicaSetSpec};
pub use until::{until, until_with_backoff};

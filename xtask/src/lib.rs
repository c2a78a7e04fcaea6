//! What the xtask commands share with the tests: the installation of genuine servers and tools, `headwater` binaries of older
//! commits, libraries to preload, and the generated files for monitoring.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

pub mod azure_double;
pub mod builds;
pub mod cache;
mod conda;
pub mod mongod;
pub mod monitoring;
pub mod preload;
pub mod tools;

//! The implementations of a backing store. Each passes the suite `conformance` of the crate `testkit`.

pub mod bucket;
pub mod directory;
pub mod memory;
pub mod mongodb;
pub mod open;
pub mod probe;
mod read_only;
mod secret_file;

//! A model of a replica set as a backup sees it: an oplog, the state after each entry, members that replicate at their own
//! pace, and elections that roll back what no majority had. [`cluster`] combines several into a sharded cluster.
//!
//! The model shares no code with the product. It defines the meaning of an entry a second time, in a simple way, so that a
//! restore can be compared with the state of the model at that instant.

pub mod catalog;
pub mod cluster;
pub mod connect;
pub mod migration;
pub mod operations;
pub mod oplog;
pub mod scan;
pub mod server;
pub mod set;
pub mod transfer;
pub mod update;
pub mod workload;

pub use cluster::Cluster;
pub use connect::Sources;
pub use set::{Mongo, Shared};

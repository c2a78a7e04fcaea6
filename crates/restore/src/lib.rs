//! Writes a point in time, as `headwater_point_in_time` reads it, to a server, a dump or a data directory.
//!
//! Begin with [`load`], whose header lists the steps of a restore.
//!
//! * [`expiry`]: which collections delete documents by their age.
//! * [`reconcile`]: compares what a target got with the plan (pure).
//! * [`read_back`]: compares the documents at a target with those that were sent.
//! * [`dump`]: mongodump's directory and archive formats.
//! * [`dbpath`]: what a data directory gets.
//! * [`load`]: restoring into a running MongoDB.
//! * [`rebuild`]: creates a new sharded cluster from a backup.

pub mod dbpath;
pub mod dump;
#[cfg(test)]
mod examples;
pub mod expiry;
pub mod load;
pub mod read_back;
pub mod rebuild;
pub mod reconcile;

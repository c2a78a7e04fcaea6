//! Keeps the backup of one replica set current. When that happens is decided by the actors, which this crate does not know.
//!
//! [`replica_set`] takes what the agent sends. [`tasks`] builds the head from that, takes snapshots, and removes what has
//! expired.
//!
//! Begin at [`replica_set::ReplicaSetContext`], which all of this work shares, and follow a slice through
//! [`replica_set::ingest`].

pub mod loss;
pub mod oplog_gaps;
pub mod replica_set;
pub mod restores;
pub mod tasks;

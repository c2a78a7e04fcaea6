//! Plans and executes restores and exports.
//!
//! * [`plan`]: which image and which part of the oplog give the requested instant (pure).
//! * [`source`]: the interface through which everything below reads collections at that instant.
//! * [`materialize`]: builds such a source from an image and the oplog after it.
//! * [`naming`]: what is restored and under which name (pure).
//! * [`accounts`]: which users and roles are restored; [`expiry`]: which collections delete documents by their age.
//! * [`rules`]: filters and masks, as a source around a source.
//! * [`search`]: search and vector indexes.
//! * [`reconcile`]: compares what a target got with the plan (pure).
//! * [`read_back`]: compares the documents at a target with those that were sent.
//! * [`dump`]: mongodump's directory and archive formats.
//! * [`dbpath`]: what a data directory gets.
//! * [`timeseries`]: time-series collections as their users see them (pure).
//! * [`load`]: restoring into a running MongoDB.
//! * [`routing`]: which shard of a cluster owns what, and a whole cluster as one source.
//! * [`rebuild`]: creates a new sharded cluster from a backup.

pub mod accounts;
pub mod dbpath;
pub mod definitions;
pub mod dump;
pub mod expiry;
pub mod load;
pub mod materialize;
pub mod naming;
pub mod plan;
pub mod read_back;
pub mod rebuild;
pub mod reconcile;
pub mod routing;
pub mod rules;
pub mod search;
pub mod skipping;
pub mod source;
pub mod timeseries;

//! The API of a node for the service and for other nodes; one file for each subject.

pub mod access;
mod agents;
mod alerts;
pub mod audit;
pub mod backup;
mod checkpoints;
pub mod checks;
mod cluster;
mod deployments;
mod diagnosis;
pub mod forwarding;
pub mod holds;
mod keys;
mod membership;
mod metrics;
mod namespaces;
mod overview;
mod past;
mod restores;
mod rewind;
pub mod schedule;
pub mod server;
mod snapshots;
pub mod source;
mod start;
pub mod status;
pub mod survey;

//! What a daemon knows of the other processes of its cluster, whether daemons or agents.
//!
//! Begin with [`rpc`], the requests between daemons. [`join`] makes a process a node, [`heartbeats`] finds lost nodes, and
//! [`agents`] remembers the agents.

pub mod agents;
pub mod heartbeats;
pub mod join;
pub mod rpc;
pub mod sharding;
pub mod shared_settings;

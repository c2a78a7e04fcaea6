//! What a daemon knows of the other processes of its cluster, whether daemons or agents.

pub mod agents;
pub mod heartbeats;
pub mod join;
pub mod rpc;
pub mod sharding;
pub mod shared_settings;

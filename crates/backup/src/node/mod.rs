//! What a node knows of other nodes, of agents and of its store, and how nodes call each other.

pub mod agents;
pub mod locks;
pub mod rpc;
pub mod sharding;
pub mod shared_settings;
pub mod sightings;
pub mod store_conditions;
pub mod trash;

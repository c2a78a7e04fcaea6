//! Plans what the leader or the owner of a replica set should submit. These functions decide, and never act.

pub mod alerts;
pub mod balancer;
pub mod checkpoints;
pub mod copies;
pub mod expiry_time;
pub mod floor;
pub mod history;
pub mod key_files;
pub mod leases;
pub mod levels;
pub mod needs;
pub mod placement;
pub mod retention;
pub mod retention_policy;
pub mod scrub;
pub mod sharding;
pub mod succession;
pub mod tiers;
pub mod trash;

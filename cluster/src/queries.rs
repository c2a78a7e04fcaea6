//! Functions that read the state.

pub mod catalog;
mod changes;
pub mod checkpoints;
pub mod copies;
pub mod data_keys;
pub mod deployments;
pub mod followers;
pub mod holds;
pub mod integrity;
mod ranges;
pub mod restores;
pub mod sharding;
pub mod trash;

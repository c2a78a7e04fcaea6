//! MongoDB from 7.0 on, as source and as target.

pub mod clusters;
pub mod double;
mod doubled;
mod replica_sets;
pub mod steps;

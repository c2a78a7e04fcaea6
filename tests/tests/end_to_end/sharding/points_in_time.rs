//! Every instant of a sharded cluster is whole: inside operations on its catalog, and before and after its shards change.

mod advice;
mod checks;
pub mod load;
mod members;
mod operations;
mod oplogs;
mod randomized;
mod setup;
mod truth;
mod union;

//! The actors of a deployment: its supervisor, and the actors that it runs for each replica set that this node owns.

mod check;
mod follow;
mod groom;
mod oplog_apply;
pub mod ownership;
pub(crate) mod restore;
mod retention;
mod snapshot;
pub(crate) mod supervisor;
mod sync;
mod wanted;

//! What a daemon does with backups. When it does so is decided by the actors, which this crate does not know.
//!
//! A module uses only those before it: [`base`] → [`replica_set`] → [`restores`] → [`tasks`] → [`node`] → [`catalog`],
//! [`notifier`], [`join`] → [`copy`], [`recovery`], [`store_move`].

pub mod base;
pub mod catalog;
pub mod copy;
pub mod history;
pub mod join;
pub mod node;
pub mod notifier;
pub mod recovery;
pub mod replica_set;
pub mod restores;
pub mod store_move;
pub mod tasks;

//! The supervision tree of a daemon; ARCHITECTURE.md has its picture. It decides when work happens. The algorithms are in
//! the crates below it, such as `headwater_backup`.
//!
//! Begin with [`tree`], which has what all actors share. Each actor has one file in [`node`], [`leader`] or [`deployment`],
//! with its messages and the handle by which requests reach it.

pub mod deployment;
pub mod leader;
pub mod node;
pub mod notifier;
pub mod tree;

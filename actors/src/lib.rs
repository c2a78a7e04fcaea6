//! The supervision tree of a daemon; ARCHITECTURE.md has its picture. It decides when work happens. What happens is in
//! `headwater_backup`.
//!
//! [`tree`] has what all actors share. Each actor has one file in [`node`], [`leader`] or [`deployment`], with its messages
//! and the handle by which requests reach it.

pub mod deployment;
pub mod leader;
pub mod node;
pub mod tree;

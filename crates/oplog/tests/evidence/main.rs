//! Compares this crate with captures of real servers, and tests its own laws.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]
#![allow(clippy::unwrap_used, reason = "a test that cannot read its vectors must fail")]

mod algebra;
mod captures;
mod catching_up;
mod copy;
mod diffs;
mod interpreter;
mod keys;
mod newer_servers;
mod vectors;

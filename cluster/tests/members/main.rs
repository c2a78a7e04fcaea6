//! Control on real Raft: one member and three, restarted, killed and disconnected.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail anywhere")]

mod chaos;
mod kill;
mod process;
mod single;
mod slow_disks;
mod three;

//! The stores and their backends, also when calls fail.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail anywhere")]

mod bits;
mod buckets;
mod conformance;
mod fence;
mod fixture;
mod groom;
mod healing;
mod oplog;
mod packs;
mod requests;
mod sealed;
mod sync;

//! Connection strings, tried on real servers and against the driver specifications.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

#[cfg(feature = "aws")]
mod aws;
mod specification;
mod srv;
mod tls;

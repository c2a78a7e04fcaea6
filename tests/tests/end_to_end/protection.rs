//! Backups outlast deletions by a stolen key.

mod floor;
mod trash;
pub mod versioned_buckets;

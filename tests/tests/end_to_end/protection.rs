//! Backups outlast deletions by a stolen key.

mod trash;
pub mod versioned_buckets;

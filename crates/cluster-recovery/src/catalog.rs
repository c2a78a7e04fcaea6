//! The catalog in the store, from which a cluster can be recovered.

pub mod format;
pub mod writer;

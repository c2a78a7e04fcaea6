//! The catalog in the store, from which a cluster can be recovered.

pub(crate) mod format;
pub mod writer;

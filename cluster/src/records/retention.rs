//! How long the snapshots and the oplog of a deployment are kept.

pub use headwater_model::retention::{Retention, Tier};

pub(crate) const DAY_MS: i64 = 86_400_000;

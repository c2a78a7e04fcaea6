//! Object locks, as users see them.

use serde::{Deserialize, Serialize};

/// The object locks of one store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocksView {
    /// The URI of the store, without secrets.
    pub store: String,
    /// The mode of the bucket's default retention, `compliance` or `governance`; empty while that is not known.
    pub mode: String,
    /// The days for which that retention locks; 0 while it is not known.
    pub days: u32,
    /// No lock of a backup ends before this time, RFC 3339; `null` until an extension is complete.
    pub until: Option<String>,
}

//! Grooms: requested, running or ended. A groom frees the space of blocks that no image uses; the others are *living*.
//!
//! Packs that will be deleted are named here first. The next owner of the replica set neither relies on them nor reads
//! them. So a former owner that was paused between checking the fence and deleting removes nothing that is needed.

use std::collections::BTreeSet;

use headwater_model::erasure::Sweep;
use serde::{Deserialize, Serialize};

/// The grooms of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grooming {
    /// Condemned packs, which will be deleted.
    pub condemned: BTreeSet<String>,
    /// The request of a user.
    pub asked: Option<Asked>,
    /// The report of the last groom.
    pub last: Option<GroomReport>,
    /// When all dead blocks were last removed. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sweep: Option<Sweep>,
}

/// The request of a user for a groom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// Whether to report only what would be removed.
    pub dry_run: bool,
    /// When it was made, milliseconds since 1970.
    pub at_ms: i64,
}

/// What a groom found and did. Keep the order of the fields: format 1 needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroomReport {
    /// The time of the request that it carried out, if a user made one.
    pub asked_ms: Option<i64>,
    /// When it began, milliseconds since 1970 by the owner's clock.
    pub began_ms: i64,
    /// When it ended.
    pub ended_ms: i64,
    /// Why it began.
    pub why: String,
    /// Whether it only reported what it would remove.
    pub dry_run: bool,
    /// Packs before it.
    pub packs: u64,
    /// Stored bytes of living blocks.
    pub living_bytes: u64,
    /// Bytes of packs that no living block uses.
    pub dead_bytes: u64,
    /// Packs that were removed, or would be.
    pub packs_removed: u64,
    /// Bytes that were copied to other packs for that, or would be.
    pub copied_bytes: u64,
    /// Bytes of all packs before it.
    pub bytes_before: u64,
    /// Bytes of all packs after it; for one that only reported, what would be left.
    pub bytes_after: u64,
    /// Why it did not finish; what it did until then remains.
    pub error: Option<String>,
    /// The part of the living bytes that only window images use. From level 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_image_bytes: Option<u64>,
}

/// The most packs in one command.
pub const PACKS_PER_COMMAND: usize = 64;

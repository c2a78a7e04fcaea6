//! Snapshots: requested or complete.

use std::collections::BTreeSet;

use headwater_model::{Incarnation, Ts};
use serde::{Deserialize, Serialize};

use super::replica_sets::ImageRef;
use super::retention::{DAY_MS, Tier};

/// An image that is kept, or the request for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The image; `None` until the snapshot is complete.
    pub image: Option<ImageRef>,
    /// When it was requested, milliseconds since 1970.
    pub asked_ms: i64,
    /// When it completed.
    pub completed_ms: Option<i64>,
    /// `schedule`, `demand`, `sync` or `repair`.
    pub reason: String,
    /// Bytes newly stored for it.
    pub stored_bytes: u64,
    /// Its tiers of retention, set when it completes.
    pub tiers: BTreeSet<Tier>,
    /// When it expires, milliseconds since 1970; set when it completes, unless a user has set it before. `None`: never.
    pub expires_ms: Option<i64>,
    /// Whether a user marked it to be kept beyond its expiry.
    pub keep: bool,
    /// The cluster time that it shows together with the snapshots of the other members that have the same id; `None` if
    /// it belongs to no checkpoint.
    #[serde(default)]
    pub checkpoint: Option<Ts>,
    /// Why its data may not fit together with the snapshots of the other members.
    #[serde(default)]
    pub possibly_inconsistent: Option<String>,
    /// When its tiers end, if a user has chosen another expiry. Since level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiers_end_ms: Option<i64>,
}

/// The reason of a snapshot that a user requested.
pub(crate) const DEMAND: &str = "demand";
/// The reason of the snapshot with which a repair takes effect.
pub(crate) const REPAIR: &str = "repair";

impl Snapshot {
    /// A snapshot that has no image yet.
    pub(crate) fn requested(incarnation: Incarnation, reason: &str, asked_ms: i64) -> Snapshot {
        Snapshot {
            incarnation,
            image: None,
            asked_ms,
            completed_ms: None,
            reason: reason.to_owned(),
            stored_bytes: 0,
            tiers: BTreeSet::new(),
            expires_ms: None,
            keep: false,
            checkpoint: None,
            possibly_inconsistent: None,
            tiers_end_ms: None,
        }
    }

    /// Keeps it at least as long as these values would.
    pub fn extend(&mut self, keep: bool, expires_ms: Option<i64>) {
        self.keep |= keep;
        // `None` means never, so it wins over any date.
        self.expires_ms = self.expires_ms.zip(expires_ms).map(|(own, other)| own.max(other));
    }

    /// Its expiry, if a user has chosen it. Before level 4 that was not recorded, but tiers end whole days after the completion.
    pub fn chosen_expiry_ms(&self) -> Option<i64> {
        let completed_ms = self.completed_ms?;
        let expires_ms = self.expires_ms?;
        let is_chosen = self.tiers_end_ms.is_some() || expires_ms.saturating_sub(completed_ms) % DAY_MS != 0;
        is_chosen.then_some(expires_ms)
    }

    /// The number of collections that it should have, and lacks.
    pub fn missing(&self) -> u64 {
        self.image.as_ref().map_or(0, |image| image.coverage.missing)
    }

    /// Its place among the snapshots of its replica set, whatever the clocks have shown. One that is only requested comes last.
    /// The date decides only among snapshots of the same data.
    pub fn sequence(&self) -> (Incarnation, Ts, i64) {
        let at = self.image.as_ref().map_or(Ts::MAX, |image| image.at.ts);
        (self.incarnation, at, self.asked_ms)
    }

    /// Whether it belongs to the schedule. Other snapshots get the base tier only.
    pub(crate) fn is_scheduled(&self) -> bool {
        self.reason != DEMAND && self.reason != REPAIR
    }
}

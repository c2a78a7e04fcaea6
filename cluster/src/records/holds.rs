//! Holds: what retention keeps until a person releases it.
//!
//! A hold at a point in time keeps the snapshots of this point in time and of earlier ones, and the oplog of the point-in-time
//! window that ends there. The owner of a replica set places one when much of the source's data disappears at once or
//! when a new incarnation begins by itself, so that a user who notices the loss weeks later can still restore the state
//! before it.
//!
//! Everything after the point in time expires as usual: snapshots by their expiry, and the oplog between the hold and the
//! point-in-time window by whole segments (`TrimOplogBetween`).

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::Ts;
use serde::{Deserialize, Serialize};

use super::followers::MarkId;
use super::snapshots::Snapshot;

/// Why a hold was placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HoldCause {
    /// A user asked for it.
    User,
    /// Much of the data disappeared at the source.
    Loss,
    /// The source no longer holds the last stored oplog entry, so that a new incarnation began.
    NewIncarnation,
    /// The oplog changes a collection or document that the backup does not have: the source was changed without its
    /// oplog.
    ChangedWithoutOplog,
}

impl HoldCause {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            HoldCause::User => "user",
            HoldCause::Loss => "loss",
            HoldCause::NewIncarnation => "new_incarnation",
            HoldCause::ChangedWithoutOplog => "changed_without_oplog",
        }
    }
}

/// Keeps the snapshots and the oplog of a point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The last point in time that it keeps.
    pub at: Ts,
    /// How far before `at` every point in time stays restorable: the point-in-time window when the hold was placed.
    pub window_hours: u32,
    /// Why it was placed.
    pub cause: HoldCause,
    /// The reason, for people.
    pub reason: String,
    /// When it was placed, milliseconds since 1970.
    pub placed_ms: i64,
    /// When it was released. A released hold is remembered for a while: an owner that reads the same oplog again after
    /// a restart must not place it again.
    pub released_ms: Option<i64>,
    /// How far its loss reaches. Since level 6, and only if counts have shown the loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<Extent>,
}

/// The end of a loss, and who has seen it. An acceptance covers the entries from the hold's point in time up to this end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The last entry that has added to the loss. After a resync, it is the first point in time of the new incarnation.
    pub until: Ts,
    /// Whose counts have fallen.
    pub witness: Witness,
}

/// Whose counts show a loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Witness {
    /// The replica set with this name.
    ReplicaSet(String),
    /// All shards together.
    Cluster,
    /// The collections that one follower has. Other followers do not pause.
    Follower(MarkId),
}

/// The holds of one deployment, and what it deletes on purpose.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    /// By number.
    pub all: BTreeMap<u64, Hold>,
    /// Patterns of the collections that are emptied on purpose, as by a nightly purge: what disappears there is no
    /// loss.
    pub purges: BTreeSet<String>,
}

impl Hold {
    /// Where a search for the cause of a loss begins. That can come before the counts fall, as a wrong TTL index does.
    pub fn search_from(&self) -> Ts {
        const LEAD_SECONDS: u32 = 120;
        Ts::new(self.at.seconds().saturating_sub(LEAD_SECONDS), 1)
    }

    /// Whose counts have shown its loss.
    pub fn witness(&self) -> Option<&Witness> {
        self.extent.as_ref().map(|extent| &extent.witness)
    }

    /// The end of its loss as far as that is known.
    pub fn until(&self) -> Ts {
        self.extent.as_ref().map_or(self.at, |extent| extent.until)
    }

    /// Whether it still keeps anything: it has not been released.
    pub fn is_active(&self) -> bool {
        self.released_ms.is_none()
    }

    /// Whether it keeps a snapshot. Like retention, it counts whole seconds.
    pub fn keeps(&self, snapshot: &Snapshot) -> bool {
        snapshot
            .image
            .as_ref()
            .is_some_and(|image| image.at.ts.seconds() <= self.at.seconds())
    }

    /// The period that it keeps.
    pub(crate) fn retained_period(&self) -> RetainedPeriod {
        let to_ms = i64::from(self.at.seconds()) * 1000;
        RetainedPeriod {
            from_ms: to_ms - i64::from(self.window_hours) * 3_600_000,
            to_ms,
        }
    }
}

/// The period that a hold keeps, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetainedPeriod {
    /// Every point in time from here…
    pub from_ms: i64,
    /// …up to here; snapshots also from before.
    pub to_ms: i64,
}

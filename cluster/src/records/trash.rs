//! The trash: a deletion waits, and can be taken back.
//!
//! A command that makes something unrestorable takes effect in the lists at once, and leaves an entry here with what is needed
//! to take it back. While the entry exists, retention, grooms and checks act as if the command had not been given.
//!
//! The leader counts the delay on its monotonic clock. So a wall clock that is set forward purges nothing, and neither does
//! time in which no daemon runs that could send an alert.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::retention::Floor;
use headwater_model::{DataKeyId, DeploymentName, NamespaceFilter, SnapshotId, Ts, WrappedKey};
use serde::{Deserialize, Serialize};

use super::catalog::CatalogEntry;
use super::holds::Hold;
use super::snapshots::Snapshot;

/// The delay of a new cluster, in seconds. A week outlasts a long weekend in which nobody reads alerts.
pub const DELAY_DEFAULT_S: u64 = 7 * 86_400;

/// How long deletions wait, what none may touch, and the counters of the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletions {
    /// The delay in seconds. `None` in an upgraded cluster until it is set, which acts like 0.
    pub delay_s: Option<u64>,
    /// A lower delay in seconds, and the milliseconds until it takes effect.
    pub lowering: Option<(u64, u64)>,
    /// The least protection of every deployment. Since level 6.
    #[serde(default, skip_serializing_if = "Floor::is_empty")]
    pub floor: Floor,
    /// A lower floor, and the milliseconds until it takes effect. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor_lowering: Option<(Floor, u64)>,
    /// The highest id ever given to an entry.
    pub last_id: u64,
    /// Rises whenever time is counted, so that two leaders never count the same time.
    pub round: u64,
    /// The purged deployments whose objects are still to be deleted, by directory.
    pub erasing: BTreeMap<DeploymentName, Remains>,
}

impl Deletions {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Deletions::default()
    }

    /// The delay of a deletion that is requested now.
    pub fn delay_ms(&self) -> u64 {
        self.delay_s.unwrap_or(0).saturating_mul(1000)
    }
}

/// What the store has of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// The names of its replica sets.
    pub sets: BTreeSet<String>,
    /// Its data key.
    pub key: Option<DataKeyId>,
}

impl Remains {
    /// The remains of the deployment that has these pieces.
    pub fn of(pieces: &[CatalogEntry]) -> Remains {
        let sets = pieces.iter().filter_map(|piece| match piece {
            CatalogEntry::ReplicaSet { set, .. } => Some(set.set().to_owned()),
            _ => None,
        });
        Remains {
            sets: sets.collect(),
            key: key_in(pieces).map(|wrapped| wrapped.key),
        }
    }
}

fn key_in(pieces: &[CatalogEntry]) -> Option<&WrappedKey> {
    pieces.iter().find_map(|piece| match piece {
        CatalogEntry::Deployment { deployment, .. } => deployment.key.as_ref(),
        _ => None,
    })
}

/// A period that a leader has measured on its monotonic clock, and that is subtracted from the delays of the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// [`Deletions::round`] at its start.
    pub round: u64,
    /// [`Deletions::last_id`] at its start. Later entries have not waited for all of it.
    pub last_id: u64,
    /// Its length.
    pub elapsed_ms: u64,
}

/// Who requested a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The name of the API key.
    pub key: String,
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
}

/// A deletion that waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    /// The directory of its deployment. Unlike the name, it never passes to another deployment.
    pub directory: DeploymentName,
    /// The last name of that deployment.
    pub name: DeploymentName,
    /// Who requested it; unknown if the daemon had not yet seen the end of an upgrade.
    pub by: Option<Requester>,
    /// The delay at that time, or what the floor required if that was longer.
    pub delay_ms: u64,
    /// What is left of it.
    pub left_ms: u64,
    /// What was deleted.
    pub item: Item,
}

/// What was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Item {
    /// A deployment: its pieces of the catalog, with the secrets of its connection string.
    Deployment(Vec<CatalogEntry>),
    /// A snapshot.
    Snapshot {
        /// Its id.
        id: SnapshotId,
        /// Its records by replica set; a checkpoint has several.
        members: BTreeMap<String, Snapshot>,
    },
    /// The later expiry that a snapshot had.
    Expiry {
        /// The snapshot.
        id: SnapshotId,
        /// Whether it was marked to be kept.
        keep: bool,
        /// Its expiry.
        expires_ms: Option<i64>,
    },
    /// A hold, as it was before its release.
    Hold {
        /// Its number.
        number: u64,
        /// The hold.
        hold: Hold,
    },
    /// The longer point-in-time window that a deployment had.
    Window {
        /// Its length.
        hours: u32,
    },
    /// The filter that a deployment had before collections left its backup. Since level 4.
    Filter {
        /// The filter.
        former: NamespaceFilter,
        /// Those collections, for people.
        leaving: String,
        /// A position before the change, which takes effect only with the source's next entry.
        before: Ts,
    },
}

impl Item {
    /// Its name in the API.
    pub fn kind(&self) -> &'static str {
        match self {
            Item::Deployment(_) => "deployment",
            Item::Snapshot { .. } => "snapshot",
            Item::Expiry { .. } => "expiry",
            Item::Hold { .. } => "hold",
            Item::Window { .. } => "window",
            Item::Filter { .. } => "filter",
        }
    }

    /// What happened, for people.
    pub fn text(&self) -> String {
        match self {
            Item::Deployment(_) => "the deployment was removed".to_owned(),
            Item::Snapshot { id, .. } => format!("snapshot {id} was deleted"),
            Item::Expiry { id, .. } => format!("snapshot {id} was set to expire earlier"),
            Item::Hold { number, .. } => format!("hold {number} was released"),
            Item::Window { hours } => format!("the point-in-time window of {hours} h was shortened"),
            Item::Filter { leaving, .. } => {
                format!("the filter was changed, so these collections leave the backup: {leaving}")
            }
        }
    }

    /// The pieces of a deployment; nothing else has any.
    pub fn pieces(&self) -> &[CatalogEntry] {
        match self {
            Item::Deployment(pieces) => pieces,
            _ => &[],
        }
    }

    /// The data key of an encrypted deployment.
    pub fn key(&self) -> Option<&WrappedKey> {
        key_in(self.pieces())
    }
}

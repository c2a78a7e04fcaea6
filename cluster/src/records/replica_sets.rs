//! Replica sets: the incarnation, the owner, and the progress of the backup.

use headwater_model::{ClockStep, Epoch, Incarnation, NamespaceFilter, Optime, Phase, Ts, limits};
use serde::{Deserialize, Serialize};

use super::nodes::NodeId;
use crate::text::shorten;

/// The backup of one replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The present incarnation.
    pub incarnation: Incarnation,
    /// The epoch of the present assignment, which fences former owners.
    pub epoch: Epoch,
    /// The owner of the head.
    pub node: NodeId,
    /// The phase of the backup.
    pub phase: Phase,
    /// The source's version.
    pub source_version: String,
    /// The majority-committed position at the end of the scan.
    pub sync_stop: Option<Optime>,
    /// The position from which images are consistent.
    pub consistent_from: Option<Optime>,
    /// The newest recovery image.
    #[serde(rename = "waypoint")]
    pub recovery_image: Option<ImageRef>,
    /// Why the backup cannot go on, for users.
    pub problem: Option<String>,
    /// When the next scheduled snapshot is due, milliseconds since 1970.
    pub next_snapshot_ms: Option<i64>,
    /// The addresses of the source's members when an agent last saw them. Since level 3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The incarnations whose oplog has an entry that cannot be applied, the oldest first. Since level 3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub head_stops: Vec<HeadStop>,
    /// The `replicaSetId` of the source in this incarnation, once an agent could read it. Since level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// Former recovery images that shorten the replay of restores within the window, the oldest first. Since level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub window_images: Vec<ImageRef>,
    /// The last steps of the source's clock, the oldest first, by which a time is found in the oplog. Since level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clock_steps: Vec<ClockStep>,
    /// The last complete incarnation, until the resync that follows it is compared with it. Since level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
}

/// An incarnation that a resync has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The position of its last recovery image. Later entries may not have been checked for losses.
    pub watched: Ts,
}

impl ReplicaSet {
    /// The images that belong to no snapshot: the window images and the recovery image.
    pub fn images(&self) -> impl Iterator<Item = &ImageRef> {
        self.window_images.iter().chain(&self.recovery_image)
    }

    /// Where the head of the present incarnation has stopped.
    pub fn head_stop(&self) -> Option<&HeadStop> {
        self.head_stops.iter().find(|stop| stop.incarnation == self.incarnation)
    }
}

/// An oplog entry that cannot be applied, so that no later point in time of its incarnation can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadStop {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The entry before it.
    pub after: Optime,
    /// What is wrong with it, for users.
    pub reason: String,
}

/// Names a stored image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRef {
    /// Its name in the image store.
    pub name: String,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The position that it shows.
    pub at: Optime,
    /// The position from which the oplog must be read to continue from it.
    pub replay_from: Optime,
    /// Documents it holds.
    pub documents: u64,
    /// Collections it holds.
    pub collections: u64,
    /// Bytes of BSON it holds.
    pub logical_bytes: u64,
    /// What it leaves out. Since level 4; earlier images do not say.
    #[serde(default, skip_serializing_if = "Coverage::is_everything")]
    pub coverage: Coverage,
}

/// Which collections an image does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// What its filter keeps, for people; `None` without a filter.
    pub filter: Option<String>,
    /// The number of collections that the filter keeps, and that were not copied yet. With any, the image is *incomplete*.
    pub missing: u64,
    /// The names of the first of them.
    pub missing_names: Vec<String>,
    /// Whether the agent was not allowed to read users or roles. Since level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_accounts: bool,
}

impl Coverage {
    /// The coverage of an image with this filter, which lacks these collections. Its size is limited, since commands carry it.
    pub fn new(filter: &NamespaceFilter, mut missing: impl Iterator<Item = impl ToString>) -> Coverage {
        let named = missing.by_ref().take(limits::COLLECTIONS_NAMED);
        let missing_names = Vec::from_iter(named.map(|name| name.to_string()));
        Coverage {
            filter: Coverage::describe(filter),
            missing: (missing_names.len() + missing.count()) as u64,
            missing_names,
            lacks_accounts: false,
        }
    }

    pub(crate) fn describe(filter: &NamespaceFilter) -> Option<String> {
        (!filter.is_empty()).then(|| shorten(&filter.to_string(), limits::FINDING_MAX_BYTES))
    }

    fn is_everything(&self) -> bool {
        *self == Coverage::default()
    }
}

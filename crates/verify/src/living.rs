//! The images that are in use, and what needs them.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::{ImageRef, State};
use headwater_model::{Incarnation, ReplicaSetId, SnapshotId};

/// What needs an image: snapshots, the head, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ImageUser {
    pub snapshots: BTreeSet<SnapshotId>,
    pub head: bool,
    pub image: Option<ImageRef>,
}

/// The images in use or in the trash, each once.
pub(super) fn living_images(state: &State, set: &ReplicaSetId) -> BTreeMap<(Incarnation, String), ImageUser> {
    let mut images: BTreeMap<(Incarnation, String), ImageUser> = BTreeMap::new();
    let mut add = |image: &ImageRef, snapshot: Option<&SnapshotId>| {
        let needed = images.entry((image.incarnation, image.name.clone())).or_default();
        needed.image = Some(image.clone());
        match snapshot {
            Some(id) => _ = needed.snapshots.insert(id.clone()),
            None => needed.head = true,
        }
    };

    for (id, snapshot) in state.stored_snapshots(set) {
        if let Some(image) = &snapshot.image {
            add(image, Some(id));
        }
    }
    if let Some(recovery_image) = state
        .replica_sets
        .get(set)
        .and_then(|record| record.recovery_image.as_ref())
    {
        add(recovery_image, None);
    }
    images
}

//! The known damage, and repairs.
//!
//! Where a function takes an optional snapshot, `None` means the recovery image of the head.

use std::collections::BTreeSet;

use headwater_model::image_key::is_of_another_image;
use headwater_model::{Incarnation, Optime, Phase, ReplicaSetId, SnapshotId, Ts};

use crate::records::integrity::{Damage, DamageKind, Integrity, MORE_OBJECTS, Repair};
use crate::records::replica_sets::ImageRef;
use crate::state::State;

impl Integrity {
    /// Whether recorded damage may include an object. Once the record has overflowed, no check would add the key of another one.
    pub fn covers(&self, object: &str) -> bool {
        self.damage.contains_key(object) || self.damage.keys().any(|key| key.starts_with(MORE_OBJECTS))
    }
}

impl State {
    /// What is known of the integrity of a replica set.
    pub fn integrity_of(&self, set: &ReplicaSetId) -> Option<&Integrity> {
        self.integrity.get(set)
    }

    /// The repairs of a replica set, oldest first.
    pub fn repairs_of(&self, set: &ReplicaSetId) -> &[Repair] {
        self.integrity.get(set).map_or(&[], |known| &known.repairs)
    }

    /// The last repair, if it came after a point in time: the backup differed from its source until then.
    pub fn repair_after(&self, set: &ReplicaSetId, incarnation: Incarnation, at: Ts) -> Option<&Repair> {
        let mut repairs = self.repairs_of(set).iter();
        repairs.rfind(|repair| repair.incarnation == incarnation && repair.at.ts > at)
    }

    /// Whether a repair may take effect at this position: all images lack it, so they must be older.
    pub fn may_repair_at(&self, set: &ReplicaSetId, at: Ts) -> bool {
        let Some(record) = self.replica_sets.get(set) else {
            return false;
        };

        let own = self.stored_snapshots(set);
        let own = own.filter(|(_, snapshot)| snapshot.incarnation == record.incarnation);
        let images = own.filter_map(|(_, snapshot)| snapshot.image.as_ref());
        let waiting = super::checkpoints::images(self, set);
        let mut images = images.chain(waiting).chain(&record.recovery_image);
        record.phase == Phase::Complete && images.all(|image| image.at.ts < at)
    }

    /// The damage that keeps a snapshot from being restored whole.
    pub fn damage_of(&self, set: &ReplicaSetId, snapshot: &SnapshotId) -> Option<(&String, &Damage)> {
        self.damage_of_image(set, Some(snapshot)).next()
    }

    /// The damage that concerns the image of a snapshot, or the recovery image.
    fn damage_of_image(
        &self,
        set: &ReplicaSetId,
        snapshot: Option<&SnapshotId>,
    ) -> impl Iterator<Item = (&String, &Damage)> {
        let all = self.integrity.get(set).into_iter().flat_map(|known| &known.damage);
        all.filter(move |(_, damage)| snapshot.map_or(damage.head, |id| damage.snapshots.contains(id)))
    }

    /// Whether anything of the image of a snapshot, or of the recovery image, can be read and trusted.
    pub fn is_readable(&self, set: &ReplicaSetId, snapshot: Option<&SnapshotId>, image: &ImageRef) -> bool {
        self.damage_of_image(set, snapshot)
            .all(|(object, damage)| match damage.kind {
                // Later images of the same head have manifests of their own.
                DamageKind::Image => is_of_another_image(object, &image.name),
                kind => kind.is_of_blocks() && !damage.unreadable.contains(&image.name),
            })
    }

    /// The damaged objects through which the image of a snapshot, or the recovery image, has lost documents.
    pub fn damaged_packs(&self, set: &ReplicaSetId, snapshot: Option<&SnapshotId>) -> BTreeSet<&String> {
        let own = self.damage_of_image(set, snapshot);
        let of_blocks = own.filter(|(_, damage)| damage.kind.is_of_blocks());
        of_blocks.map(|(object, _)| object).collect()
    }

    /// Whether any block or manifest of a replica set is known to be damaged.
    pub fn has_damaged_images(&self, set: &ReplicaSetId) -> bool {
        let mut known = self
            .integrity_of(set)
            .into_iter()
            .flat_map(|known| known.damage.values());
        known.any(|damage| damage.kind.is_of_blocks() || damage.kind == DamageKind::Image)
    }

    /// The stretches of an oplog that are known to be damaged: entries after the first position, up to the second.
    pub fn damaged_oplog(&self, set: &ReplicaSetId, incarnation: Incarnation) -> Vec<(Optime, Optime)> {
        let known = self
            .integrity_of(set)
            .into_iter()
            .flat_map(|known| known.damage.values());
        let own = known
            .filter_map(|damage| damage.oplog)
            .filter(|(damaged, ..)| *damaged == incarnation);
        own.map(|(_, after, until)| (after, until)).collect()
    }

    /// Whether the oplog entry after a position is known to be damaged.
    pub fn is_oplog_damaged_after(&self, set: &ReplicaSetId, incarnation: Incarnation, at: Optime) -> bool {
        let stretches = self.damaged_oplog(set, incarnation);
        stretches.into_iter().any(|(after, until)| after <= at && at < until)
    }

    /// Whether damage has left no snapshot that leads to the present, and a head at `applied` can give one.
    pub fn needs_snapshot_after_damage(&self, set: &ReplicaSetId, incarnation: Incarnation, applied: Optime) -> bool {
        let ends = self.damaged_oplog(set, incarnation).into_iter().map(|(_, until)| until);
        let intact_from = ends.max().unwrap_or(Optime::ZERO);

        // A damaged head would only give one more unreadable snapshot, but each image has a manifest of its own.
        let is_head_damaged = self
            .damage_of_image(set, None)
            .any(|(object, damage)| damage.kind != DamageKind::Image || object.starts_with(MORE_OBJECTS));

        let mut own = self
            .snapshots_of(set)
            .filter(|(_, snapshot)| snapshot.incarnation == incarnation);
        let has_usable_snapshot = own.any(|((_, id), snapshot)| match &snapshot.image {
            Some(image) => image.at >= intact_from && (is_head_damaged || self.is_readable(set, Some(id), image)),
            // A requested snapshot will be usable once it is complete.
            None => true,
        });
        !has_usable_snapshot && applied >= intact_from
    }

    /// The damage that keeps the recovery image from being restored whole.
    pub fn damage_of_head(&self, set: &ReplicaSetId) -> Option<(&String, &Damage)> {
        self.damage_of_image(set, None).next()
    }
}

//! Checks that the control state never goes back, and names only images that exist.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use headwater_cluster::{ImageRef, Snapshot, State};
use headwater_model::{Epoch, Incarnation, Optime, ReplicaSetId, SnapshotId};
use headwater_store::layout::prefix;
use headwater_store::objects::Objects;

use crate::mutants::{self, Mutant};
use crate::store::Store;
use crate::time;
use crate::trace;

/// The catalog follows the control state within a second, plus the calls that write it and a marker.
const CATALOG_FOLLOWS_MS: u64 = 5000;

/// A control state that contradicts an earlier one, or the store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StateRegression {
    /// The last epoch went back.
    #[error("the catalog is monotone: the last epoch was {before} and is {now}")]
    Epoch {
        /// The epoch before.
        before: Epoch,
        /// The epoch now.
        now: Epoch,
    },
    /// An earlier incarnation came back.
    #[error("the catalog is monotone: {set} was in incarnation {before} and is in {now}")]
    Incarnation {
        /// The replica set.
        set: ReplicaSetId,
        /// The incarnation before.
        before: Incarnation,
        /// The incarnation now.
        now: Incarnation,
    },
    /// The recovery image went back.
    #[error("the catalog is monotone: the waypoint of {set} was at {before} and is at {now}")]
    RecoveryImage {
        /// The replica set.
        set: ReplicaSetId,
        /// Its optime before.
        before: Optime,
        /// Its optime now.
        now: Optime,
    },
    /// A snapshot disappeared, though it was neither deleted nor expired.
    #[error("a snapshot is whole or absent: {id} of {set} was complete and vanished")]
    Vanished {
        /// The replica set.
        set: ReplicaSetId,
        /// The snapshot.
        id: SnapshotId,
    },
    /// The control state names an image that is not in the store.
    #[error("a snapshot is whole or absent: the image {name} of {set} is named and has no manifest")]
    NoManifest {
        /// The replica set.
        set: ReplicaSetId,
        /// The image.
        name: String,
    },
}

/// A snapshot's dates come from two clocks, which may differ by this much before the product distrusts one.
const CLOCK_TOLERANCE_MS: i64 = 86_400_000;

/// The newest control state of every daemon.
#[derive(Debug, Default)]
pub struct Catalog {
    last_epoch: BTreeMap<u64, Epoch>,
    sets: BTreeMap<(u64, ReplicaSetId), (Incarnation, Option<Optime>)>,
    complete: BTreeMap<u64, BTreeMap<(ReplicaSetId, SnapshotId), Snapshot>>,
    may_vanish: BTreeSet<SnapshotId>,
    /// When each snapshot was first seen to have expired, in the time of the simulation.
    expired_ms: BTreeMap<SnapshotId, u64>,
    verified: BTreeSet<(ReplicaSetId, Incarnation, String)>,
    /// Whether a user has accepted a clock that jumped.
    pub is_clock_accepted: bool,
    /// Up to where the oplog of each incarnation has expired.
    pub oplog_starts: BTreeMap<(ReplicaSetId, Incarnation), Optime>,
}

impl Catalog {
    /// Whether a replica set has an ended incarnation.
    pub fn had_new_initial_sync(&self, set: &ReplicaSetId) -> bool {
        let mut all = self.sets.iter();
        all.any(|((_, of), (incarnation, _))| of == set && *incarnation > Incarnation(1))
    }

    /// Whether the whole oplog of an incarnation has expired.
    pub fn is_expired(&self, set: &ReplicaSetId, incarnation: Incarnation) -> bool {
        self.oplog_starts.get(&(set.clone(), incarnation)) == Some(&Optime::LAST)
    }

    /// Records that a user asked to delete this snapshot.
    pub fn may_vanish(&mut self, snapshot: SnapshotId) {
        self.may_vanish.insert(snapshot);
    }

    /// The snapshots that have expired so lately that the catalog of the first store may still name them.
    pub fn just_expired(&self) -> Vec<SnapshotId> {
        let since_ms = time::elapsed_ms().saturating_sub(CATALOG_FOLLOWS_MS);
        let recent = self.expired_ms.iter().filter(|(_, at_ms)| **at_ms >= since_ms);
        recent.map(|(id, _)| id.clone()).collect()
    }

    /// Forgets the states so far.
    pub fn forget_states(&mut self) {
        (self.last_epoch, self.sets, self.complete) = Default::default();
    }

    /// Judges the control state of a daemon. States of one daemon must come in their order.
    pub fn state(&mut self, daemon: u64, state: &State, store: &Store) -> Result<(), StateRegression> {
        let before = self.last_epoch.insert(daemon, state.last_epoch).unwrap_or_default();
        if state.last_epoch < before {
            return Err(StateRegression::Epoch {
                before,
                now: state.last_epoch,
            });
        }
        for (id, record) in &state.replica_sets {
            let recovery_image = record.recovery_image.as_ref().map(|image| image.at);
            let (incarnation, at) = self
                .sets
                .insert((daemon, id.clone()), (record.incarnation, recovery_image))
                .unwrap_or((record.incarnation, recovery_image));
            if record.incarnation < incarnation {
                return Err(StateRegression::Incarnation {
                    set: id.clone(),
                    before: incarnation,
                    now: record.incarnation,
                });
            }
            if let (Some(before), Some(now), true) = (at, recovery_image, record.incarnation == incarnation)
                && now < before
            {
                return Err(StateRegression::RecoveryImage {
                    set: id.clone(),
                    before,
                    now,
                });
            }
            if let Some(image) = &record.recovery_image {
                self.image(id, image, store)?;
            }
        }
        if state.grooms.values().any(|grooming| !grooming.condemned.is_empty()) {
            trace::mark("groom: packs condemned");
        }
        if !state.oplog_starts.is_empty() {
            trace::mark("oplog given up");
            let oplog_starts = state.oplog_starts.iter();
            self.oplog_starts
                .extend(oplog_starts.map(|(key, start)| (key.clone(), *start)));
        }
        let mut complete = BTreeMap::new();
        for ((set, id), snapshot) in &state.snapshots {
            if mutants::is(Mutant::SnapshotVanishes) && self.complete.get(&daemon).is_some_and(|known| known.len() > 1)
            {
                continue;
            }
            if let Some(image) = &snapshot.image {
                complete.insert((set.clone(), id.clone()), snapshot.clone());
                self.image(set, image, store)?;
            }
        }
        let before = self.complete.remove(&daemon).unwrap_or_default();
        // A deployment must return from the trash with all that it had.
        let is_in_trash = |set: &ReplicaSetId| !state.replica_sets.contains_key(set) && !state.trash.is_empty();
        let in_trash = before.iter().filter(|((set, _), _)| is_in_trash(set));
        complete.extend(in_trash.map(|(key, snapshot)| (key.clone(), snapshot.clone())));
        self.complete.insert(daemon, complete.clone());

        for ((set, id), snapshot) in before.iter().filter(|(key, _)| !complete.contains_key(*key)) {
            if !self.may_vanish.contains(id) && !self.may_expire(set, snapshot, &complete) {
                return Err(StateRegression::Vanished {
                    set: set.clone(),
                    id: id.clone(),
                });
            }
            if self.may_expire(set, snapshot, &complete) {
                self.expired_ms.entry(id.clone()).or_insert_with(time::elapsed_ms);
            }
            // A daemon that is behind may remove it together with the newer snapshot that allowed it to expire.
            self.may_vanish.insert(id.clone());
        }
        Ok(())
    }

    /// Whether the snapshot may have expired: its time is over, no user kept it, and a newer one exists.
    fn may_expire(
        &self,
        set: &ReplicaSetId,
        snapshot: &Snapshot,
        complete: &BTreeMap<(ReplicaSetId, SnapshotId), Snapshot>,
    ) -> bool {
        let of = |snapshot: &Snapshot| snapshot.image.as_ref().map(|image| (image.incarnation, image.at));
        let newer = |other: &Snapshot| of(other) >= of(snapshot);
        let has_newer = complete.iter().any(|((other, _), there)| other == set && newer(there));
        self.is_over(snapshot) && !snapshot.keep && has_newer
    }

    /// A clock must have shown the expiry date. However the clocks jump, a snapshot ages at most twice as fast as time passes.
    fn is_over(&self, snapshot: &Snapshot) -> bool {
        let Some(expires_ms) = snapshot.expires_ms else {
            return false;
        };
        let life_ms = expires_ms - snapshot.completed_ms.unwrap_or_default().max(snapshot.asked_ms);
        let greatest_age_ms = 2 * time::elapsed_ms().cast_signed() + CLOCK_TOLERANCE_MS;
        expires_ms <= time::latest_shown_ms() && (self.is_clock_accepted || life_ms <= greatest_age_ms)
    }

    fn image(&mut self, set: &ReplicaSetId, image: &ImageRef, store: &Store) -> Result<(), StateRegression> {
        let key = (set.clone(), image.incarnation, image.name.clone());
        if self.verified.contains(&key) {
            return Ok(());
        }
        let place = format!("{}images/{:016x}/{}", prefix(set), image.incarnation.0, image.name);
        let found = store
            .bare()
            .get(&place)
            .now_or_never()
            .is_some_and(|found| found.is_ok());
        if !found {
            return Err(StateRegression::NoManifest {
                set: set.clone(),
                name: image.name.clone(),
            });
        }
        self.verified.insert(key);
        Ok(())
    }
}

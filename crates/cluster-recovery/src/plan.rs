//! Decides from the contents of a store how a new cluster begins. Pure.
//!
//! The newest catalog that is whole says what is protected. If it names something that the store does not have, that is
//! left out and reported. If newer catalogs are damaged or were never written, the images fill the gap. Every image whose
//! manifest says that it is consistent becomes a snapshot that is kept until a user decides. A deployment that no
//! catalog names comes back stopped, and without a connection string.
//!
//! What the store has and the newest catalog does not name is unreferenced, and the next groom removes it. An
//! incarnation that began after the catalog is not continued, since the progress of its initial sync is not known.
//!
//! Begin with [`plan_recovery`]. `found` is what the scan saw in the store. `known` begins as the catalog, and is corrected step
//! by step until it agrees with `found`. *By evidence* means concluded from images and oplog, without a catalog.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::catalog::{Catalog, CatalogEntry, Directories, placeholder_deployment};
use headwater_cluster::history::EPOCH_GAP;
use headwater_cluster::retention::Tier;
use headwater_cluster::trash::Item;
use headwater_cluster::{Deployment, ImageRef, NodeId, ReplicaSet, Snapshot};
use headwater_model::{DeploymentName, Epoch, Incarnation, Phase, ReplicaSetId, SnapshotId, Ts, redact};
use headwater_store::layout::images::epoch_of;
use serde::Serialize;

use super::damage;
use crate::scan::{FoundImage, FoundIncarnation, FoundReplicaSet, StoreContents};

/// The result of planning a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The first contents of the control state, including [`CatalogEntry::Begin`] and [`CatalogEntry::End`].
    pub pieces: Vec<CatalogEntry>,
    /// The plan as users see it.
    pub report: Report,
}

/// What is recovered, what is not, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The cluster that owned the store.
    pub former_cluster: Option<String>,
    /// The catalog that is used; `None` if only images and oplog are left.
    pub catalog: Option<String>,
    /// How often the store was recovered, including this time.
    pub recoveries: u64,
    /// The recovered deployments.
    pub deployments: Vec<DeploymentReport>,
    /// The recovered replica sets.
    pub replica_sets: Vec<SetReport>,
    /// What is lost, missing or damaged, for users.
    pub losses: Vec<String>,
}

/// A recovered deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeploymentReport {
    /// Its name.
    pub name: DeploymentName,
    /// Its connection string without secrets.
    pub source: String,
    /// Whether it is streamed as soon as an agent runs.
    pub active: bool,
    /// Whether a user must set its connection string again.
    pub needs_source: bool,
    /// The id of its entry, if it is in the trash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_trash: Option<u64>,
}

/// A recovered replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SetReport {
    /// Its name.
    pub set: ReplicaSetId,
    /// The incarnation with which it goes on.
    pub incarnation: Incarnation,
    /// The phase of its backup.
    pub phase: Phase,
    /// Whether it needs a new initial sync.
    #[serde(rename = "copied_anew")]
    pub needs_initial_sync: bool,
    /// The point in time of the image with which its head begins, `T,I`.
    pub head: Option<String>,
    /// The stored oplog of that incarnation: after the first position, up to the second.
    pub oplog: Option<(String, String)>,
    /// Its snapshots.
    pub snapshots: Vec<SnapshotReport>,
    /// Whether it is a shard that has left its cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
}

/// A recovered snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotReport {
    /// Its id.
    pub id: SnapshotId,
    /// Its point in time, `T,I`.
    pub at: String,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Whether it was found by its image alone, and no catalog names it.
    pub by_evidence: bool,
}

/// The store has no objects of Headwater.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("nothing can be recovered from this store: it holds neither a catalog nor data of a replica set")]
pub struct EmptyStore;

/// Makes the plan. `now_ms` is when the schedules of deployments begin that no catalog names.
pub fn plan_recovery(found: &StoreContents, now_ms: i64) -> Result<RecoveryPlan, EmptyStore> {
    if found.catalogs.is_empty() && found.sets.is_empty() {
        return Err(EmptyStore);
    }

    let mut losses = Vec::new();
    let mut base = Catalog::default();
    let mut used_catalog = None;
    // The list ends with the first catalog that is whole, so at most one is `Ok`.
    for (name, read) in &found.catalogs {
        match read {
            Ok(catalog) => {
                base = catalog.clone();
                used_catalog = Some(name.key());
            }
            Err(reason) => losses.push(format!("a catalog cannot be used: {reason}")),
        }
    }
    if found.catalogs.is_empty() {
        losses.push("there is no catalog: only images and oplog can be used".to_owned());
    }

    let is_newest_whole = found.catalogs.first().is_some_and(|(_, read)| read.is_ok());
    let recoveries_in_names = found.catalogs.iter().map(|(name, _)| name.recoveries).max();
    let recoveries = recoveries_in_names.unwrap_or_default().max(base.recoveries) + 1;
    let epochs = found.sets.values().map(|set| set.epoch);
    let last_epoch = Epoch(epochs.fold(base.last_epoch, Epoch::max).0.saturating_add(EPOCH_GAP));

    let mut known = ParsedCatalog::of(&base);
    // Daemons that disagree with their store write no catalog, and raise their epochs by `EPOCH_GAP`. So an image with such an
    // epoch shows that the catalog is out of date.
    let images = found
        .sets
        .values()
        .flat_map(|set| set.incarnations.values())
        .flat_map(|contents| contents.images.keys());
    let mut epochs = images.filter_map(|name| epoch_of(name));
    let is_catalog_outdated =
        !is_newest_whole || epochs.any(|epoch| epoch.0 > base.last_epoch.0.saturating_add(EPOCH_GAP));
    if is_catalog_outdated {
        known.add_evidence(found, now_ms, &mut losses);
    }

    for (set, record) in &mut known.sets {
        let found_set = found.sets.get(set).cloned().unwrap_or_default();
        *record = continued_record(set, record, &found_set, &mut losses);
        // Window images are a cache, so damaged ones are dropped without a report.
        record.window_images.retain(|image| {
            let contents = found_incarnation(Some(&found_set), image.incarnation);
            require_image(Some(&found_set), image).is_ok()
                && contents.is_some_and(|all| !all.lost.contains_key(&image.name))
        });
    }

    known.drop_lost_snapshots(found, &mut losses);
    known.drop_lost_trash(found, &mut losses);
    known.add_gaps(found);
    known.add_damage(found, now_ms);
    losses.extend(known.rest.iter().filter_map(damage::describe));
    for (name, deployment) in &mut known.deployments {
        deployment.key = found.keys.get(name).cloned().or(deployment.key.take());
        // A catalog has no secrets. A deployment that needs them stays stopped until a user sets its source again.
        deployment.active &= !redact::is_withheld(&deployment.uri);
    }

    let directories = Directories::of(&base.pieces);
    let report = Report {
        former_cluster: found.claimed.clone(),
        catalog: used_catalog,
        recoveries,
        losses,
        ..known.report(found, &directories)
    };

    let begin = CatalogEntry::Begin {
        recoveries,
        last_epoch,
        last_restore: base.last_restore,
    };
    let pieces = std::iter::once(begin)
        .chain(directories.arrange(known.pieces()))
        .chain([CatalogEntry::End])
        .collect();
    Ok(RecoveryPlan { pieces, report })
}

/// A catalog, sorted by kinds of pieces.
#[derive(Default)]
struct ParsedCatalog {
    deployments: BTreeMap<DeploymentName, Deployment>,
    sets: BTreeMap<ReplicaSetId, ReplicaSet>,
    snapshots: BTreeMap<(ReplicaSetId, SnapshotId), Snapshot>,
    /// The replica sets that a user has removed at some time. One may have been added again since.
    retired: BTreeSet<ReplicaSetId>,
    /// All other pieces, which are taken over unchanged.
    rest: Vec<CatalogEntry>,
    /// The snapshots that only their images show.
    by_evidence: BTreeSet<(ReplicaSetId, SnapshotId)>,
}

impl ParsedCatalog {
    fn of(catalog: &Catalog) -> ParsedCatalog {
        let mut known = ParsedCatalog::default();
        for piece in catalog.pieces.iter().cloned() {
            match piece {
                CatalogEntry::Deployment { name, deployment } => _ = known.deployments.insert(name, deployment),
                CatalogEntry::ReplicaSet { set, record } => _ = known.sets.insert(set, record),
                CatalogEntry::Snapshot { set, id, snapshot } => _ = known.snapshots.insert((set, id), snapshot),
                CatalogEntry::Retired { ref set, .. } => {
                    known.retired.insert(set.clone());
                    known.rest.push(piece);
                }
                CatalogEntry::Begin { .. } | CatalogEntry::End => {}
                CatalogEntry::OplogStart { .. }
                | CatalogEntry::OplogGap { .. }
                | CatalogEntry::Hold { .. }
                | CatalogEntry::Purges { .. }
                | CatalogEntry::Condemned { .. }
                | CatalogEntry::Repair { .. }
                | CatalogEntry::Named { .. }
                | CatalogEntry::Trash { .. }
                | CatalogEntry::Deletions { .. }
                | CatalogEntry::Erasing { .. }
                | CatalogEntry::RevokedKeys { .. }
                | CatalogEntry::Damage { .. } => known.rest.push(piece),
            }
        }
        known
    }

    /// Adds replica sets and snapshots that no catalog names, but images show. What users removed stays removed.
    fn add_evidence(&mut self, found: &StoreContents, now_ms: i64, losses: &mut Vec<String>) {
        for (set, found_set) in &found.sets {
            let was_removed = self.retired.contains(set) && !self.sets.contains_key(set);
            if was_removed || found_set.incarnations.is_empty() {
                continue;
            }
            if !self.sets.contains_key(set) {
                self.sets.insert(set.clone(), record_by_evidence(found_set));
                losses.push(format!(
                    "no catalog lists {set}: it is recovered from its images and its oplog"
                ));
            }
            if !self.deployments.contains_key(set.deployment())
                && let Some(unknown) = placeholder_deployment(now_ms)
            {
                self.deployments.insert(set.deployment().clone(), unknown);
                losses.push(format!("the source and the schedule of {} are lost", set.deployment()));
            }
            self.add_images(set, found_set);
        }
    }

    /// Adds gaps in the oplog, since the catalog may be older than the last removal of oplog after a hold.
    fn add_gaps(&mut self, found: &StoreContents) {
        for (set, found_set) in found.sets.iter().filter(|(set, _)| self.sets.contains_key(*set)) {
            for (incarnation, contents) in &found_set.incarnations {
                let gaps = contents.oplog_gaps.iter().map(|(after, until)| CatalogEntry::OplogGap {
                    set: set.clone(),
                    incarnation: *incarnation,
                    after: *after,
                    until: *until,
                });
                self.rest.extend(gaps);
            }
        }
    }

    fn add_damage(&mut self, found: &StoreContents, now_ms: i64) {
        for (set, record) in &self.sets {
            let found_set = found.sets.get(set).into_iter();
            let all = found_set.flat_map(|found_set| damage::collect(set, record, &self.snapshots, found_set, now_ms));
            let all = Vec::from_iter(all.filter(|(_, damage)| !damage::has_expired(set, damage, &self.rest)));
            self.rest
                .extend(all.into_iter().map(|(object, damage)| CatalogEntry::Damage {
                    set: set.clone(),
                    object,
                    damage,
                }));
        }
    }

    /// Makes a kept snapshot of every consistent image that no snapshot names.
    fn add_images(&mut self, set: &ReplicaSetId, found_set: &FoundReplicaSet) {
        let own = self.snapshots.iter().filter(|((of, _), _)| of == set);
        let named: BTreeSet<(Incarnation, String)> = own
            .filter_map(|(_, snapshot)| snapshot.image.as_ref())
            .map(|image| (image.incarnation, image.name.clone()))
            .collect();

        for image in found_set.incarnations.values().flat_map(consistent_images) {
            if named.contains(&(image.incarnation, image.name.clone())) {
                continue;
            }

            let ts = image.at.ts;
            let id = format!("recovered-{}-{}-{}", image.incarnation, ts.seconds(), ts.ordinal());
            let Ok(id) = SnapshotId::new(&id) else { continue };
            let at_ms = i64::from(ts.seconds()) * 1000;
            let snapshot = Snapshot {
                incarnation: image.incarnation,
                image: Some(image.clone()),
                asked_ms: at_ms,
                completed_ms: Some(at_ms),
                reason: "recovered".to_owned(),
                stored_bytes: 0,
                tiers: BTreeSet::from([Tier::Base]),
                expires_ms: None,
                keep: true,
                checkpoint: None,
                possibly_inconsistent: None,
                tiers_end_ms: None,
            };
            self.by_evidence.insert((set.clone(), id.clone()));
            self.snapshots.insert((set.clone(), id), snapshot);
        }
    }

    /// Drops snapshots whose image is missing, and requested snapshots that cannot be taken any more.
    fn drop_lost_snapshots(&mut self, found: &StoreContents, losses: &mut Vec<String>) {
        let sets = &self.sets;
        let mut lost_snapshots = BTreeSet::new();
        self.snapshots.retain(|(set, id), snapshot| match &snapshot.image {
            None => sets
                .get(set)
                .is_some_and(|record| record.incarnation == snapshot.incarnation && record.phase == Phase::Complete),
            Some(image) => match require_image(found.sets.get(set), image) {
                Ok(()) => true,
                Err(reason) => {
                    losses.push(format!("snapshot {id} of {set} is lost: {reason}"));
                    lost_snapshots.insert((set.deployment().clone(), id.clone()));
                    false
                }
            },
        });

        // If a member of a checkpoint is missing, the rest become snapshots of single replica sets.
        for ((set, id), snapshot) in &mut self.snapshots {
            if lost_snapshots.contains(&(set.deployment().clone(), id.clone())) {
                snapshot.checkpoint = None;
            }
        }
    }

    /// Drops the snapshots in the trash of which an image is missing.
    fn drop_lost_trash(&mut self, found: &StoreContents, losses: &mut Vec<String>) {
        // The id of the entry and the reason, if this piece is such a snapshot.
        let loss_of = |piece: &CatalogEntry| {
            let CatalogEntry::Trash { id, entry } = piece else {
                return None;
            };
            let Item::Snapshot { members, .. } = &entry.item else {
                return None;
            };
            members.iter().find_map(|(set, snapshot)| {
                let set = ReplicaSetId::new(entry.directory.clone(), set).ok()?;
                let image = snapshot.image.as_ref()?;
                let reason = require_image(found.sets.get(&set), image).err()?;
                Some((*id, reason))
            })
        };
        let lost: BTreeMap<u64, String> = self.rest.iter().filter_map(loss_of).collect();

        self.rest
            .retain(|piece| !matches!(piece, CatalogEntry::Trash { id, .. } if lost.contains_key(id)));
        losses.extend(
            lost.iter()
                .map(|(id, reason)| format!("entry {id} of the trash is lost: {reason}")),
        );
    }

    fn report(&self, found: &StoreContents, directories: &Directories) -> Report {
        let deployments = self.deployments.iter().map(|(name, deployment)| DeploymentReport {
            name: directories.name(name).clone(),
            in_trash: directories.in_trash(name),
            source: redact::uri(&deployment.uri),
            active: deployment.active && directories.in_trash(name).is_none(),
            needs_source: redact::is_withheld(&deployment.uri) && directories.in_trash(name).is_none(),
        });

        let sets = self.sets.iter().map(|(set, record)| SetReport {
            set: set.within(directories.name(set.deployment())),
            incarnation: record.incarnation,
            phase: record.phase,
            needs_initial_sync: record.phase == Phase::Starting,
            head: record.recovery_image.as_ref().map(|image| image.at.ts.to_string()),
            oplog: found_incarnation(found.sets.get(set), record.incarnation)
                .and_then(|contents| contents.oplog)
                .map(|(from, to)| (from.ts.to_string(), to.ts.to_string())),
            snapshots: self.snapshot_reports(set),
            removed: self
                .deployments
                .get(set.deployment())
                .and_then(|deployment| deployment.sharding.as_ref()?.members.get(set.set()))
                .is_some_and(|member| member.removed),
        });

        Report {
            deployments: deployments.collect(),
            replica_sets: sets.collect(),
            ..Report::default()
        }
    }

    fn snapshot_reports(&self, set: &ReplicaSetId) -> Vec<SnapshotReport> {
        let mut own: Vec<(Ts, SnapshotReport)> = self
            .snapshots
            .iter()
            .filter(|((of, _), _)| of == set)
            .filter_map(|(key, snapshot)| {
                let at = snapshot.image.as_ref()?.at.ts;
                let report = SnapshotReport {
                    id: key.1.clone(),
                    at: at.to_string(),
                    incarnation: snapshot.incarnation,
                    by_evidence: self.by_evidence.contains(key),
                };
                Some((at, report))
            })
            .collect();
        own.sort_by(|a, b| (a.0, &a.1.id).cmp(&(b.0, &b.1.id)));
        own.into_iter().map(|(_, report)| report).collect()
    }

    fn pieces(self) -> impl Iterator<Item = CatalogEntry> {
        let deployments = self.deployments.into_iter();
        let sets = self.sets.into_iter();
        let snapshots = self.snapshots.into_iter();
        deployments
            .map(|(name, deployment)| CatalogEntry::Deployment { name, deployment })
            .chain(sets.map(|(set, record)| CatalogEntry::ReplicaSet { set, record }))
            .chain(snapshots.map(|((set, id), snapshot)| CatalogEntry::Snapshot { set, id, snapshot }))
            .chain(self.rest)
    }
}

fn found_incarnation(found_set: Option<&FoundReplicaSet>, incarnation: Incarnation) -> Option<&FoundIncarnation> {
    found_set?.incarnations.get(&incarnation)
}

/// The images of an incarnation that may be restored, the newest last. If several show one point in time, the one of the last
/// owner counts.
fn consistent_images(contents: &FoundIncarnation) -> Vec<&ImageRef> {
    let whole = contents.images.values().filter_map(|image| image.as_ref().ok());
    let usable = whole.filter(|image| is_consistent(image));
    let by_instant: BTreeMap<_, _> = usable.map(|found| (found.image.at, &found.image)).collect();
    by_instant.into_values().collect()
}

fn is_consistent(found: &FoundImage) -> bool {
    found.consistent_from.is_some_and(|from| found.image.at >= from)
}

/// Fails with the reason if the manifest of an image is missing or damaged.
fn require_image(found_set: Option<&FoundReplicaSet>, image: &ImageRef) -> Result<(), String> {
    match found_incarnation(found_set, image.incarnation).and_then(|contents| contents.images.get(&image.name)) {
        Some(Ok(_)) => Ok(()),
        Some(Err(reason)) => Err(reason.clone()),
        None => Err(format!("image {} is not in the store", image.name)),
    }
}

/// The record of a replica set according to its images and oplog alone: its newest incarnation goes on.
fn record_by_evidence(found_set: &FoundReplicaSet) -> ReplicaSet {
    let newest = found_set.incarnations.last_key_value();
    let incarnation = newest.map_or(Incarnation(1), |(incarnation, _)| *incarnation);
    let image = newest.and_then(|(_, contents)| consistent_images(contents).pop());
    let manifest = image.and_then(|image| newest?.1.images.get(&image.name)?.as_ref().ok());

    ReplicaSet {
        incarnation,
        epoch: Epoch::default(),
        node: NodeId::default(),
        phase: Phase::Complete,
        source_version: manifest.map_or_else(|| "unknown".to_owned(), |found| found.source_version.clone()),
        sync_stop: None,
        consistent_from: manifest.and_then(|found| found.consistent_from),
        recovery_image: image.cloned(),
        problem: None,
        next_snapshot_ms: None,
        members: Vec::new(),
        head_stops: Vec::new(),
        clock_steps: Vec::new(),
        predecessor: None,
        source_id: None,
        window_images: Vec::new(),
    }
}

/// How a replica set goes on: with its incarnation if there is an image with the oplog after it, otherwise with a new one.
fn continued_record(
    set: &ReplicaSetId,
    record: &ReplicaSet,
    found_set: &FoundReplicaSet,
    losses: &mut Vec<String>,
) -> ReplicaSet {
    let newest = found_set.incarnations.keys().next_back().copied().unwrap_or_default();
    if newest > record.incarnation {
        losses.push(format!(
            "{set} had begun incarnation {newest}, which no catalog lists: it needs a new initial sync"
        ));
        return new_incarnation(record, newest);
    }

    if record.recovery_image.is_none() && record.phase < Phase::Complete {
        let evidence = record_by_evidence(found_set);
        if newest < record.incarnation || evidence.recovery_image.is_none() {
            // Its initial sync goes on from the stored slices, as after a crash.
            return record.clone();
        }
        // The initial sync ended after the catalog was written, and its slices may be gone.
        let complete = ReplicaSet {
            epoch: record.epoch,
            node: record.node,
            ..evidence
        };
        return continued_record(set, &complete, found_set, losses);
    }

    let Some(contents) = found_set.incarnations.get(&record.incarnation) else {
        losses.push(format!("nothing of {set} is in the store: it needs a new initial sync"));
        return new_incarnation(record, record.incarnation);
    };
    let oplog_start = match (&contents.oplog, &contents.oplog_fault) {
        (Some((start, _)), None) => *start,
        (_, reason) => {
            let reason = reason.clone().unwrap_or_else(|| "there is none".to_owned());
            losses.push(format!(
                "the oplog of {set} cannot be continued: {reason}; it needs a new initial sync"
            ));
            return new_incarnation(record, record.incarnation);
        }
    };

    // The head begins with the image that the catalog names, or else with the newest. No gap in the oplog may follow it.
    let named = record.recovery_image.as_ref();
    let whole = |image: &&ImageRef| require_image(Some(found_set), image).is_ok();
    let newest = || consistent_images(contents).into_iter().next_back();
    let unbroken_from = contents.oplog_gaps.last().map_or(oplog_start, |(_, until)| *until);
    let image = named.filter(whole).or_else(newest);
    match image.filter(|image| image.at >= unbroken_from) {
        Some(image) => ReplicaSet {
            recovery_image: Some(image.clone()),
            ..record.clone()
        },
        None => {
            losses.push(format!(
                "no image of {set} connects to the stored oplog: it needs a new initial sync"
            ));
            new_incarnation(record, record.incarnation)
        }
    }
}

/// The record of a replica set that begins again with an initial sync, in the incarnation after `after`.
fn new_incarnation(record: &ReplicaSet, after: Incarnation) -> ReplicaSet {
    ReplicaSet {
        incarnation: Incarnation(after.0 + 1),
        phase: Phase::Starting,
        sync_stop: None,
        consistent_from: None,
        recovery_image: None,
        problem: None,
        source_id: None,
        ..record.clone()
    }
}

#[cfg(test)]
mod tests;

//! Decides what a copy contains. Pure.
//!
//! The contents of a store have the form of a control state, so that the planners of retention serve the copy too.
//!
//! In most methods `self` is the copy, whose state is called `own`, and `first` is the first store, whose state is called
//! `theirs`. The `follow…` methods take settings over from the first store. [`Contents::wanted`] chooses the snapshots to
//! transfer, [`Contents::admit`] adds them afterwards, and [`Contents::expire`] removes them by the copy's own retention.
//!
//! Snapshots are copied in the order of their [`Rank`]: incarnation, position, id. If the first store has A, B and C when a copy
//! begins, the copy gets C, and then every later one. Deleting C in the first store does not remove it from the copy.
//!
//! A user may *keep* a snapshot indefinitely, or *date* it, that is, choose its expiry. In a copy, either can only extend its
//! life.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::catalog::{Catalog, CatalogEntry, add_pieces, forget, pieces_of};
use headwater_cluster::copies::{Rank, rank};
use headwater_cluster::trash::{Item, Remains, TrashEntry};
use headwater_cluster::{ImageRef, ReplicaSet, Retention, Snapshot, State, checkpoints, holds, retention};
use headwater_model::{DeploymentName, Incarnation, Optime, Phase, ReplicaSetId, SnapshotId, Ts, limits};
use headwater_point_in_time::plan::ContiguousRange;
use headwater_restorable::undamaged;

/// Kept snapshots that are named as lacking in a copy, for each replica set. Every transfer records them again.
const COPY_LACKING_NAMED: usize = 16;

/// The backups in a store.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Each deployment has the name of its directory here.
    pub state: State,
    /// The names that users know, by directory.
    names: BTreeMap<DeploymentName, DeploymentName>,
}

/// A snapshot of a replica set, or those of all members of a checkpoint. It enters a copy as a whole.
#[derive(Clone, Debug)]
pub struct Group {
    pub id: SnapshotId,
    pub members: BTreeMap<ReplicaSetId, Snapshot>,
}

impl Group {
    /// The image of one member.
    pub fn image_of(&self, set: &ReplicaSetId) -> Option<&ImageRef> {
        self.members.get(set)?.image.as_ref()
    }

    /// When its last member was complete.
    pub fn completed_ms(&self) -> i64 {
        let times = self.members.values().filter_map(|snapshot| snapshot.completed_ms);
        times.max().unwrap_or_default()
    }
}

/// Lets a snapshot expire at the later of two times: `own_ms` by the retention of the copy, and `chosen_ms` by a user's choice.
/// If the user's time wins, `tiers_end_ms` remembers the copy's own, so that the choice can be taken back.
fn set_expiry(snapshot: &mut Snapshot, own_ms: Option<i64>, chosen_ms: Option<i64>) {
    snapshot.expires_ms = own_ms.max(chosen_ms);
    snapshot.tiers_end_ms = if chosen_ms > own_ms { own_ms } else { None };
}

impl Contents {
    /// The contents of the first store. What is in the trash counts as not deleted, but a removed deployment has no name.
    pub fn of_first(state: &State) -> Contents {
        let mut first = Contents::default();
        let mut pieces = Catalog::of(state).pieces;
        pieces.retain(|piece| !matches!(piece, CatalogEntry::Trash { .. }));
        first.add(pieces);

        // The newest entry is taken back first, since a snapshot may have been released before it was deleted.
        for (number, entry) in state.trash.iter().rev() {
            let directory = &entry.directory;
            let state = &mut first.state;
            let sets: Vec<_> = state.sets_of(directory).cloned().collect();
            match &entry.item {
                Item::Deployment(_) => _ = first.names.remove(directory),
                Item::Snapshot { id, members } => {
                    for (set, snapshot) in sets.iter().filter_map(|set| Some((set, members.get(set.set())?))) {
                        state.snapshots.insert((set.clone(), id.clone()), snapshot.clone());
                    }
                }
                Item::Expiry { id, keep, expires_ms } => {
                    for set in sets {
                        if let Some(known) = state.snapshots.get_mut(&(set, id.clone())) {
                            known.extend(*keep, *expires_ms);
                        }
                    }
                }
                Item::Hold { number, hold } => {
                    let holds = state.holds.entry(directory.clone()).or_default();
                    holds.all.insert(*number, hold.clone());
                }
                Item::Window { .. } => {}
                Item::Filter { .. } => {
                    // Its delay is counted in the first store, and must not change the catalog of a copy.
                    let left_ms = entry.delay_ms;
                    state.trash.insert(
                        *number,
                        TrashEntry {
                            left_ms,
                            ..entry.clone()
                        },
                    );
                }
            }
        }
        first
    }

    /// Adds pieces of a catalog.
    pub fn add(&mut self, pieces: Vec<CatalogEntry>) {
        for piece in &pieces {
            match piece {
                CatalogEntry::Deployment { name, .. } => {
                    _ = self.names.entry(name.clone()).or_insert_with(|| name.clone())
                }
                CatalogEntry::Named { directory, name } => _ = self.names.insert(directory.clone(), name.clone()),
                _ => {}
            }
        }
        add_pieces(&mut self.state, pieces);
    }

    /// The catalog of a copy.
    pub fn catalog(&self) -> Catalog {
        let mut catalog = Catalog::of(&self.state);
        let named = self.names.iter().filter(|(directory, name)| directory != name);
        catalog
            .pieces
            .extend(named.map(|(directory, name)| CatalogEntry::Named {
                directory: directory.clone(),
                name: name.clone(),
            }));
        catalog
    }

    /// Takes over what concerns the whole cluster. A removed deployment keeps its name until another one has it.
    pub fn follow_cluster(&mut self, control: &State, first: &Contents) {
        let own = &mut self.state;
        own.cluster.clone_from(&control.cluster);
        own.recoveries = control.recoveries;
        own.last_epoch = control.last_epoch;
        own.last_restore = control.last_restore;
        own.deletions.delay_s = control.deletions.delay_s;
        own.deletions.floor = control.deletions.floor;
        own.revoked_keys.clone_from(&control.revoked_keys);

        // Retention keeps the last point in time before a change of the filter for as long as that change has an entry in the
        // trash.
        own.trash.clone_from(&first.state.trash);
        let known = own.deployments.clone();
        own.trash.retain(|_, entry| known.contains_key(&entry.directory));
        own.deletions.last_id = own.trash.keys().copied().fold(own.deletions.last_id, u64::max);

        self.follow_names(first);
    }

    /// Gives each deployment its name in the first store. A removed one whose name is taken becomes `NAME-removed-N`.
    fn follow_names(&mut self, first: &Contents) {
        let mut taken: BTreeSet<DeploymentName> = first.names.values().cloned().collect();
        for (directory, name) in &mut self.names {
            // Shortened, to leave room for the suffix.
            let stem = &name.as_str()[..name.as_str().len().min(limits::NAME_MAX_BYTES / 2)];
            let numbered = (1..=taken.len()).filter_map(|n| DeploymentName::new(&format!("{stem}-removed-{n}")).ok());
            let free = || {
                [name.clone()]
                    .into_iter()
                    .chain(numbered)
                    .find(|name| !taken.contains(name))
            };
            *name = first
                .names
                .get(directory)
                .cloned()
                .or_else(free)
                .unwrap_or_else(|| directory.clone());
            taken.insert(name.clone());
        }
    }

    /// Takes over the settings of a deployment, and whatever makes the copy keep more or offer less. Deletions and damage are
    /// not taken over.
    pub fn follow(&mut self, first: &Contents, directory: &DeploymentName, retention: Retention, now_ms: i64) {
        let own = &mut self.state;
        let theirs = &first.state;
        let Some(mut deployment) = theirs
            .deployments
            .get(directory)
            .or(own.deployments.get(directory))
            .cloned()
        else {
            return;
        };

        deployment.active &= first.names.contains_key(directory);
        deployment.schedule.retention = retention;
        own.deployments.insert(directory.clone(), deployment);
        self.names.entry(directory.clone()).or_insert_with(|| directory.clone());

        // The holds are replaced by those of the first store. An active hold that is unknown there was lost.
        let is_known = |number: &u64| {
            theirs
                .holds
                .get(directory)
                .is_some_and(|holds| holds.all.contains_key(number))
        };
        let lost_a_hold = holds::active(own, directory).any(|(number, _)| !is_known(&number));
        own.holds.remove(directory);
        own.holds.extend(
            theirs
                .holds
                .get(directory)
                .map(|holds| (directory.clone(), holds.clone())),
        );

        self.follow_replica_sets(theirs, directory);
        self.follow_expiry(theirs, directory, lost_a_hold, now_ms);
    }

    /// Takes over the records and repairs of the replica sets. A set counts as starting until the copy has a snapshot of it.
    fn follow_replica_sets(&mut self, theirs: &State, directory: &DeploymentName) {
        let own = &mut self.state;
        for (set, record) in theirs.replica_sets.range(ReplicaSetId::all_of(directory)) {
            let copied = own
                .replica_sets
                .get(set)
                .filter(|copied| copied.phase == Phase::Complete)
                .cloned();
            let mut copied = copied.unwrap_or_else(|| ReplicaSet {
                phase: Phase::Starting,
                sync_stop: None,
                consistent_from: None,
                recovery_image: None,
                window_images: Vec::new(),
                ..record.clone()
            });

            copied.head_stops.clone_from(&record.head_stops);
            copied.clock_steps.clone_from(&record.clock_steps);
            if copied.incarnation == record.incarnation {
                copied.source_id.clone_from(&record.source_id);
            }
            own.replica_sets.insert(set.clone(), copied);

            let repairs = theirs.repairs_of(set).iter().cloned();
            add_pieces(
                own,
                repairs.map(|repair| CatalogEntry::Repair {
                    set: set.clone(),
                    repair,
                }),
            );
        }
    }

    /// Takes over which snapshots a user has kept or dated. `lost_a_hold` says that a hold has vanished without a release.
    fn follow_expiry(&mut self, theirs: &State, directory: &DeploymentName, lost_a_hold: bool, now_ms: i64) {
        let own = &mut self.state;
        let keys: Vec<_> = own
            .snapshots_of_deployment(directory)
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys {
            let Some(snapshot) = own.snapshots.get_mut(&key) else {
                continue;
            };
            let theirs = theirs.snapshots.get(&key);
            let mut own_ms = snapshot.tiers_end_ms.or(snapshot.expires_ms);
            // A hold or a kept snapshot has vanished without a release. The first store may have lost it, so the copy keeps it
            // longer.
            let kept_snapshot_vanished = snapshot.keep && theirs.is_none();
            if lost_a_hold || kept_snapshot_vanished {
                own_ms = own_ms.max(Some(now_ms + limits::COPY_ORPHAN_KEPT_MS));
            }

            snapshot.keep = theirs.is_some_and(|theirs| theirs.keep);
            set_expiry(
                snapshot,
                own_ms,
                theirs.map_or(snapshot.expires_ms, Snapshot::chosen_expiry_ms),
            );
        }
    }

    /// Whether the stores have different deployments in a directory, or the copy has a later incarnation. Both happen after a
    /// recovery from an earlier state.
    pub fn conflicts_with(&self, first: &Contents, directory: &DeploymentName) -> bool {
        let own = self.state.deployments.get(directory);
        let theirs = first.state.deployments.get(directory);
        if own
            .zip(theirs)
            .is_some_and(|(own, theirs)| own.created_ms != theirs.created_ms)
        {
            return true;
        }

        let mut their_sets = first.state.replica_sets.range(ReplicaSetId::all_of(directory));
        their_sets.any(|(set, record)| self.images(set).any(|image| image.incarnation > record.incarnation))
    }

    /// The newest snapshot of a replica set.
    pub fn newest(&self, set: &ReplicaSetId) -> Option<Rank> {
        self.state
            .snapshots_of(set)
            .filter_map(|((_, id), snapshot)| rank(id, snapshot))
            .max()
    }

    /// The images of the snapshots of a replica set.
    pub fn images(&self, set: &ReplicaSetId) -> impl Iterator<Item = &ImageRef> {
        self.state
            .snapshots_of(set)
            .filter_map(|(_, snapshot)| snapshot.image.as_ref())
    }

    /// The snapshots to copy for a replica set, in order. A copy begins with the newest one, and then gets every later one.
    /// So it never gets one again that has expired there.
    pub fn wanted(&self, first: &Contents, set: &ReplicaSetId) -> Vec<Group> {
        let newest = self.newest(set);
        let all = first
            .state
            .snapshots_of(set)
            .filter_map(|((_, id), snapshot)| rank(id, snapshot));
        let mut later: Vec<Rank> = all.filter(|rank| Some(rank) > newest.as_ref()).collect();
        later.sort();

        if newest.is_none() {
            // The copy has nothing of this replica set, so it skips all but the newest snapshot. A shard that was added skips
            // only those up to the newest copied snapshot of the other members, since each later checkpoint needs all members.
            let others_copied_to = self
                .state
                .sets_of(set.deployment())
                .filter_map(|other| Some(self.newest(other)?.1.ts))
                .max();
            let older = later
                .iter()
                .take_while(|(_, at, _)| others_copied_to.is_none_or(|others_copied_to| at.ts <= others_copied_to))
                .count();
            later.drain(..older.min(later.len().saturating_sub(1)));

            // Until the copy has a checkpoint, the member's oplog there may have begun at the first one. An earlier snapshot
            // would then not connect to it.
            let is_checkpoint = |(.., id): &Rank| {
                let snapshot = first.state.snapshots.get(&(set.clone(), id.clone()));
                snapshot.is_some_and(|snapshot| snapshot.checkpoint.is_some())
            };
            if !self.has_checkpoint(set.deployment())
                && let Some(first_checkpoint) = later.iter().position(is_checkpoint)
            {
                later.drain(..first_checkpoint);
            }
        }

        let group = |(.., id): Rank| {
            let members = checkpoints::sharded_members(&first.state, set, &id).into_iter();
            let members = members.filter_map(|key| Some((key.0.clone(), first.state.snapshots.get(&key)?.clone())));
            Group {
                id,
                members: members.collect(),
            }
        };
        later.into_iter().map(group).collect()
    }

    fn has_checkpoint(&self, directory: &DeploymentName) -> bool {
        let mut snapshots = self.state.snapshots_of_deployment(directory);
        snapshots.any(|(_, snapshot)| snapshot.checkpoint.is_some())
    }

    /// Whether a member of `group` still waits for an earlier snapshot, which it would never get once `group` is copied.
    pub fn would_overtake(&self, first: &Contents, group: &Group) -> bool {
        group
            .members
            .keys()
            .any(|set| self.wanted(first, set).iter().skip(1).any(|later| later.id == group.id))
    }

    /// Adds snapshots whose blocks, images and oplog are in the copy. They expire by the retention of the copy, unless a user has
    /// chosen a later date.
    pub fn admit(&mut self, Group { id, mut members }: Group) {
        let mut chosen_expiries = Vec::new();
        for (set, snapshot) in &mut members {
            // A copy has no head. Its newest snapshot serves as the recovery image.
            let is_newest = rank(&id, snapshot) > self.newest(set);
            if let Some(record) = self.state.replica_sets.get_mut(set)
                && is_newest
            {
                if record.incarnation != snapshot.incarnation {
                    record.source_id = None;
                }
                record.incarnation = snapshot.incarnation;
                record.phase = Phase::Complete;
                record.consistent_from = snapshot.image.as_ref().map(|image| image.at);
                record.recovery_image.clone_from(&snapshot.image);
            }
            chosen_expiries.push(((set.clone(), id.clone()), snapshot.chosen_expiry_ms()));
            snapshot.completed_ms.get_or_insert(snapshot.asked_ms);
            snapshot.expires_ms = None;
        }

        // This sets the expiry by the copy's tiers. The users' choices are applied on top of that.
        retention::add_complete(&mut self.state, &id, members);
        for (key, chosen_ms) in chosen_expiries {
            if let Some(snapshot) = self.state.snapshots.get_mut(&key) {
                set_expiry(snapshot, snapshot.expires_ms, chosen_ms);
            }
        }
    }

    /// The snapshots that a user has kept, held or dated in the first store, and that the copy neither has nor will get: it began
    /// later, or they had expired in it by then.
    pub fn lacking(&self, first: &Contents, set: &ReplicaSetId, now_ms: i64) -> Vec<SnapshotId> {
        let newest = self.newest(set);
        let first = &first.state;
        let is_promised = |snapshot: &Snapshot| {
            snapshot.keep
                || snapshot.chosen_expiry_ms() > Some(now_ms)
                || holds::active(first, set.deployment()).any(|(_, hold)| hold.keeps(snapshot))
        };

        let lacking = first.snapshots_of(set).filter(|(key, snapshot)| {
            rank(&key.1, snapshot).is_some_and(|rank| Some(rank) < newest)
                && !self.state.snapshots.contains_key(key)
                && is_promised(snapshot)
        });
        lacking
            .map(|((_, id), _)| id.clone())
            .take(COPY_LACKING_NAMED)
            .collect()
    }

    /// Removes the expired snapshots and oplog of a replica set; the members of a checkpoint go together. `tips` has the
    /// end of each oplog.
    pub fn expire(&mut self, set: &ReplicaSetId, tips: &BTreeMap<Incarnation, Optime>, now_ms: i64) {
        let state = &mut self.state;
        let (Some(plan), Some(record)) = (retention::plan(state, set, now_ms), state.replica_sets.get(set)) else {
            return;
        };

        // The oplog up to a floor has expired, so `Optime::LAST` gives up a whole incarnation. A floor never goes back.
        let present = plan.oplog_needed_from.map(|from| (record.incarnation, from));
        let over = tips
            .iter()
            .filter(|(incarnation, tip)| retention::is_over(state, set, **incarnation, **tip, now_ms));
        let floors: Vec<_> = over
            .map(|(incarnation, _)| (*incarnation, Optime::LAST))
            .chain(present)
            .collect();
        for (incarnation, floor) in floors {
            if Some(floor) > retention::oplog_floor(state, set, incarnation) {
                state.oplog_starts.insert((set.clone(), incarnation), floor);
            }
        }

        let expired = plan
            .dropped
            .iter()
            .filter(|id| retention::may_expire(state, set, id, now_ms));
        let expired: Vec<_> = expired
            .flat_map(|id| checkpoints::sharded_members(state, set, id))
            .collect();
        expired.iter().for_each(|key| state.snapshots.remove(key));
    }

    /// Removes a deployment that has left the first store, once its snapshots have expired and the window has passed since
    /// its last entry at `end`.
    pub fn end_if_over(&mut self, first: &Contents, directory: &DeploymentName, end: Ts, now_ms: i64) {
        let Some(deployment) = self.state.deployments.get(directory) else {
            return;
        };
        let window_ms = i64::from(deployment.schedule.retention.point_in_time_window_hours) * 3_600_000;
        let has_expired = |snapshot: &Snapshot| snapshot.expires_ms.is_some_and(|at_ms| at_ms <= now_ms);
        let is_in_window = now_ms <= i64::from(end.seconds()) * 1000 + window_ms;
        let all_expired = self
            .state
            .snapshots_of_deployment(directory)
            .all(|(_, snapshot)| has_expired(snapshot));
        if first.state.deployments.contains_key(directory) || is_in_window || !all_expired {
            return;
        }

        let remains = Remains::of(&pieces_of(&self.state, directory));
        forget(&mut self.state, directory);
        self.state.deletions.erasing.insert(directory.clone(), remains);
        self.names.remove(directory);
    }

    /// The newest point in time that the newest snapshot leads to, by an oplog with this range and these gaps.
    pub fn restorable_to(
        &self,
        set: &ReplicaSetId,
        range: Option<(Optime, Optime)>,
        gaps: &[(Optime, Optime)],
    ) -> Option<Ts> {
        let (incarnation, at, _) = self.newest(set)?;
        let whole = range.map(|(start, tip)| ContiguousRange {
            incarnation,
            start,
            tip,
        });
        let part_with_snapshot = undamaged(&self.state, set, whole)
            .into_iter()
            .find(|part| part.start <= at && at <= part.tip);

        let undamaged_until = part_with_snapshot.map_or(at, |part| part.tip);
        let gap_starts = gaps.iter().filter(|(_, until)| *until > at).map(|(after, _)| *after);
        let end = gap_starts.fold(undamaged_until, Optime::min);
        Some(end.max(at).ts)
    }
}

#[cfg(test)]
mod tests;

//! What the trash keeps, and what keeps an entry there.

use std::borrow::Cow;

use headwater_model::{DeploymentName, NamespaceFilter, ReplicaSetId, SnapshotId, Ts};

use super::holds;
use crate::records::catalog::CatalogEntry;
use crate::records::holds::{Hold, HoldCause};
use crate::records::replica_sets::Coverage;
use crate::records::snapshots::Snapshot;
use crate::records::trash::{Item, TrashEntry};
use crate::state::State;

impl State {
    /// What the trash has of a deployment that is not in the trash itself.
    pub(crate) fn trashed_of<'a>(&'a self, name: &'a DeploymentName) -> impl Iterator<Item = &'a Item> {
        let directory = self.directory_of(name);
        let own = self
            .trash
            .values()
            .filter(move |entry| Some(&entry.directory) == directory);
        own.map(|entry| &entry.item)
    }

    /// The snapshots of a replica set whose images must stay in the store: those that users see, and those in the trash.
    pub fn stored_snapshots<'a>(
        &'a self,
        set: &'a ReplicaSetId,
    ) -> impl Iterator<Item = (&'a SnapshotId, &'a Snapshot)> {
        let trashed = self.trashed_of(set.deployment()).filter_map(|item| match item {
            Item::Snapshot { id, members } => Some((id, members.get(set.set())?)),
            _ => None,
        });
        self.snapshots_of(set)
            .map(|((_, id), snapshot)| (id, snapshot))
            .chain(trashed)
    }

    /// The point-in-time window of a deployment in hours, or a longer one that is in the trash.
    pub(crate) fn longest_window(&self, name: &DeploymentName) -> u32 {
        let own = self
            .deployments
            .get(name)
            .map(|known| known.schedule.retention.point_in_time_window_hours);
        let trashed = self.trashed_of(name).filter_map(|item| match item {
            Item::Window { hours } => Some(*hours),
            _ => None,
        });
        trashed.chain(own).max().unwrap_or(0)
    }

    /// The active holds of a deployment, those whose release is in the trash, and one for each former filter there.
    pub(crate) fn binding_holds<'a>(&'a self, name: &'a DeploymentName) -> impl Iterator<Item = Cow<'a, Hold>> {
        let trashed = self.trashed_of(name).filter_map(|item| match item {
            Item::Hold { hold, .. } => Some(Cow::Borrowed(hold)),
            Item::Filter { former, before, .. } => Some(Cow::Owned(self.hold_on_filter(name, former, *before))),
            _ => None,
        });
        let active = holds::active(self, name).map(|(_, hold)| Cow::Borrowed(hold));
        active.chain(trashed)
    }

    /// A hold that keeps the last point in time of a former filter. The exact position of the change is not known, so the hold
    /// reaches from `before` to the first later snapshot with another filter.
    fn hold_on_filter(&self, name: &DeploymentName, former: &NamespaceFilter, before: Ts) -> Hold {
        let former = Coverage::describe(former);

        // A snapshot of one member says nothing about the others.
        let is_sharded = self.deployments.get(name).is_some_and(|known| known.sharding.is_some());
        let snapshots = self.snapshots_of_deployment(name).map(|(_, snapshot)| snapshot);
        let snapshots = snapshots.filter(|snapshot| snapshot.checkpoint.is_some() == is_sharded);
        let later = snapshots
            .filter_map(|snapshot| snapshot.image.as_ref())
            .filter(|image| image.at.ts > before && image.coverage.filter != former);
        let at = later.map(|image| image.at.ts).min().unwrap_or(Ts::MAX);

        Hold {
            at,
            window_hours: (at.seconds() - before.seconds()).div_ceil(3600),
            cause: HoldCause::User,
            reason: String::new(),
            placed_ms: 0,
            released_ms: None,
            extent: None,
        }
    }
}

fn entries_in_directory<'a>(state: &'a State, directory: &'a DeploymentName) -> impl Iterator<Item = &'a TrashEntry> {
    state.trash.values().filter(move |entry| entry.directory == *directory)
}

fn keeps(hold: &Hold, item: &Item) -> bool {
    match item {
        Item::Deployment(_) => true,
        Item::Snapshot { members, .. } => members.values().any(|snapshot| hold.keeps(snapshot)),
        Item::Expiry { .. } | Item::Hold { .. } | Item::Window { .. } | Item::Filter { .. } => false,
    }
}

/// The numbers of the active holds that keep an entry in the trash.
pub fn held_by(state: &State, entry: &TrashEntry) -> Vec<u64> {
    let active: Vec<(u64, &Hold)> = if state.directory_of(&entry.name) == Some(&entry.directory) {
        holds::active(state, &entry.name).collect()
    } else {
        // The deployment is in the trash itself, and its holds are among its pieces there.
        let pieces = entries_in_directory(state, &entry.directory).flat_map(|entry| entry.item.pieces());
        let holds = pieces.filter_map(|piece| match piece {
            CatalogEntry::Hold { number, hold, .. } if hold.is_active() => Some((*number, hold)),
            _ => None,
        });
        holds.collect()
    };

    let keeping = active.into_iter().filter(|(_, hold)| keeps(hold, &entry.item));
    keeping.map(|(number, _)| number).collect()
}

/// Whether a deletion cannot be final yet: its delay runs, a hold keeps what it deletes, or an entry whose delay runs needs that.
pub(crate) fn must_wait(state: &State, entry: &TrashEntry) -> bool {
    let needs_it = |other: &TrashEntry| match &other.item {
        Item::Hold { hold, .. } => keeps(hold, &entry.item),
        _ => matches!(entry.item, Item::Deployment(_)),
    };
    entry.left_ms > 0
        || !held_by(state, entry).is_empty()
        || entries_in_directory(state, &entry.directory).any(|other| other.left_ms > 0 && needs_it(other))
}

/// The entries that need not wait any longer.
pub(crate) fn due(state: &State) -> impl Iterator<Item = u64> {
    state
        .trash
        .iter()
        .filter(|(_, entry)| !must_wait(state, entry))
        .map(|(id, _)| *id)
}

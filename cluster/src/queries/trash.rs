//! What the trash keeps, and what keeps an entry there.

use headwater_model::{DeploymentName, ReplicaSetId, SnapshotId};

use super::holds;
use crate::records::catalog::CatalogEntry;
use crate::records::holds::Hold;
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

    /// The active holds of a deployment, and those whose release is in the trash.
    pub(crate) fn binding_holds<'a>(&'a self, name: &'a DeploymentName) -> impl Iterator<Item = &'a Hold> {
        let released = self.trashed_of(name).filter_map(|item| match item {
            Item::Hold { hold, .. } => Some(hold),
            _ => None,
        });
        holds::active(self, name).map(|(_, hold)| hold).chain(released)
    }
}

fn of_directory<'a>(state: &'a State, directory: &'a DeploymentName) -> impl Iterator<Item = &'a TrashEntry> {
    state.trash.values().filter(move |entry| entry.directory == *directory)
}

fn keeps(hold: &Hold, item: &Item) -> bool {
    match item {
        Item::Deployment(_) => true,
        Item::Snapshot { members, .. } => members.values().any(|snapshot| hold.keeps(snapshot)),
        Item::Expiry { .. } | Item::Hold { .. } | Item::Window { .. } => false,
    }
}

/// The numbers of the active holds that keep an entry in the trash.
pub fn held_by(state: &State, entry: &TrashEntry) -> Vec<u64> {
    let active: Vec<(u64, &Hold)> = if state.directory_of(&entry.name) == Some(&entry.directory) {
        holds::active(state, &entry.name).collect()
    } else {
        let pieces = of_directory(state, &entry.directory).flat_map(|entry| entry.item.pieces());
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
        || of_directory(state, &entry.directory).any(|other| other.left_ms > 0 && needs_it(other))
}

/// The entries that need not wait any longer.
pub(crate) fn due(state: &State) -> impl Iterator<Item = u64> {
    state
        .trash
        .iter()
        .filter(|(_, entry)| !must_wait(state, entry))
        .map(|(id, _)| *id)
}

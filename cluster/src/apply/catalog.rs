//! Adds the pieces of a catalog to a new cluster.

use std::collections::BTreeMap;

use headwater_model::{Epoch, redact};

use super::replica_sets::next_epoch;
use super::{schedules, trash};
use crate::records::balancer::Balancer;
use crate::records::catalog::CatalogEntry;
use crate::records::deployments::Deployment;
use crate::records::drills::Drills;
use crate::records::replica_sets::ReplicaSet;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::timetable::INTERVAL_DEFAULT_S;
use crate::state::State;

/// A deployment of which only the name is known.
pub fn placeholder_deployment(now_ms: i64) -> Option<Deployment> {
    let schedule = schedules::begin(INTERVAL_DEFAULT_S, now_ms).ok()?;
    Some(Deployment {
        uri: redact::for_storage("***"),
        active: false,
        created_ms: now_ms,
        schedule,
        key: None,
        sharding: None,
        balancer: Balancer::default(),
        stored_as: BTreeMap::new(),
        directory: None,
        filter: None,
        drills: Drills::default(),
    })
}

pub(crate) fn import_entry(state: &mut State, piece: &CatalogEntry) -> Answer {
    if let CatalogEntry::Begin {
        recoveries,
        last_epoch,
        last_restore,
    } = piece
    {
        return begin(state, *recoveries, *last_epoch, *last_restore);
    }

    if !state.recovering {
        let message = "no recovery is running: a recovery requires a new cluster";
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    insert(state, piece.clone());
    Ok(Response::Done)
}

/// Adds pieces to a state that describes a store, and is not that of a cluster.
pub fn add_pieces(state: &mut State, pieces: impl IntoIterator<Item = CatalogEntry>) {
    pieces.into_iter().for_each(|piece| insert(state, piece));
}

pub(super) fn insert(state: &mut State, piece: CatalogEntry) {
    match piece {
        CatalogEntry::Deployment { name, deployment } => state.deployments.insert(name, deployment),
        CatalogEntry::ReplicaSet { set, record } if !state.replica_sets.contains_key(&set) => {
            let epoch = next_epoch(state);
            let node = state.nodes.keys().next().copied().unwrap_or_default();
            let record = ReplicaSet { epoch, node, ..record };
            state.replica_sets.insert(set, record);
        }
        // `import_entry` handles `Begin`, and `Directories::arrange` handles `Named`. This replica set was added before.
        CatalogEntry::Begin { .. } | CatalogEntry::ReplicaSet { .. } | CatalogEntry::Named { .. } => {}
        CatalogEntry::Snapshot { set, id, snapshot } => state.snapshots.insert((set, id), snapshot),
        CatalogEntry::Retired { set, incarnation } => _ = state.retired.insert(set, incarnation),
        CatalogEntry::OplogStart { set, incarnation, at } => state.oplog_starts.insert((set, incarnation), at),
        CatalogEntry::OplogGap {
            set,
            incarnation,
            after,
            until,
        } => {
            state
                .oplog_gaps
                .entry((set, incarnation))
                .or_default()
                .insert(after, until);
        }
        CatalogEntry::Hold { name, number, hold } => {
            state.holds.entry(name).or_default().all.insert(number, hold);
        }
        CatalogEntry::Purges { name, patterns } => state.holds.entry(name).or_default().purges = patterns,
        CatalogEntry::Condemned { set, packs } => state.grooms.get_or_default(&set).condemned.extend(packs),
        CatalogEntry::Damage { set, object, damage } => {
            state.integrity.get_or_default(&set).damage.insert(object, damage);
        }
        CatalogEntry::Repair { set, repair } => {
            let repairs = &mut state.integrity.get_or_default(&set).repairs;
            if !repairs.contains(&repair) {
                repairs.push(repair);
            }
        }
        CatalogEntry::Trash { id, entry } => trash::import(state, id, entry),
        CatalogEntry::Deletions {
            delay_s,
            last_id,
            floor,
        } => {
            state.deletions.floor = floor;
            state.deletions.delay_s = delay_s;
            state.deletions.last_id = last_id;
        }
        CatalogEntry::Erasing { directory, remains } => _ = state.deletions.erasing.insert(directory, remains),
        CatalogEntry::RevokedKeys { keys } => {
            for (hash, key) in keys {
                state.revoked_keys.insert(hash, key);
            }
        }
        CatalogEntry::End => state.recovering = false,
    }
}

fn begin(state: &mut State, recoveries: u64, last_epoch: Epoch, last_restore: u64) -> Answer {
    if !(state.deployments.is_empty() && state.replica_sets.is_empty() && state.retired.is_empty()) {
        let message = "this cluster already has backups: recover into a new cluster";
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    state.recovering = true;
    state.recoveries = recoveries;
    state.last_epoch = state.last_epoch.max(last_epoch);
    state.last_restore = state.last_restore.max(last_restore);
    Ok(Response::Done)
}

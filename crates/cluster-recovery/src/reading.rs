//! A control state for reading a store without its cluster. It lives in memory, and the store is not taken over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_cluster::catalog::{CatalogEntry, Directories};
use headwater_cluster::{Control, Settings};
use headwater_host::Host;
use headwater_host::memory::MemoryDisk;
use headwater_model::{Optime, ReplicaSetId};
use headwater_peers::join::FIRST;

use super::begin::{RecoveryError, import_catalog};
use super::plan::RecoveryPlan;
use crate::scan::StoreContents;

/// A store whose oplog is older than this has no cluster at work: even an idle source writes every ten seconds.
const ABANDONED_AFTER_MS: i64 = 300_000;

/// Starts a control state with the pieces of a plan.
pub async fn control_to_read(
    host: &Host,
    found: &StoreContents,
    mut plan: RecoveryPlan,
) -> Result<Control, RecoveryError> {
    prefer_snapshots(&mut plan.pieces, found, host.clock.now_ms());
    let control = Control::start(host, Arc::new(MemoryDisk::new().open()), FIRST, Settings::single(FIRST)).await?;
    import_catalog(&control, "reader", &plan, "").await?;
    Ok(control)
}

/// Leaves out the recovery images that a running cluster replaces within minutes, where a snapshot leads to the same
/// points in time. A reader cannot keep an image from being removed.
fn prefer_snapshots(pieces: &mut [CatalogEntry], found: &StoreContents, now_ms: i64) {
    let mut newest = BTreeMap::<ReplicaSetId, Optime>::new();
    let mut damaged = BTreeSet::new();
    for piece in pieces.iter() {
        match piece {
            CatalogEntry::Snapshot { set, snapshot, .. } => {
                let at = newest.entry(set.clone()).or_insert(Optime::ZERO);
                *at = snapshot.image.as_ref().map_or(*at, |image| image.at.max(*at));
            }
            CatalogEntry::Damage { set, .. } => _ = damaged.insert(set.clone()),
            _ => {}
        }
    }

    let directories = Directories::of(pieces);
    for piece in pieces {
        let CatalogEntry::ReplicaSet { set, record } = piece else {
            continue;
        };
        let contents = found
            .sets
            .get(&set.within(directories.directory(set.deployment())))
            .and_then(|found_set| found_set.incarnations.get(&record.incarnation));
        let Some((start, tip)) = contents.and_then(|contents| contents.oplog) else {
            continue;
        };

        let is_running = now_ms - i64::from(tip.ts.seconds()) * 1000 < ABANDONED_AFTER_MS;
        if is_running && !damaged.contains(set) && newest.get(set).is_some_and(|at| *at >= start) {
            record.recovery_image = None;
        }
    }
}

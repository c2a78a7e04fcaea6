//! The damage that a recovered cluster begins with: what the catalog records, and what a check of the store has found. Pure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::catalog::CatalogEntry;
use headwater_cluster::integrity::{Damage, DamageKind};
use headwater_cluster::{ImageRef, ReplicaSet, Snapshot};
use headwater_model::{ReplicaSetId, SnapshotId};
use headwater_store::layout;
use headwater_store::oplog_store::Walked;

use crate::scan::FoundReplicaSet;

/// The damage of a replica set by the key of its object, for the images and the oplog that are recovered.
pub(super) fn collect(
    set: &ReplicaSetId,
    record: &ReplicaSet,
    snapshots: &BTreeMap<(ReplicaSetId, SnapshotId), Snapshot>,
    found_set: &FoundReplicaSet,
    found_ms: i64,
) -> Vec<(String, Damage)> {
    let damage = |kind, detail: String| Damage {
        kind,
        detail,
        found_ms,
        blocks: 0,
        snapshots: BTreeSet::new(),
        head: false,
        oplog: None,
        ranges: Vec::new(),
        unreadable: BTreeSet::new(),
    };

    let lost = |image: &Option<ImageRef>| {
        let image = image.as_ref()?;
        found_set.incarnations.get(&image.incarnation)?.lost.get(&image.name)
    };
    let own = snapshots.iter().filter(|((of, _), _)| of == set);
    let incomplete_snapshots: BTreeMap<_, _> = own
        .filter_map(|((_, id), snapshot)| Some((id, lost(&snapshot.image)?)))
        .collect();
    let lost_by_head = lost(&record.recovery_image);
    let names = incomplete_snapshots.values().copied().chain(lost_by_head).flatten();
    let names: BTreeSet<String> = names.map(|range| range.namespace.to_string()).collect();

    let mut all = Vec::new();
    if let Some(first) = names.first() {
        let others = match names.len() - 1 {
            0 => String::new(),
            more => format!(" and of {more} more collections"),
        };
        let blocks = Damage {
            snapshots: incomplete_snapshots.into_keys().cloned().collect(),
            head: lost_by_head.is_some(),
            ..damage(
                DamageKind::Blocks,
                format!("some blocks of {first}{others} are in no pack"),
            )
        };
        all.push((layout::packs::unknown(set), blocks));
    }

    for (incarnation, contents) in &found_set.incarnations {
        for walked in &contents.broken {
            if let Walked::Broken {
                key,
                after,
                until,
                detail,
            } = walked
            {
                let oplog = Some((*incarnation, *after, *until));
                all.push((
                    key.clone(),
                    Damage {
                        oplog,
                        ..damage(DamageKind::Oplog, detail.clone())
                    },
                ));
            }
        }
    }
    all
}

/// Whether the catalog has given up all oplog that this damage costs. Such oplog has holes while it is being deleted.
pub(super) fn has_expired(set: &ReplicaSetId, damage: &Damage, catalog: &[CatalogEntry]) -> bool {
    let Some((damaged, _, until)) = damage.oplog else {
        return false;
    };
    catalog.iter().any(|piece| match piece {
        CatalogEntry::OplogStart {
            set: of,
            incarnation,
            at,
        } => of == set && *incarnation == damaged && until <= *at,
        _ => false,
    })
}

/// What a piece says of damage, for users.
pub(super) fn describe(piece: &CatalogEntry) -> Option<String> {
    let CatalogEntry::Damage { object, damage, .. } = piece else {
        return None;
    };

    let snapshots: Vec<&str> = damage.snapshots.iter().map(SnapshotId::as_str).collect();
    let cost = match (damage.oplog, &snapshots[..]) {
        (Some((_, after, until)), _) => format!("; the oplog after {} up to {} is lost", after.ts, until.ts),
        (None, []) => String::new(),
        (None, snapshots) => format!("; these snapshots are incomplete: {}", snapshots.join(", ")),
    };
    Some(format!("{object} is damaged: {}{cost}", damage.detail))
}

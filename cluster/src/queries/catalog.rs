//! The catalog: the part of the control state that a new cluster needs after the loss of every daemon, in pieces.
//!
//! It is kept in the backing store (`crates/store/src/catalog.rs`), so that the store alone suffices. It leaves out nodes,
//! keys, leases, alerts, restores, checks and the audit log, which belong to the lost daemons; the secrets of
//! connection strings; and the owners of replica sets.

use headwater_model::{Epoch, ReplicaSetId, redact};
use serde::{Deserialize, Serialize};

use crate::records::catalog::CatalogEntry;
use crate::records::deployments::Deployment;
use crate::records::grooms::Grooming;
use crate::records::nodes::NodeId;
use crate::records::replica_sets::ReplicaSet;
use crate::state::State;

/// Condemned packs in one piece, which must fit into a command.
const PACKS_PER_PIECE: usize = 100;

/// The part of the control state that a recovery needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The cluster that wrote it.
    pub cluster: String,
    /// How often the store had been recovered before.
    pub recoveries: u64,
    /// The highest epoch ever given.
    pub last_epoch: Epoch,
    /// The highest number ever given to a restore.
    pub last_restore: u64,
    /// Everything but [`CatalogEntry::Begin`] and [`CatalogEntry::End`], in the order in which a recovery can add it.
    pub pieces: Vec<CatalogEntry>,
}

/// How two catalogs differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Nothing that a recovery needs has changed.
    None,
    /// Only recovery images have changed: a recovery finds the newest image by itself.
    RecoveryImages,
    /// More has changed.
    Much,
}

impl Catalog {
    /// The catalog of a state.
    pub fn of(state: &State) -> Catalog {
        let deployments = state
            .deployments
            .iter()
            .map(|(name, deployment)| CatalogEntry::Deployment {
                name: name.clone(),
                deployment: Deployment {
                    uri: redact::for_storage(&deployment.uri),
                    ..deployment.clone()
                },
            });
        let sets = state.replica_sets.iter().map(|(set, record)| CatalogEntry::ReplicaSet {
            set: set.clone(),
            record: ReplicaSet {
                members: Vec::new(),
                epoch: Epoch::default(),
                node: NodeId::default(),
                problem: None,
                ..record.clone()
            },
        });
        let snapshots = state
            .snapshots
            .iter()
            .map(|((set, id), snapshot)| CatalogEntry::Snapshot {
                set: set.clone(),
                id: id.clone(),
                snapshot: snapshot.clone(),
            });
        let retired = state.retired.iter().map(|(set, incarnation)| CatalogEntry::Retired {
            set: set.clone(),
            incarnation: *incarnation,
        });
        let starts = state
            .oplog_starts
            .iter()
            .map(|((set, incarnation), at)| CatalogEntry::OplogStart {
                set: set.clone(),
                incarnation: *incarnation,
                at: *at,
            });
        let gaps = state.oplog_gaps.iter().flat_map(|((set, incarnation), gaps)| {
            gaps.iter().map(|(after, until)| CatalogEntry::OplogGap {
                set: set.clone(),
                incarnation: *incarnation,
                after: *after,
                until: *until,
            })
        });
        let holds = state.holds.iter().flat_map(|(name, holds)| {
            let all = holds.all.iter().map(|(number, hold)| CatalogEntry::Hold {
                name: name.clone(),
                number: *number,
                hold: hold.clone(),
            });
            let purges = Some(&holds.purges).filter(|patterns| !patterns.is_empty());
            all.chain(purges.map(|patterns| CatalogEntry::Purges {
                name: name.clone(),
                patterns: patterns.clone(),
            }))
        });
        let condemned = state.grooms.iter().flat_map(|(set, grooming)| condemned(set, grooming));
        let damage = state.integrity.iter().flat_map(|(set, integrity)| {
            integrity
                .damage
                .iter()
                .map(move |(object, damage)| CatalogEntry::Damage {
                    set: set.clone(),
                    object: object.clone(),
                    damage: damage.clone(),
                })
        });
        let repairs = state.integrity.iter().flat_map(|(set, integrity)| {
            integrity.repairs.iter().map(|repair| CatalogEntry::Repair {
                set: set.clone(),
                repair: repair.clone(),
            })
        });
        Catalog {
            cluster: state.cluster.clone(),
            recoveries: state.recoveries,
            last_epoch: state.last_epoch,
            last_restore: state.last_restore,
            pieces: deployments
                .chain(sets)
                .chain(snapshots)
                .chain(retired)
                .chain(starts)
                .chain(gaps)
                .chain(holds)
                .chain(condemned)
                .chain(damage)
                .chain(repairs)
                .collect(),
        }
    }

    /// How this one differs from an `older` one.
    pub fn since(&self, older: &Catalog) -> Change {
        if (&self.cluster, self.recoveries, &self.pieces) == (&older.cluster, older.recoveries, &older.pieces) {
            return Change::None;
        }
        let same = |(new, old): (&CatalogEntry, &CatalogEntry)| {
            new == old || without_head_image(new).is_some_and(|new| Some(new) == without_head_image(old))
        };
        match self.pieces.len() == older.pieces.len() && self.pieces.iter().zip(&older.pieces).all(same) {
            true => Change::RecoveryImages,
            false => Change::Much,
        }
    }
}

fn condemned<'a>(set: &'a ReplicaSetId, grooming: &'a Grooming) -> impl Iterator<Item = CatalogEntry> + 'a {
    let packs: Vec<String> = grooming.condemned.iter().cloned().collect();
    let chunks: Vec<Vec<String>> = packs.chunks(PACKS_PER_PIECE).map(<[String]>::to_vec).collect();
    chunks.into_iter().map(move |packs| CatalogEntry::Condemned {
        set: set.clone(),
        packs,
    })
}

fn without_head_image(piece: &CatalogEntry) -> Option<(&ReplicaSetId, ReplicaSet)> {
    match piece {
        CatalogEntry::ReplicaSet { set, record } => {
            let record = ReplicaSet {
                recovery_image: None,
                ..record.clone()
            };
            Some((set, record))
        }
        _ => None,
    }
}

//! The catalog: the part of the control state that a new cluster needs after the loss of every daemon, in pieces.
//!
//! It is kept in the backing store (`crates/store/src/catalog.rs`), so that the store alone suffices. It leaves out nodes,
//! valid keys, leases, alerts, restores, checks and the audit log, which belong to the lost daemons; the secrets of
//! connection strings; and the owners of replica sets.
//!
//! A *piece* is one [`CatalogEntry`], small enough for one command. An *entry* is a [`TrashEntry`] here, and its *item* is what
//! was deleted. [`Catalog::of`] cuts a state into pieces, and [`Directories::arrange`] prepares them for a new cluster.
//!
//! A catalog names each deployment by its directory, as the objects of the store do: several deployments in the trash may have
//! had one name. So the field `name` of a deployment's pieces holds its directory, and both have the type [`DeploymentName`].
//! If the two differ, a [`CatalogEntry::Named`] piece gives the name that users know.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Epoch, ReplicaSetId, redact};
use serde::{Deserialize, Serialize};

use crate::records::catalog::CatalogEntry;
use crate::records::grooms::Grooming;
use crate::records::nodes::NodeId;
use crate::records::replica_sets::ReplicaSet;
use crate::records::trash::{Deletions, Item, TrashEntry};
use crate::state::State;

/// Condemned packs in one piece, which must fit into a command.
const PACKS_PER_PIECE: usize = 100;
/// The same for revoked keys.
const KEYS_PER_PIECE: usize = 100;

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
    /// Everything but [`CatalogEntry::Begin`] and [`CatalogEntry::End`]; see [`Directories::arrange`].
    pub pieces: Vec<CatalogEntry>,
}

/// How two catalogs differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Nothing that a recovery needs has changed.
    None,
    /// Only recovery images have changed: a recovery finds the newest image by itself.
    RecoveryImages,
    /// Something else has changed, which a recovery learns only from a new catalog.
    Much,
}

impl Catalog {
    /// The catalog of a state.
    pub fn of(state: &State) -> Catalog {
        let mut pieces: Vec<_> = live_pieces(state)
            .map(|piece| rename_to_directory(state, piece))
            .collect();
        pieces.extend(state.deployments.iter().filter_map(|(name, deployment)| {
            Some(CatalogEntry::Named {
                directory: deployment.directory.clone()?,
                name: name.clone(),
            })
        }));
        pieces.extend(trash_pieces(state));
        pieces.extend(revoked_key_pieces(state));

        for piece in &mut pieces {
            if let CatalogEntry::Deployment { deployment, .. } = piece {
                deployment.uri = redact::for_storage(&deployment.uri);
            }
        }

        Catalog {
            cluster: state.cluster.clone(),
            recoveries: state.recoveries,
            last_epoch: state.last_epoch,
            last_restore: state.last_restore,
            pieces,
        }
    }

    /// How this one differs from an `older` one. A change of `last_epoch` or `last_restore` alone does not count.
    pub fn since(&self, older: &Catalog) -> Change {
        if (&self.cluster, self.recoveries, &self.pieces) == (&older.cluster, older.recoveries, &older.pieces) {
            return Change::None;
        }

        let same_but_for_image = |(new, old): (&CatalogEntry, &CatalogEntry)| {
            new == old || without_recovery_image(new).is_some_and(|new| Some(new) == without_recovery_image(old))
        };
        if self.pieces.len() == older.pieces.len() && self.pieces.iter().zip(&older.pieces).all(same_but_for_image) {
            Change::RecoveryImages
        } else {
            Change::Much
        }
    }
}

/// The pieces of the deployments that are not in the trash, by their names and with their secrets.
fn live_pieces(state: &State) -> impl Iterator<Item = CatalogEntry> {
    let deployments = state
        .deployments
        .iter()
        .map(|(name, deployment)| CatalogEntry::Deployment {
            name: name.clone(),
            deployment: deployment.clone(),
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

    deployments
        .chain(sets)
        .chain(snapshots)
        .chain(retired)
        .chain(oplog_pieces(state))
        .chain(hold_pieces(state))
        .chain(upkeep_pieces(state))
}

/// The pieces that say which oplog has expired.
fn oplog_pieces(state: &State) -> impl Iterator<Item = CatalogEntry> {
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
    starts.chain(gaps)
}

/// The holds of each deployment, and the patterns of its purges.
fn hold_pieces(state: &State) -> impl Iterator<Item = CatalogEntry> {
    state.holds.iter().flat_map(|(name, holds)| {
        let all = holds.all.iter().map(|(number, hold)| CatalogEntry::Hold {
            name: name.clone(),
            number: *number,
            hold: hold.clone(),
        });
        let purges = if holds.purges.is_empty() {
            None
        } else {
            Some(CatalogEntry::Purges {
                name: name.clone(),
                patterns: holds.purges.clone(),
            })
        };
        all.chain(purges)
    })
}

/// What grooms and checks have recorded: condemned packs, damage and repairs.
fn upkeep_pieces(state: &State) -> impl Iterator<Item = CatalogEntry> {
    let condemned = state
        .grooms
        .iter()
        .flat_map(|(set, grooming)| condemned_pieces(set, grooming));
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

    condemned.chain(damage).chain(repairs)
}

/// The same piece, with the directory of its deployment in place of the name.
fn rename_to_directory(state: &State, piece: CatalogEntry) -> CatalogEntry {
    match piece
        .deployment()
        .and_then(|name| state.deployments.get(name)?.directory.as_ref())
    {
        Some(directory) => piece.renamed(directory),
        None => piece,
    }
}

/// The pieces that the trash keeps when a deployment is removed. Snapshots that were only requested are left out.
pub fn pieces_of(state: &State, name: &DeploymentName) -> Vec<CatalogEntry> {
    let own = live_pieces(state).filter(|piece| match piece {
        CatalogEntry::Retired { .. } => false,
        CatalogEntry::Snapshot { snapshot, .. } if snapshot.image.is_none() => false,
        _ => piece.deployment() == Some(name),
    });
    own.map(|piece| rename_to_directory(state, piece)).collect()
}

/// The pieces of the trash. Each has its full delay, not the time left, so that the catalog does not change as time passes.
fn trash_pieces(state: &State) -> Vec<CatalogEntry> {
    let mut pieces = Vec::new();
    for (id, entry) in &state.trash {
        // A whole entry may not fit into a command. So a removed deployment becomes its own pieces and an empty entry, and a
        // deleted snapshot becomes one entry for each member.
        pieces.extend_from_slice(entry.item.pieces());
        let items = match &entry.item {
            Item::Deployment(_) => vec![Item::Deployment(Vec::new())],
            Item::Snapshot { id, members } => {
                let item_of_member = |member| Item::Snapshot {
                    id: id.clone(),
                    members: [member].into(),
                };
                members.clone().into_iter().map(item_of_member).collect()
            }
            item => vec![item.clone()],
        };

        pieces.extend(items.into_iter().map(|item| CatalogEntry::Trash {
            id: *id,
            entry: TrashEntry {
                directory: entry.directory.clone(),
                name: entry.name.clone(),
                by: entry.by.clone(),
                delay_ms: entry.delay_ms,
                left_ms: entry.delay_ms,
                item,
            },
        }));
    }

    let Deletions {
        delay_s,
        last_id,
        erasing,
        floor,
        ..
    } = state.deletions.clone();
    if delay_s.is_some() || last_id > 0 || !floor.is_empty() {
        pieces.push(CatalogEntry::Deletions {
            delay_s,
            last_id,
            floor,
        });
    }
    for (directory, remains) in erasing {
        pieces.push(CatalogEntry::Erasing { directory, remains });
    }
    pieces
}

fn revoked_key_pieces(state: &State) -> Vec<CatalogEntry> {
    let all = Vec::from_iter(state.revoked_keys.iter().map(|(hash, key)| (hash.clone(), key.clone())));
    all.chunks(KEYS_PER_PIECE)
        .map(|keys| CatalogEntry::RevokedKeys {
            keys: keys.iter().cloned().collect(),
        })
        .collect()
}

/// The names by which users know the directories of a catalog.
#[derive(Clone, Debug, Default)]
pub struct Directories {
    /// The name of each deployment whose directory has another name, by directory.
    names: BTreeMap<DeploymentName, DeploymentName>,
    /// The id of the entry and the name of each deployment in the trash, by directory.
    trashed: BTreeMap<DeploymentName, (u64, DeploymentName)>,
}

impl Directories {
    /// Reads them from pieces.
    pub fn of(pieces: &[CatalogEntry]) -> Directories {
        let mut directories = Directories::default();
        for piece in pieces {
            match piece {
                CatalogEntry::Named { directory, name } => {
                    _ = directories.names.insert(directory.clone(), name.clone())
                }
                CatalogEntry::Trash { id, entry } if matches!(entry.item, Item::Deployment(_)) => {
                    directories
                        .trashed
                        .insert(entry.directory.clone(), (*id, entry.name.clone()));
                }
                _ => {}
            }
        }

        // Two deployments must not get one name, or they would be merged. That could happen if a leader lacks the master key of
        // a removed deployment `shop`: it keeps that old part of the catalog, which does not show the removal. A new `shop` in
        // another directory then loses its name, and goes by its directory.
        for piece in pieces {
            let CatalogEntry::Deployment { name: directory, .. } = piece else {
                continue;
            };
            let goes_by_directory =
                !directories.trashed.contains_key(directory) && !directories.names.contains_key(directory);
            if goes_by_directory {
                directories.names.retain(|_, name| name != directory);
            }
        }
        directories
    }

    /// The name of the deployment in a directory.
    pub fn name<'a>(&'a self, directory: &'a DeploymentName) -> &'a DeploymentName {
        let trashed = self.trashed.get(directory).map(|(_, name)| name);
        trashed.or(self.names.get(directory)).unwrap_or(directory)
    }

    /// The directory of the deployment that has this name now.
    pub fn directory<'a>(&'a self, name: &'a DeploymentName) -> &'a DeploymentName {
        self.names
            .iter()
            .find(|(_, known)| *known == name)
            .map_or(name, |(directory, _)| directory)
    }

    /// The id under which the trash has the deployment of a directory.
    pub fn in_trash(&self, directory: &DeploymentName) -> Option<u64> {
        self.trashed.get(directory).map(|(id, _)| *id)
    }

    /// Turns the pieces of a catalog into those that a new cluster takes. The deployments of the trash come first, then the
    /// `Trash` entries that move them into the trash. That frees their names for the others.
    pub fn arrange(&self, pieces: impl IntoIterator<Item = CatalogEntry>) -> Vec<CatalogEntry> {
        let mut trashed = Vec::new();
        let mut entries = Vec::new();
        let mut others = Vec::new();

        for piece in pieces {
            match (&piece, piece.deployment().cloned()) {
                (CatalogEntry::Trash { .. }, _) => entries.push(piece),
                (_, Some(directory)) if self.trashed.contains_key(&directory) => trashed.push(piece),
                (_, Some(directory)) => others.push(piece.renamed(self.name(&directory))),
                (_, None) => others.push(piece),
            }
        }
        trashed.into_iter().chain(entries).chain(others).collect()
    }
}

fn condemned_pieces<'a>(set: &'a ReplicaSetId, grooming: &'a Grooming) -> impl Iterator<Item = CatalogEntry> + 'a {
    let packs: Vec<String> = grooming.condemned.iter().cloned().collect();
    let chunks: Vec<Vec<String>> = packs.chunks(PACKS_PER_PIECE).map(<[String]>::to_vec).collect();
    chunks.into_iter().map(move |packs| CatalogEntry::Condemned {
        set: set.clone(),
        packs,
    })
}

/// The piece of a replica set, with its recovery image cleared; `None` for any other piece.
fn without_recovery_image(piece: &CatalogEntry) -> Option<(&ReplicaSetId, ReplicaSet)> {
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

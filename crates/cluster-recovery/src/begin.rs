//! Carries out a recovery plan: begins a cluster of one node on an empty disk, and takes over the store.
//!
//! Order: control state, claim, fences, catalog. Before the claim the store is unchanged, and the disk can be thrown
//! away. After the claim the lost cluster cannot start again. After the fences, processes of it that still run cannot
//! write. If the recovery is interrupted anywhere, it is repeated on another empty disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_cluster::catalog::{Catalog, CatalogEntry};
use headwater_cluster::{Command, Control, ControlError, Identity, IdentityError, Level, Settings};
use headwater_daemon_context::encryption::Location;
use headwater_daemon_context::needs::needs;
use headwater_daemon_context::submit::submit;
use headwater_host::{Host, Kv};
use headwater_peers::join::FIRST;
use headwater_store::catalog::{self, CatalogName};
use headwater_store::fence::Fence;
use headwater_store::layout::prefix;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::sealed::Keyring;
use headwater_store::{ownership, release};

use super::plan::RecoveryPlan;
use crate::catalog::format::StoredCatalog;

/// The cluster that was begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredCluster {
    /// The id of the new cluster.
    pub cluster: String,
}

/// Why a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The disk belongs to a node already.
    #[error("cannot recover into this directory: it already contains node data. Use an empty directory")]
    Taken,
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] IdentityError),
    /// Raft failed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The backing store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The control state rejected a part of the catalog.
    #[error("cannot import {piece} from the recovery catalog: {why}")]
    Refused {
        /// The deployment, replica set or snapshot.
        piece: String,
        /// The reason.
        why: String,
    },
}

/// Carries out a plan. `separate_stores` are the stores besides the blockstore. `address` is where other nodes will reach this
/// one; its daemon corrects it at its start.
pub async fn begin(
    host: &Host,
    kv: &Arc<dyn Kv>,
    objects: &Arc<dyn Objects>,
    separate_stores: &[Arc<dyn Objects>],
    keyring: &Keyring,
    plan: &RecoveryPlan,
    address: &str,
) -> Result<RecoveredCluster, RecoveryError> {
    if Identity::load(kv)?.is_some_and(|identity| identity.node.is_some()) {
        return Err(RecoveryError::Taken);
    }

    let identity = Identity {
        cluster: format!("{:016x}", host.entropy.number()),
        node: Some(FIRST),
        token: host.entropy.number().max(1),
        founder: true,
    };
    identity.save(kv).await?;

    let settings = Settings {
        voters: BTreeMap::from([(FIRST, address.to_owned())]),
        ..Settings::single(FIRST)
    };
    let control = Control::start(host, kv.clone(), FIRST, settings).await?;
    let imported = import_catalog(&control, &identity.cluster, plan, address).await;
    let outcome = match imported {
        Ok(()) => take_over_store(host, &control, objects, separate_stores, keyring, &identity.cluster).await,
        Err(error) => Err(error),
    };
    control.shutdown().await;
    outcome?;

    identity.record_stores(kv).await?;
    Ok(RecoveredCluster {
        cluster: identity.cluster,
    })
}

pub(super) async fn import_catalog(
    control: &Control,
    cluster: &str,
    plan: &RecoveryPlan,
    address: &str,
) -> Result<(), RecoveryError> {
    let begin = Command::BeginCluster {
        cluster: cluster.to_owned(),
        nodes: BTreeMap::from([(FIRST, address.to_owned())]),
    };
    let rejected = |piece: &str, why: String| RecoveryError::Refused {
        piece: piece.to_owned(),
        why,
    };

    // The only node runs this program. At the level of 0.1.0, holds and other newer parts would be rejected.
    let raise = Command::RaiseLevel {
        level: Level::OWN,
        nodes: BTreeSet::from([FIRST]),
    };
    for command in [begin, raise] {
        submit(control, command)
            .await
            .map_err(|error| rejected("the cluster", error.message))?;
    }

    for piece in &plan.pieces {
        let command = Command::Recover {
            piece: Box::new(piece.clone()),
        };
        submit(control, command)
            .await
            .map_err(|error| rejected(&name(piece), error.message))?;
    }
    Ok(())
}

fn name(piece: &CatalogEntry) -> String {
    match piece {
        CatalogEntry::Begin { .. } | CatalogEntry::End => "the recovery itself".to_owned(),
        CatalogEntry::Deployment { name, .. } | CatalogEntry::Named { name, .. } => name.to_string(),
        CatalogEntry::Trash { id, .. } => format!("entry {id} of the trash"),
        CatalogEntry::Deletions { .. } | CatalogEntry::Erasing { .. } => "the trash".to_owned(),
        CatalogEntry::RevokedKeys { .. } => "the revoked API keys".to_owned(),
        CatalogEntry::Hold { name, number, .. } => format!("hold {number} of {name}"),
        CatalogEntry::Purges { name, .. } => format!("the purges of {name}"),
        CatalogEntry::ReplicaSet { set, .. } | CatalogEntry::Retired { set, .. } => set.to_string(),
        CatalogEntry::Snapshot { set, id, .. } => format!("snapshot {id} of {set}"),
        CatalogEntry::OplogStart { set, .. } | CatalogEntry::OplogGap { set, .. } => format!("the oplog of {set}"),
        CatalogEntry::Condemned { set, .. } => format!("the packs of {set}"),
        CatalogEntry::Repair { set, .. } => format!("a repair of {set}"),
        CatalogEntry::Damage { object, .. } => format!("the damage of {object}"),
    }
}

async fn take_over_store(
    host: &Host,
    control: &Control,
    objects: &Arc<dyn Objects>,
    separate_stores: &[Arc<dyn Objects>],
    keyring: &Keyring,
    cluster: &str,
) -> Result<(), RecoveryError> {
    let index = control.figures().applied;
    let state = control.state();
    let sealed = StoredCatalog::seal(&Catalog::of(&state), keyring, host.entropy.as_ref()).await?;

    ownership::take_over(objects.as_ref(), cluster).await?;
    for other in separate_stores {
        ownership::take_over(other.as_ref(), cluster).await?;
    }

    // No leader announces the level, since the cluster begins with it.
    release::announce(objects.as_ref(), &needs(state.level)).await?;
    for (set, record) in &state.replica_sets {
        Fence::claim(objects.clone(), &prefix(&Location::of(&state, set)?.id), record.epoch).await?;
    }

    let name = CatalogName {
        recoveries: state.recoveries,
        index,
    };
    catalog::write(objects.as_ref(), name, &sealed).await?;
    Ok(())
}

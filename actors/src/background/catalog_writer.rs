//! Keeps the catalog in the store up to date (`crates/store/src/catalog.rs`), so that a cluster can be recovered from the
//! store alone; and checks which cluster owns the store.
//!
//! The leader writes a catalog within about a second if anything changed that a recovery needs, and within half a
//! minute if only recovery images changed. Every node checks the claim of the store. If the store was recovered for
//! another cluster, this cluster is over, and its daemons end. If the claim is gone, it is written again, provided that
//! the catalogs prove that the store belongs to this cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_cluster::State;
use headwater_cluster::catalog::{Catalog, CatalogEntry, Change};
use headwater_cluster::integrity::CheckKind;
use headwater_host::ExitReason;
use headwater_model::DeploymentName;
use headwater_store::catalog::{self, CatalogName};
use headwater_store::objects::{Objects, Put, StoreError};
use headwater_store::ownership::{self, ClusterTraces};
use tokio::time::Instant;

use super::catalog_format::{Part, StoredCatalog, parted};
use crate::base::context::NodeContext;
use crate::base::encryption;
use crate::base::submit::ask_check;
use crate::node::Node;

/// How often the state is checked. Changes within this time go into one catalog.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long recovery images may be newer than the catalog: a recovery finds the newest image by itself.
const RECOVERY_IMAGES_WAIT: Duration = Duration::from_secs(30);
/// How often the claim of the store is checked.
const CLAIM_EVERY: Duration = Duration::from_secs(5);

/// Starts the tasks. They end when the node is dropped.
pub(crate) fn spawn(node: &Arc<Node>) {
    let host = node.ctx.host.clone();
    drop(host.spawn(keep(Arc::downgrade(node))));
    drop(host.spawn(watch(Arc::downgrade(node))));
}

async fn keep(node: Weak<Node>) {
    let mut keeper = CatalogWriter::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        match node.ctx.control.is_leader() {
            true => keeper.round(&node).await,
            false => keeper = CatalogWriter::default(),
        }
    }
}

/// What this node wrote last, while it is the leader.
#[derive(Default)]
struct CatalogWriter {
    seen: Option<Arc<State>>,
    written: Option<(Catalog, Instant)>,
    sealed: BTreeMap<DeploymentName, (Vec<CatalogEntry>, Part)>,
}

impl CatalogWriter {
    async fn round(&mut self, node: &Node) {
        // The index is read first, so that the state is at least as new.
        let index = node.ctx.control.figures().applied;
        let state = node.ctx.control.state();
        if state.cluster.is_empty()
            || state.recovering
            || self.seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &state))
        {
            return;
        }
        let now = Catalog::of(&state);
        let due = match &self.written {
            None => true,
            Some((written, when)) => match now.since(written) {
                Change::None => {
                    self.seen = Some(state);
                    return;
                }
                Change::RecoveryImages => when.elapsed() >= RECOVERY_IMAGES_WAIT,
                Change::Much => true,
            },
        };
        if !due {
            return;
        }
        let written = match self.sealed_catalog(&node.ctx, &now).await {
            Ok(sealed) => write(node.ctx.objects.as_ref(), index, &sealed).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(true) => {
                tracing::debug!(index, pieces = now.pieces.len(), "the catalog is written");
                self.written = Some((now, Instant::now()));
                self.seen = Some(state);
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "the catalog in the store cannot be written; trying again"),
        }
    }

    /// The catalog with the parts of encrypted deployments sealed. If this node lacks a master key, the part that was
    /// written last is used again.
    async fn sealed_catalog(&mut self, ctx: &NodeContext, now: &Catalog) -> Result<StoredCatalog, StoreError> {
        let (plain, encrypted) = parted(now);
        self.sealed.retain(|name, _| encrypted.contains_key(name));
        let mut sealed = BTreeMap::new();
        for (name, (wrapped, pieces)) in encrypted {
            let known = self.sealed.get(&name);
            let same = known.filter(|(of, part)| *of == pieces && part.key == wrapped);
            let part = match same {
                Some((_, part)) => Some(part.clone()),
                None => match encryption::open(ctx, &name, &wrapped).await {
                    Ok(key) => {
                        let part = Part::seal(&name, &wrapped, &key, ctx.host.entropy.as_ref(), &pieces)?;
                        self.sealed.insert(name.clone(), (pieces, part.clone()));
                        Some(part)
                    }
                    Err(error) => {
                        tracing::warn!(deployment = %name, %error, "the catalog keeps its previous entry for a deployment");
                        match known {
                            Some((_, part)) => Some(part.clone()),
                            None => newest_part(ctx, &name).await?,
                        }
                    }
                },
            };
            sealed.extend(part.map(|part| (name, part)));
        }
        Ok(StoredCatalog { plain, sealed })
    }
}

/// The part of an encrypted deployment in the newest catalog of the store.
async fn newest_part(ctx: &NodeContext, name: &DeploymentName) -> Result<Option<Part>, StoreError> {
    let objects = ctx.objects.as_ref();
    for catalog in catalog::list(objects).await? {
        match catalog::read::<StoredCatalog>(objects, catalog).await {
            Ok(mut there) => return Ok(there.sealed.remove(name)),
            Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Writes a catalog; returns whether the store now has these contents.
async fn write(objects: &dyn Objects, index: u64, now: &StoredCatalog) -> Result<bool, StoreError> {
    let own = &now.plain.cluster;
    // After a recovery the store belongs to another cluster, and this one must not write to it any more. A missing claim is
    // left to `watch`, which also verifies what else is missing.
    if ownership::owner(objects).await?.as_ref() != Some(own) {
        return Ok(false);
    }
    let name = CatalogName {
        recoveries: now.plain.recoveries,
        index,
    };
    match catalog::write(objects, name, now).await? {
        Put::Created => Ok(true),
        // Written by a former leader, or by this one without getting the answer. It may have more than this node knows yet.
        Put::Exists => match catalog::read::<StoredCatalog>(objects, name).await {
            Ok(there) => Ok(now.plain.since(&there.plain) == Change::None && now.sealed == there.sealed),
            Err(StoreError::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        },
    }
}

async fn watch(node: Weak<Node>) {
    loop {
        tokio::time::sleep(CLAIM_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        let own = node.ctx.control.state().cluster.clone();
        match ownership::owner(node.ctx.objects.as_ref()).await {
            Ok(Some(owner)) if !own.is_empty() && owner != own => {
                let text = match ownership::cluster_of(&owner) == own {
                    true => format!(
                        "the store is no longer in use: cluster {owner}. Start this daemon with the other store"
                    ),
                    false => format!(
                        "the store was recovered for another cluster, {owner}: cluster {own} has ended, and this daemon stops"
                    ),
                };
                node.ctx.host.exit.exit(ExitReason::Fenced(text));
            }
            Ok(Some(_)) => *node.store_emptied.lock() = None,
            Ok(None) if !own.is_empty() => match ownership::reclaim(node.ctx.objects.as_ref(), &own).await {
                Ok(ClusterTraces::Of(owner)) if owner == own => {
                    *node.store_emptied.lock() = None;
                    verify_structures(&node.ctx).await;
                }
                Ok(_) if node.store_emptied.lock().is_none() => {
                    tracing::error!(
                        "the store no longer records that it belongs to this cluster: check that it is mounted, and that no \
                         other program deletes objects there. A daemon that is started now refuses it"
                    );
                    *node.store_emptied.lock() = Some(Instant::now());
                }
                _ => {}
            },
            // A store that does not answer proves nothing, so the daemon goes on.
            _ => {}
        }
    }
}

/// Whatever has deleted the claim, which is the oldest object, may have deleted the oldest packs too.
async fn verify_structures(ctx: &NodeContext) {
    for (set, _) in ctx.control.state().replica_sets.iter() {
        if let Err(fault) = ask_check(ctx, set, CheckKind::Structure, ctx.host.clock.now_ms()).await {
            tracing::warn!(%set, ?fault, "the structure is not verified; run `headwater verify data`");
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_store::backend::memory::MemoryObjects;

    use super::*;

    fn of_cluster(cluster: &str) -> StoredCatalog {
        StoredCatalog {
            plain: Catalog {
                cluster: cluster.to_owned(),
                ..Catalog::default()
            },
            sealed: BTreeMap::new(),
        }
    }

    #[tokio::test]
    async fn no_catalog_is_written_without_the_claim() {
        let (objects, own) = (MemoryObjects::default(), of_cluster("a"));
        ownership::write_owner(&objects, "a").await.unwrap();
        assert!(write(&objects, 1, &own).await.unwrap());
        objects.delete(ownership::KEY).await.unwrap();
        assert!(!write(&objects, 2, &own).await.unwrap());
        let owner = ownership::owner(&objects).await.unwrap();
        assert_eq!(owner, None, "`watch` would not notice that something deletes objects");
        let unmounted = MemoryObjects::default();
        assert!(!write(&unmounted, 3, &own).await.unwrap());
        assert!(unmounted.contents().is_empty(), "it would prove that the place is ours");
    }
}

//! Keeps the catalog in the store up to date (`crates/store/src/catalog.rs`), so that a cluster can be recovered from the
//! store alone.
//!
//! A catalog is due at the next check if anything changed that a recovery needs, and within half a minute if only
//! recovery images changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::State;
use headwater_cluster::catalog::{Catalog, CatalogEntry, Change};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption;
use headwater_daemon_context::history::first_store::FirstStoreHistory;
use headwater_daemon_context::history::is_disputed;
use headwater_model::{DeploymentName, WrappedKey};
use headwater_store::catalog::{self, CatalogName};
use headwater_store::objects::{Objects, Put, StoreError};
use headwater_store::ownership;
use tokio::time::Instant;

use super::format::{Part, StoredCatalog, split_by_encryption};

/// How long recovery images may be newer than the catalog: a recovery finds the newest image by itself.
const RECOVERY_IMAGES_WAIT: Duration = Duration::from_secs(30);

/// What this node wrote last, while it is the leader.
#[derive(Default)]
pub struct WrittenCatalog {
    history: FirstStoreHistory,
    /// The last state that needs no further catalog.
    seen: Option<Arc<State>>,
    /// The last catalog that was written, and when.
    written: Option<(Catalog, Instant)>,
    /// The sealed part of each encrypted deployment, with the pieces in it.
    sealed: BTreeMap<DeploymentName, (Vec<CatalogEntry>, Part)>,
}

impl WrittenCatalog {
    /// Writes a marker and a catalog, as far as they are due.
    pub async fn update(&mut self, ctx: &NodeContext) -> Result<(), StoreError> {
        // The index is read first, so that the state is at least as new.
        let index = ctx.control.figures().applied;
        let state = ctx.control.state();
        if state.cluster.is_empty() || state.recovering {
            return Ok(());
        }
        if is_disputed(&state) {
            // The store may lack the last catalog.
            self.written = None;
            self.seen = None;
            let precedes_catalog = false;
            return self.history.tend(ctx, precedes_catalog).await.map(drop);
        }

        let due = self.due(&state);
        let may_write = self.history.tend(ctx, due.is_some()).await?;
        let Some(current) = due else { return Ok(()) };
        if !may_write {
            return Ok(());
        }

        let sealed = self.sealed_catalog(ctx, &current).await?;
        if write(ctx.objects.as_ref(), index, &sealed).await? {
            tracing::debug!(index, pieces = current.pieces.len(), "the catalog is written");
            self.written = Some((current, Instant::now()));
            self.seen = Some(state);
        }
        Ok(())
    }

    /// The catalog of a state, if it is due.
    fn due(&mut self, state: &Arc<State>) -> Option<Catalog> {
        if self.seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, state)) {
            return None;
        }

        let current = Catalog::of(state);
        let Some((written, when)) = &self.written else {
            return Some(current);
        };
        match current.since(written) {
            Change::None => {
                self.seen = Some(state.clone());
                None
            }
            Change::RecoveryImages => (when.elapsed() >= RECOVERY_IMAGES_WAIT).then_some(current),
            Change::Much => Some(current),
        }
    }

    /// The catalog with the parts of encrypted deployments sealed. If this node lacks a master key, the part that was
    /// written last is used again.
    async fn sealed_catalog(&mut self, ctx: &NodeContext, current: &Catalog) -> Result<StoredCatalog, StoreError> {
        let (plain, encrypted) = split_by_encryption(current);
        self.sealed.retain(|name, _| encrypted.contains_key(name));

        let mut sealed = BTreeMap::new();
        for (name, (wrapped, pieces)) in encrypted {
            if let Some(part) = self.seal_part(ctx, &name, &wrapped, pieces).await? {
                sealed.insert(name, part);
            }
        }
        Ok(StoredCatalog { plain, sealed })
    }

    /// Seals the pieces of one deployment, unless they are unchanged. `None` if there is neither a master key nor an earlier
    /// part.
    async fn seal_part(
        &mut self,
        ctx: &NodeContext,
        name: &DeploymentName,
        wrapped: &WrappedKey,
        pieces: Vec<CatalogEntry>,
    ) -> Result<Option<Part>, StoreError> {
        if let Some((sealed_pieces, part)) = self.sealed.get(name)
            && *sealed_pieces == pieces
            && part.key == *wrapped
        {
            return Ok(Some(part.clone()));
        }

        match encryption::open(ctx, name, wrapped).await {
            Ok(key) => {
                let part = Part::seal(name, wrapped, &key, ctx.host.entropy.as_ref(), &pieces)?;
                self.sealed.insert(name.clone(), (pieces, part.clone()));
                Ok(Some(part))
            }
            Err(error) => {
                tracing::warn!(deployment = %name, %error, "the catalog keeps its previous entry for a deployment");
                match self.sealed.get(name) {
                    Some((_, part)) => Ok(Some(part.clone())),
                    None => newest_part(ctx, name).await,
                }
            }
        }
    }
}

/// The part of an encrypted deployment in the newest catalog of the store.
async fn newest_part(ctx: &NodeContext, name: &DeploymentName) -> Result<Option<Part>, StoreError> {
    let objects = ctx.objects.as_ref();
    for catalog in catalog::list(objects).await? {
        match catalog::read::<StoredCatalog>(objects, catalog).await {
            Ok(mut existing) => return Ok(existing.sealed.remove(name)),
            Err(StoreError::Damaged { .. } | StoreError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Writes a catalog; returns whether the store now has these contents.
async fn write(objects: &dyn Objects, index: u64, stored: &StoredCatalog) -> Result<bool, StoreError> {
    let own = &stored.plain.cluster;
    // After a recovery the store belongs to another cluster, and this one must not write to it any more. A missing claim is
    // left to the store guard, which also verifies what else is missing.
    if ownership::owner(objects).await?.as_ref() != Some(own) {
        return Ok(false);
    }

    let name = CatalogName {
        recoveries: stored.plain.recoveries,
        index,
    };
    match catalog::write(objects, name, stored).await? {
        Put::Created => Ok(true),
        // Written by a former leader, or by this one without getting the answer. It may have more than this node knows yet.
        Put::Exists => match catalog::read::<StoredCatalog>(objects, name).await {
            Ok(existing) => Ok(stored.plain.since(&existing.plain) == Change::None && stored.sealed == existing.sealed),
            Err(StoreError::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        },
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
        objects.delete(headwater_store::layout::CLAIM).await.unwrap();
        assert!(!write(&objects, 2, &own).await.unwrap());
        let owner = ownership::owner(&objects).await.unwrap();
        assert_eq!(
            owner, None,
            "the store guard would not notice that something deletes objects"
        );
        let unmounted = MemoryObjects::default();
        assert!(!write(&unmounted, 3, &own).await.unwrap());
        assert!(unmounted.contents().is_empty(), "it would prove that the place is ours");
    }
}

//! The catalog of a copy.
//!
//! A new leader raises the fence, and then reads the catalog. Each writer checks the fence after it has written a catalog,
//! and deletes only what that catalog has given up. So a successor knows of every deletion, however late it takes effect.
//!
//! Each encrypted deployment has its own *part* of the catalog, which is *sealed* with its data key. `claim.rs` explains claim,
//! fence and marker.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_cluster::Level;
use headwater_cluster::catalog::{Catalog, Change};
use headwater_cluster_recovery::catalog::format::{Part, StoredCatalog};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption;
use headwater_daemon_context::history::Finding;
use headwater_daemon_context::history::marking::Marking;
use headwater_daemon_context::needs::needs;
use headwater_model::{DeploymentName, Epoch, Feature, WrappedKey};
use headwater_store::catalog::{self, CatalogName};
use headwater_store::fence::Fence;
use headwater_store::layout;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::{ownership, release};

use super::claim::dispute;
use super::contents::Contents;

/// A copy that this leader writes.
pub struct CopyCatalog {
    pub objects: Arc<dyn Objects>,
    /// What the next catalog says.
    pub contents: Contents,
    /// The parts that are not decrypted yet. They pass into the next catalog as they are.
    sealed: BTreeMap<DeploymentName, Part>,
    fence: Arc<Fence>,
    marking: Marking,
    /// The count of recoveries in the name of the newest catalog. A trial recovery from this copy may have raised it, and the
    /// names of later catalogs must sort after that one.
    recoveries: u64,
    /// How many catalogs this writer has tried to write. With its epoch, that numbers them.
    attempts: u32,
    /// The newest catalog, if this leader knows which that is.
    written: Option<Catalog>,
}

/// An error after which the copy must be claimed again.
pub(super) fn claim_error(reason: &str) -> StoreError {
    StoreError::refused(layout::CLAIM, reason)
}

/// Ignores that a marker did not fit: the store may still have room for the catalog that gives up old backups.
pub(super) fn unless_full(marked: Result<(), StoreError>) -> Result<(), StoreError> {
    match marked {
        Err(StoreError::Full(_)) => Ok(()),
        marked => marked,
    }
}

/// The newest catalog that is whole.
pub(super) async fn newest(objects: &dyn Objects) -> Result<Option<StoredCatalog>, StoreError> {
    for name in catalog::list(objects).await? {
        match catalog::read(objects, name).await {
            Err(error @ StoreError::Damaged { .. }) => {
                tracing::warn!(%error, "a copy continues from an earlier catalog")
            }
            read => return read.map(Some),
        }
    }
    Ok(None)
}

impl CopyCatalog {
    /// Fences the former writers of a copy that is claimed, and reads its catalog.
    pub async fn open(
        objects: Arc<dyn Objects>,
        marking: Marking,
        epoch: Epoch,
        level: Level,
    ) -> Result<CopyCatalog, StoreError> {
        let fence = Fence::claim(objects.clone(), "", epoch).await?;
        release::announce(objects.as_ref(), &needs(level)).await?;

        let (plain, sealed) = newest(objects.as_ref())
            .await?
            .map(|stored| (stored.plain, stored.sealed))
            .unwrap_or_default();
        let names = catalog::list(objects.as_ref()).await?;

        let mut contents = Contents::default();
        contents.add(plain.pieces);
        Ok(CopyCatalog {
            objects,
            contents,
            sealed,
            fence,
            marking,
            recoveries: names.first().map_or(0, |name| name.recoveries),
            attempts: 0,
            written: None,
        })
    }

    /// The directories of all deployments.
    pub fn directories(&self) -> impl Iterator<Item = &DeploymentName> {
        self.contents.state.deployments.keys().chain(self.sealed.keys())
    }

    /// Decrypts the part of a deployment. `key` is its newest wrapping, if the first store still has the deployment.
    pub async fn unseal(
        &mut self,
        ctx: &NodeContext,
        directory: &DeploymentName,
        key: Option<&WrappedKey>,
    ) -> Result<(), StoreError> {
        let part = self.sealed.get(directory);
        // The key is opened for a new deployment too, since no catalog could be sealed without it.
        let Some(key) = key.or(part.map(|part| &part.key)) else {
            return Ok(());
        };

        let key = encryption::open(ctx, directory, key).await?;
        if let Some(part) = part {
            self.contents.add(
                part.open(directory, &key)
                    .map_err(|detail| StoreError::damaged(layout::CATALOGS, detail))?,
            );
            self.sealed.remove(directory);
        }
        Ok(())
    }

    /// Fails with [`StoreError::Fenced`] or [`StoreError::Refused`] if the copy has another writer, or was emptied.
    async fn check_claim(&self, cluster: &str) -> Result<(), StoreError> {
        self.fence.check().await?;
        if ownership::owner(self.objects.as_ref()).await? == Some(ownership::copy_of(cluster)) {
            Ok(())
        } else {
            Err(claim_error(
                "the claim on the copy is gone, or another cluster has taken it over",
            ))
        }
    }

    /// Fails like [`Self::check_claim`], and if the copy has another history than the control state.
    pub async fn check(&self, ctx: &NodeContext) -> Result<Finding, StoreError> {
        self.check_claim(&ctx.control.state().cluster).await?;
        let finding = self.marking.check(ctx, self.objects.as_ref()).await?;
        match finding.difference {
            Some(kind) => Err(dispute(ctx, &self.marking, kind).await),
            None => Ok(finding),
        }
    }

    /// Checks the claim and the history, and writes a marker.
    async fn mark(&mut self, ctx: &NodeContext) -> Result<(), StoreError> {
        let finding = self.check(ctx).await?;
        self.marking.write(ctx, self.objects.as_ref(), &finding).await
    }

    /// Writes a marker if one is due. A full copy gets none, and its round must go on to make room.
    pub async fn mark_if_due(&mut self, ctx: &NodeContext) -> Result<(), StoreError> {
        if !ctx.control.state().has(Feature::HistoryMarkers) || !self.marking.is_due(self.objects.as_ref()).await? {
            return Ok(());
        }
        unless_full(self.mark(ctx).await)
    }

    /// Writes a catalog if the contents have changed. Afterwards, what they do not name may be deleted.
    pub async fn publish(&mut self, ctx: &NodeContext, first: &Contents) -> Result<(), StoreError> {
        self.contents.follow_cluster(&ctx.control.state(), first);
        let current = self.contents.catalog();
        if self
            .written
            .as_ref()
            .is_some_and(|written| current.since(written) == Change::None)
        {
            return Ok(());
        }

        let mut stored = StoredCatalog::seal(&current, &ctx.tuning.keyring, ctx.host.entropy.as_ref()).await?;
        stored.sealed.extend(self.sealed.clone());

        // An attempt that fails may take effect later, so the next one must sort after it, as must those of a successor.
        self.written = None;
        self.attempts += 1;
        let name = CatalogName {
            recoveries: current.recoveries.max(self.recoveries),
            index: self.fence.epoch().0 << 32 | u64::from(self.attempts),
        };

        unless_full(self.mark(ctx).await)?;
        catalog::write(self.objects.as_ref(), name, &stored).await?;
        self.check_claim(&current.cluster).await?;
        self.written = Some(current);
        Ok(())
    }
}

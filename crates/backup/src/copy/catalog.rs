//! The claim and the catalog of a copy.
//!
//! A new leader raises the fence, and then reads the catalog. Each writer checks the fence after it has written a catalog,
//! and deletes only what that catalog has given up. So a successor knows of every deletion, however late it takes effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_cluster::catalog::{Catalog, CatalogEntry, Change};
use headwater_cluster::codec::Version;
use headwater_cluster::{Level, State};
use headwater_model::{DeploymentName, Epoch, WrappedKey};
use headwater_store::catalog::{self, CatalogName};
use headwater_store::fence::Fence;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::{ownership, release};

use super::contents::Contents;
use crate::base::context::NodeContext;
use crate::base::encryption;
use crate::base::needs::needs;
use crate::catalog::format::{Part, StoredCatalog};

/// A copy that this leader writes.
pub struct CopyCatalog {
    pub objects: Arc<dyn Objects>,
    /// What the next catalog says.
    pub contents: Contents,
    /// The parts that are not decrypted yet. They pass into the next catalog as they are.
    sealed: BTreeMap<DeploymentName, Part>,
    fence: Arc<Fence>,
    attempts: u32,
    /// The newest catalog, if this leader knows which that is.
    written: Option<Catalog>,
}

fn rejected(why: &str) -> StoreError {
    StoreError::refused(ownership::KEY, why)
}

/// The newest catalog that is whole.
async fn newest(objects: &dyn Objects) -> Result<Option<StoredCatalog>, StoreError> {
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

/// Whether the cluster was recovered from the one that wrote this catalog.
fn succeeds(state: &State, stored: &StoredCatalog) -> bool {
    let known = |directory| state.deployments.get(state.deployment_in(directory)?);
    let has_key = |(directory, part): (_, &Part)| {
        known(directory)
            .and_then(|known| known.key.as_ref())
            .is_some_and(|own| own.key == part.key.key)
    };
    let has_deployment = stored.plain.pieces.iter().any(|piece| match piece {
        CatalogEntry::Deployment { name, deployment } => {
            known(name).is_some_and(|own| own.created_ms == deployment.created_ms)
        }
        _ => false,
    });
    state.recoveries > stored.plain.recoveries && (has_deployment || stored.sealed.iter().any(has_key))
}

/// Claims the store, unless backups there would come to harm or their loss would go unnoticed.
pub async fn claim(objects: &dyn Objects, state: &State, had_backups: bool) -> Result<(), StoreError> {
    release::check(objects, Level::OWN.0, &Version::OWN.to_string()).await?;
    let (own, stored) = (ownership::copy_of(&state.cluster), newest(objects).await?);
    match (ownership::owner(objects).await?, stored) {
        (None, None) if had_backups => Err(rejected(
            "the copy is empty, although it had backups: check its uri and its volume. To start it again, give it another name",
        )),
        (_, None) if !objects.list("rs/").await?.is_empty() => Err(rejected(
            "the store has backups but no readable catalog: give the copy an empty store",
        )),
        (None, None) => ownership::write_owner(objects, &own).await,
        (Some(claim), _) if claim == own => Ok(()),
        (Some(claim), Some(stored)) if ownership::is_copy(&claim) && succeeds(state, &stored) => {
            ownership::take_over(objects, &own).await
        }
        _ => Err(rejected(
            "the store is not a copy of this cluster: give the copy an empty store",
        )),
    }
}

impl CopyCatalog {
    /// Fences the former writers of a copy that is claimed, and reads its catalog.
    pub async fn open(objects: Arc<dyn Objects>, epoch: Epoch, level: Level) -> Result<CopyCatalog, StoreError> {
        let fence = Fence::claim(objects.clone(), "", epoch).await?;
        release::announce(objects.as_ref(), &needs(level)).await?;
        let (plain, sealed) = newest(objects.as_ref())
            .await?
            .map(|stored| (stored.plain, stored.sealed))
            .unwrap_or_default();
        let mut contents = Contents::default();
        contents.add(plain.pieces);
        Ok(CopyCatalog {
            objects,
            contents,
            sealed,
            fence,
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
                    .map_err(|fault| StoreError::damaged(catalog::FOLDER, fault))?,
            );
            self.sealed.remove(directory);
        }
        Ok(())
    }

    /// Fails with [`StoreError::Fenced`] or [`StoreError::Refused`] if the copy has another writer, or was emptied.
    pub async fn check(&self, cluster: &str) -> Result<(), StoreError> {
        self.fence.check().await?;
        match ownership::owner(self.objects.as_ref()).await? == Some(ownership::copy_of(cluster)) {
            true => Ok(()),
            false => Err(rejected(
                "the claim on the copy is gone, or another cluster has taken it over",
            )),
        }
    }

    /// Writes a catalog if the contents have changed. Afterwards, what they do not name may be deleted.
    pub async fn publish(&mut self, ctx: &NodeContext, first: &Contents) -> Result<(), StoreError> {
        self.contents.follow_cluster(&ctx.control.state(), first);
        let now = self.contents.catalog();
        if self
            .written
            .as_ref()
            .is_some_and(|written| now.since(written) == Change::None)
        {
            return Ok(());
        }
        let mut stored = StoredCatalog::seal(&now, &ctx.tuning.keyring, ctx.host.entropy.as_ref()).await?;
        stored.sealed.extend(self.sealed.clone());
        // An attempt that fails may take effect later, so the next one must sort after it, as must those of a successor.
        (self.written, self.attempts) = (None, self.attempts + 1);
        let name = CatalogName {
            recoveries: now.recoveries,
            index: self.fence.epoch().0 << 32 | u64::from(self.attempts),
        };
        self.check(&now.cluster).await?;
        catalog::write(self.objects.as_ref(), name, &stored).await?;
        self.check(&now.cluster).await?;
        self.written = Some(now);
        Ok(())
    }
}

//! Heals blocks and image manifests from the second copies. A copy that fails leaves the damage to the next check.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headwater_model::{BlockId, Incarnation};
use headwater_store::objects::StoreError;
use headwater_store::repository::Repository;

use crate::base::encryption::Location;
use crate::replica_set::ReplicaSetContext;

/// How long a copy may take to show that it answers. The damage is not recorded meanwhile.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// The replica set in each copy that answers.
async fn copies(set: &ReplicaSetContext) -> Vec<Repository> {
    let (ctx, mut all) = (&set.ctx, Vec::new());
    for copy in &ctx.tuning.copies {
        let opened = async {
            let (location, store) = (
                Location::of(&ctx.control.state(), &set.id)?,
                copy.objects(&ctx.host).await?,
            );
            headwater_store::ownership::owner(store.as_ref()).await?;
            location.reader_in(ctx, &store, Some(copy.name.clone())).await
        };
        let opened = tokio::time::timeout(ANSWERS_WITHIN, opened).await;
        match opened.unwrap_or_else(|elapsed| Err(StoreError::unavailable(&copy.name, elapsed))) {
            Ok(repository) => all.push(repository),
            Err(error) => tracing::warn!(copy = copy.name, %error, "damage cannot be healed from a copy now"),
        }
    }
    all
}

/// Stores the lost blocks again that a copy has, and returns their number.
pub(super) async fn heal_blocks(set: &ReplicaSetContext, lost: &BTreeSet<BlockId>) -> usize {
    if lost.is_empty() {
        return 0;
    }
    let mut left = Vec::from_iter(lost.iter().copied());
    for copy in copies(set).await {
        match set.repository.blocks().take_from(copy.blocks(), &left).await {
            Ok(rest) => left = Vec::from_iter(rest),
            Err(error) => tracing::warn!(%error, "blocks cannot be healed from a copy now"),
        }
    }
    lost.len() - left.len()
}

/// Stores the manifest of an image again if a copy has it, and returns it.
pub(super) async fn heal_manifest(
    set: &ReplicaSetContext,
    incarnation: Incarnation,
    name: &str,
) -> Result<Option<Bytes>, StoreError> {
    for copy in copies(set).await {
        if let Ok(manifest) = copy.images(incarnation).get(name).await {
            set.repository.images(incarnation).replace(name, &manifest).await?;
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

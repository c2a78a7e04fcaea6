//! Heals blocks, image manifests and oplog from the second copies. A copy that fails leaves the damage to the next check.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::{BlockId, Incarnation, Optime};
use headwater_oplog::touched;
use headwater_store::objects::StoreError;

/// Stores the lost blocks again that a copy has, and returns their number.
pub(super) async fn heal_blocks(set: &ReplicaSetContext, lost: &BTreeSet<BlockId>) -> usize {
    if lost.is_empty() {
        return 0;
    }

    let mut left = Vec::from_iter(lost.iter().copied());
    for copy in set.copies.answering_now().await {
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
    for copy in set.copies.answering_now().await {
        if let Ok(manifest) = copy.images(incarnation).get(name).await {
            set.repository.images(incarnation).replace(name, &manifest).await?;
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

/// Stores the object with the oplog entry after `after` again if it is damaged and a copy has its slices, and returns its key.
pub(super) async fn heal_oplog(
    set: &ReplicaSetContext,
    incarnation: Incarnation,
    after: Optime,
) -> Result<Option<String>, StoreError> {
    if !set.copies.exist() {
        return Ok(None);
    }

    let healed = async { set.oplog_to_read(incarnation).await?.heal(after, touched::keys).await };
    match healed.await {
        // Its manifest is damaged, it has expired meanwhile, or nothing can be written.
        Err(StoreError::Damaged { .. } | StoreError::Refused { .. } | StoreError::Full(_)) => Ok(None),
        healed => healed,
    }
}

/// The finding for something that a copy has healed.
pub(super) fn healed_text(what: &str) -> String {
    let text = format!("the store had lost {what}; repaired from a second copy");
    tracing::error!("damage, repaired: {text}");
    text
}

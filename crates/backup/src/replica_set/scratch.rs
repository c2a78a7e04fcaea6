//! Temporary storage for restores.

use std::sync::Arc;

use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption;
use headwater_model::Epoch;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::blocks::Blocks;
use headwater_store::layout;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::pack::{PackSettings, PackStore};

use crate::replica_set::ReplicaSetContext;

/// A blockstore for the temporary data of a restore, in a directory of its own.
pub async fn scratch(set: &ReplicaSetContext, restore: u64) -> Result<Arc<dyn Blocks>, StoreError> {
    let ctx = &set.ctx;
    let objects: Arc<dyn Objects> = match &ctx.tuning.scratch {
        Some(scratch) => {
            let directory = scratch.join(format!("restore-{restore}"));
            ctx.scratch_space
                .open(&ctx.host, set.id.deployment(), directory)
                .await?
        }
        None => Arc::new(MemoryObjects::new()),
    };
    scratch_over(set, objects).await
}

/// The same in memory, for small amounts of data.
pub async fn scratch_in_memory(set: &ReplicaSetContext) -> Result<Arc<dyn Blocks>, StoreError> {
    scratch_over(set, Arc::new(MemoryObjects::new())).await
}

async fn scratch_over(set: &ReplicaSetContext, objects: Arc<dyn Objects>) -> Result<Arc<dyn Blocks>, StoreError> {
    let objects = encryption::ephemeral(&set.ctx, set.id.deployment(), objects);
    let blocks: Arc<dyn Blocks> = PackStore::open(
        objects,
        &set.ctx.host,
        layout::SCRATCH,
        Epoch(1),
        PackSettings::default(),
    )
    .await?;
    Ok(blocks)
}

/// Removes the temporary directory of a restore.
pub async fn remove_scratch(ctx: &NodeContext, restore: u64) {
    let Some(scratch) = &ctx.tuning.scratch else { return };
    let directory = scratch.join(format!("restore-{restore}"));
    ctx.scratch_space.remove(&ctx.host, directory).await;
}

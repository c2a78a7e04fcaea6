//! Window images and the recovery image are *shortcuts*: a replay from one is shorter than from the snapshot before it. This
//! module knows whether a request still uses them.
//!
//! A read of the past follows the trees of one image, and cannot take a lost block from another. So after damage the whole
//! request is repeated from snapshots, as it is after an expiry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::BlockId;
use headwater_point_in_time::plan::Plan;
use headwater_protocol::error::RequestError;
use headwater_restorable::fallback::{is_shortcut, stand_in_plan};
use headwater_store::blocks::{Blocks, ReadPattern, Reading};
use headwater_store::objects::StoreError;

/// What one request knows about the shortcuts: whether one has lacked a block, and whether it has stopped using them.
#[derive(Default)]
pub(crate) struct Shortcuts {
    lacked_block: Arc<AtomicBool>,
    are_given_up: AtomicBool,
}

impl Shortcuts {
    /// The plan to follow for the point in time of `plan`.
    pub async fn choose(&self, set: &ReplicaSetContext, plan: &Plan) -> Result<Plan, RequestError> {
        if self.are_given_up.load(Ordering::Relaxed)
            && is_shortcut(plan)
            && let Some(longer) = stand_in_plan(set, plan).boxed().await?
        {
            return Ok(longer);
        }
        Ok(plan.clone())
    }

    /// Wraps the blocks of a plan's image, so that [`Shortcuts::take_failure`] learns of a lost one.
    pub fn watching(&self, plan: &Plan, blocks: Arc<dyn Blocks>) -> Arc<dyn Blocks> {
        if !is_shortcut(plan) {
            return blocks;
        }
        let lacked_block = self.lacked_block.clone();
        Arc::new(Watched { blocks, lacked_block })
    }

    /// Whether one of the images has lacked a block since the last call.
    pub fn take_failure(&self) -> bool {
        self.lacked_block.swap(false, Ordering::Relaxed)
    }

    /// Turns to snapshots. Returns `false` if that has happened before, so that another attempt would fail like the last.
    pub fn give_up(&self) -> bool {
        !self.are_given_up.swap(true, Ordering::Relaxed)
    }
}

struct Watched {
    blocks: Arc<dyn Blocks>,
    lacked_block: Arc<AtomicBool>,
}

#[async_trait]
impl Blocks for Watched {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        self.blocks.put(raw).await
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        let read = self.blocks.get(id).await;
        if matches!(read, Err(StoreError::Damaged { .. } | StoreError::NotFound(_))) {
            self.lacked_block.store(true, Ordering::Relaxed);
        }
        read
    }

    fn read_ahead(&self, ids: Vec<BlockId>, pattern: ReadPattern) -> Reading {
        self.blocks.read_ahead(ids, pattern)
    }

    fn contains(&self, id: BlockId) -> bool {
        self.blocks.contains(id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.blocks.flush().await
    }
}

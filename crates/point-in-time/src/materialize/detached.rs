//! An instant that outlives the request that built it: its collections, and a copy in memory of the blocks that the
//! replay wrote. It refers to no store, so each reader brings its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;
use parking_lot::Mutex;

use super::{Overlay, PointInTimeData};

/// Memory of a collection's definition with a few indexes, raw and decoded.
const DEFINITION_BYTES: usize = 4096;

/// Scratch storage that also keeps its blocks in memory, as long as they are few.
pub struct Recorder {
    scratch: Arc<dyn Blocks>,
    copies: Mutex<BTreeMap<BlockId, Bytes>>,
    bytes: AtomicUsize,
}

impl Recorder {
    /// Records what is written to `scratch` from now on.
    pub fn new(scratch: Arc<dyn Blocks>) -> Arc<Recorder> {
        Arc::new(Recorder {
            scratch,
            copies: Mutex::default(),
            bytes: AtomicUsize::new(0),
        })
    }

    /// Detaches an instant that was built with this recorder; `None` if it is too large.
    pub fn detach(&self, data: &PointInTimeData) -> Option<Detached> {
        let copies = Copies(std::mem::take(&mut *self.copies.lock()));
        let bytes = self.bytes.load(Ordering::Relaxed) + data.collections.len() * DEFINITION_BYTES;
        if limits::PAST_INSTANT_MAX_BYTES.is_exceeded_by(bytes) {
            return None;
        }
        copy_with_blocks(data, Arc::new(copies)).map(|data| Detached { data, bytes })
    }
}

#[async_trait]
impl Blocks for Recorder {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        let id = self.scratch.put(raw.clone()).await?;
        if self.bytes.fetch_add(raw.len(), Ordering::Relaxed) + raw.len() <= limits::PAST_INSTANT_MAX_BYTES.get() {
            self.copies.lock().insert(id, Bytes::copy_from_slice(&raw));
        }
        Ok(id)
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        self.scratch.get(id).await
    }

    fn contains(&self, id: BlockId) -> bool {
        self.scratch.contains(id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.scratch.flush().await
    }
}

/// Blocks under the ids that scratch storage gave them. The ids cannot be computed again: in an encrypted deployment they
/// depend on a key that is gone by then.
struct Copies(BTreeMap<BlockId, Bytes>);

#[async_trait]
impl Blocks for Copies {
    async fn put(&self, _: Bytes) -> Result<BlockId, StoreError> {
        Err(StoreError::Refused {
            key: "a block".to_owned(),
            detail: "a detached instant is only read".to_owned(),
        })
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        self.0
            .get(&id)
            .cloned()
            .ok_or_else(|| StoreError::NotFound(format!("block {id}")))
    }

    fn contains(&self, id: BlockId) -> bool {
        self.0.contains_key(&id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// An instant without a store.
pub struct Detached {
    data: PointInTimeData,
    bytes: usize,
}

impl Detached {
    /// About how much memory it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The instant, with the blocks of its image from `repository`. No more oplog may be applied to it.
    pub fn attach(&self, repository: Arc<dyn Blocks>) -> Option<PointInTimeData> {
        let scratch = self.data.head.blocks();
        copy_with_blocks(&self.data, Arc::new(Overlay { repository, scratch }))
    }
}

fn copy_with_blocks(data: &PointInTimeData, blocks: Arc<dyn Blocks>) -> Option<PointInTimeData> {
    Some(PointInTimeData {
        head: data.head.copy_to_read(blocks)?,
        collections: data.collections.clone(),
        source_version: data.source_version.clone(),
        undecided: data.undecided,
        host: None,
        stand_in: None,
        sorts_in_scratch: false,
    })
}

//! Counts the bytes that one request reads from the backup, and stops its queries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::{BlockId, limits};
use headwater_query::Interrupt;
use headwater_store::blocks::{Blocks, ReadPattern, Reading};
use headwater_store::objects::StoreError;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Blocks that are kept, so that lookups of nearby keys do not count them again: the paths through eight layers of four
/// levels. In a higher stack, such lookups may count some blocks again.
const RECENT_BLOCKS: usize = 32;

/// A count of bytes with a limit.
pub struct Meter {
    /// Stops the queries of the request in the middle of a document.
    pub interrupt: Interrupt,
    read: AtomicU64,
    limit: u64,
    exceeded: Notify,
}

impl Meter {
    /// A meter that allows `limit` bytes.
    pub fn new(limit: u64) -> Arc<Meter> {
        Arc::new(Meter {
            interrupt: Interrupt::default(),
            read: AtomicU64::new(0),
            limit,
            exceeded: Notify::new(),
        })
    }

    /// Counts bytes.
    pub fn count(&self, bytes: u64) {
        if self.read.fetch_add(bytes, Ordering::Relaxed) + bytes > self.limit {
            self.exceeded.notify_one();
        }
    }

    /// Counts bytes and yields, so that a request can be stopped even while all its blocks come from a cache.
    pub async fn add(&self, bytes: u64) {
        self.count(bytes);
        tokio::task::yield_now().await;
    }

    /// The bytes so far.
    pub fn read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Waits until the limit is exceeded, and returns it.
    pub async fn exceeded(&self) -> u64 {
        self.exceeded.notified().await;
        self.limit
    }

    /// A blockstore whose reads are counted.
    pub fn counting(self: &Arc<Self>, blocks: Arc<dyn Blocks>) -> Arc<dyn Blocks> {
        Arc::new(Counted {
            blocks,
            meter: self.clone(),
            recent: Mutex::default(),
        })
    }
}

struct Counted {
    blocks: Arc<dyn Blocks>,
    meter: Arc<Meter>,
    recent: Mutex<VecDeque<(BlockId, Bytes)>>,
}

#[async_trait]
impl Blocks for Counted {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        self.blocks.put(raw).await
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        if let Some((_, block)) = self.recent.lock().iter().find(|(known, _)| *known == id) {
            return Ok(block.clone());
        }

        let block = self.blocks.get(id).await?;
        self.meter.add(block.len() as u64).await;

        // A leaf ends with the record that takes it over its limit. Only blocks of one large document are left out.
        if block.len() <= 2 * limits::LEAF_MAX_BYTES {
            let mut recent = self.recent.lock();
            recent.push_front((id, block.clone()));
            recent.truncate(RECENT_BLOCKS);
        }
        Ok(block)
    }

    fn read_ahead(&self, ids: Vec<BlockId>, pattern: ReadPattern) -> Reading {
        let reading = self.blocks.read_ahead(ids, pattern);
        let meter = self.meter.clone();
        Box::pin(async move {
            let blocks = reading.await;
            let bytes: usize = blocks.iter().flatten().map(Bytes::len).sum();
            meter.add(bytes as u64).await;
            blocks
        })
    }

    fn contains(&self, id: BlockId) -> bool {
        self.blocks.contains(id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.blocks.flush().await
    }
}

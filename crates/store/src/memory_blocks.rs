//! Blocks in memory: an implementation of [`Blocks`] for the simulation, tests and scratch space. It keeps all promises
//! of the trait but one: nothing outlives the process.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::BlockId;
use parking_lot::Mutex;

use crate::blocks::Blocks;
use crate::objects::StoreError;

/// A blockstore in memory.
#[derive(Default)]
pub struct MemoryBlocks {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    blocks: BTreeMap<BlockId, Bytes>,
    traffic: Traffic,
}

/// Counts of reads and writes since the store was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Blocks that were new when they were put.
    pub new_blocks: u64,
    /// Their raw bytes.
    pub new_bytes: u64,
    /// Blocks read.
    pub reads: u64,
}

impl MemoryBlocks {
    /// An empty blockstore.
    pub fn new() -> Self {
        Self::default()
    }

    /// The counts so far.
    pub fn traffic(&self) -> Traffic {
        self.state.lock().traffic
    }

    /// How many blocks there are.
    pub fn len(&self) -> usize {
        self.state.lock().blocks.len()
    }

    /// Whether there are no blocks.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes a block, as a damaged disk would.
    pub fn lose(&self, id: BlockId) {
        self.state.lock().blocks.remove(&id);
    }
}

#[async_trait]
impl Blocks for MemoryBlocks {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        let id = BlockId(*blake3::hash(&raw).as_bytes());
        let mut state = self.state.lock();
        let State { blocks, traffic } = &mut *state;
        blocks.entry(id).or_insert_with(|| {
            traffic.new_blocks += 1;
            traffic.new_bytes += raw.len() as u64;
            raw
        });
        Ok(id)
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        let mut state = self.state.lock();
        state.traffic.reads += 1;
        state
            .blocks
            .get(&id)
            .cloned()
            .ok_or_else(|| StoreError::NotFound(format!("block {id}")))
    }

    fn contains(&self, id: BlockId) -> bool {
        self.state.lock().blocks.contains_key(&id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

//! The interface of a blockstore that a head uses.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use bytes::Bytes;
use headwater_block::compressor::LeafCompressor;
use headwater_model::BlockId;

use crate::objects::StoreError;

/// Blocks that are being read, in the order in which they were requested.
pub type Reading<Block = Bytes> = Pin<Box<dyn Future<Output = Vec<Option<Block>>> + Send + Sync>>;

/// Decompresses and verifies a block.
type Unpack = Box<dyn FnOnce() -> Option<Bytes> + Send>;

/// A block that has arrived, and may still have to be decompressed and verified. Its clones do that only once.
#[derive(Clone)]
pub struct Fetched(Arc<LazyLock<Option<Bytes>, Unpack>>);

impl Fetched {
    pub(crate) fn new(unpack: impl FnOnce() -> Option<Bytes> + Send + 'static) -> Self {
        Fetched(Arc::new(LazyLock::new(Box::new(unpack))))
    }

    /// Wraps blocks that arrive verified.
    pub fn from_reading(reading: Reading) -> Reading<Fetched> {
        let wrap = |raw: Option<Bytes>| Some(Fetched::new(move || raw));
        Box::pin(async move { reading.await.into_iter().map(wrap).collect() })
    }

    /// The verified bytes. After `None`, [`Blocks::get`] reads the block, or names the error.
    pub fn open(&self) -> Option<Bytes> {
        LazyLock::force(&self.0).clone()
    }
}

/// What blocks are read ahead for. Only the requests to the backing store depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPattern {
    /// Work on much of a tree, which bandwidth limits. No other bytes are read.
    Bulk,
    /// Single documents, which the number of requests limits. In a bucket, short gaps between the blocks are read too.
    Scattered,
}

/// Content-addressed blocks. A block's id follows from its raw bytes ([`crate::block_id`]).
#[async_trait]
pub trait Blocks: Send + Sync + 'static {
    /// Stores a block unless it exists already. Durable only after [`Blocks::flush`].
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError>;
    /// Like [`Blocks::put`], but the store may compress the leaf by columns.
    async fn put_leaf(&self, raw: Bytes, _compressor: &mut LeafCompressor) -> Result<BlockId, StoreError> {
        self.put(raw).await
    }
    /// Reads and verifies a block.
    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError>;
    /// Begins to read and verify blocks in the background. Any of them may be absent from the result, which may also end early;
    /// [`Blocks::get`] then reads the block, or names the error.
    fn read_ahead(&self, _ids: Vec<BlockId>, _pattern: ReadPattern) -> Reading {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// Like [`Blocks::read_ahead`] in bulk, but the store may leave decompression to the caller.
    fn fetch_ahead(&self, ids: Vec<BlockId>) -> Reading<Fetched> {
        Fetched::from_reading(self.read_ahead(ids, ReadPattern::Bulk))
    }
    /// Whether the block is stored, or waits for a flush.
    fn contains(&self, id: BlockId) -> bool;
    /// Makes every block put so far durable.
    async fn flush(&self) -> Result<(), StoreError>;
}

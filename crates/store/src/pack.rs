//! The blockstore on top of objects: blocks are gathered into packs, found by an index in memory, and verified on every
//! read.
//!
//! Write order: block into the open pack → pack durable → index. A block is pending from `put` until its pack is
//! durable; pending blocks are read from memory and count for deduplication. A pack that could not be written stays
//! pending, and the next flush retries it under the same key: if the failed write took effect after all, the pack is
//! recognised by its fingerprint. Only the index at a pack's own end refers to its blocks, so a pack that was never
//! flushed is garbage, not damage.
//!
//! A full pack is written by a task of its own, so that compression continues meanwhile.
//!
//! A store that is opened with an epoch is the *writer*, and one without is a *reader*. The index in memory can be incomplete:
//!
//! - A reader does not notice what the writer has added since, or what a groom has moved to other packs.
//! - In a bucket, the packs may be known from a [saved listing](crate::saved_listing), which can lack some.
//!
//! So a block that is not found counts as missing only after `PackStore::read` has ruled out both.
//!
//! Blocks go straight to the backing store and not through a local directory first: with a store that is a directory,
//! both would be on one disk, and every byte would be written twice.

mod cache;
pub mod format;
pub mod groom;
mod live_blocks;
mod open;
mod read_ahead;
mod repair;
mod spare;
mod state;
mod stats;
mod table;
mod transfer;
mod verify;
mod write;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use headwater_block::compressor::LeafCompressor;
use headwater_host::Host;
use headwater_host::memory_pool::MemoryPool;
use headwater_host::spawn::Task;
use headwater_model::{BlockId, Epoch, limits};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use crate::block_id::BlockNaming;
use crate::blocks::{Blocks, Fetched, ReadPattern, Reading};
use crate::fence::Fence;
use crate::layout;
use crate::objects::{Objects, StoreError};
use crate::saved_listing::{Extent, SavedListing};
use cache::BlockCache;
pub use repair::RepairPlan;
use spare::SparePacks;
use state::State;
pub use stats::PackStats;
pub use verify::{PackVerdict, StoredBlocks};

/// Requests for the blocks of one replica set that are read ahead at once: a sixteenth of `OPEN_FILES_WANTED`.
const READ_AHEAD_REQUESTS_MAX: usize = 256;

/// Limits of a pack store.
#[derive(Clone, Copy, Debug)]
pub struct PackSettings {
    /// Raw blocks kept in memory, in bytes.
    pub cache_bytes: usize,
    /// A pack is closed at this many bytes.
    pub pack_bytes: usize,
    /// How many packs may be written at once, at least 1; each is held in memory. A bucket may borrow room for more.
    pub packs_in_flight: usize,
    /// How many packs that failed to be written may wait before `put` retries them itself and returns their error; each
    /// is held in memory.
    pub packs_failed: usize,
}

impl Default for PackSettings {
    fn default() -> Self {
        PackSettings {
            cache_bytes: limits::BLOCK_CACHE_BYTES,
            pack_bytes: limits::PACK_TARGET_BYTES,
            packs_in_flight: 3,
            packs_failed: 2,
        }
    }
}

/// What a [`PackStore`] shares with the tasks that write its packs and read ahead.
struct Inner {
    objects: Arc<dyn Objects>,
    naming: BlockNaming,
    /// `…/blocks/`
    directory: String,
    listing: SavedListing,
    /// `None` if opened for reading.
    epoch: Option<Epoch>,
    /// Checked before every pack is written.
    fence: Option<Arc<Fence>>,
    state: Mutex<State>,
    cache: Mutex<BlockCache>,
    /// One permit for each request that reads ahead.
    reads_ahead: Semaphore,
}

impl Inner {
    fn is_writer(&self) -> bool {
        self.epoch.is_some()
    }

    async fn check_fence(&self) -> Result<(), StoreError> {
        match &self.fence {
            Some(fence) => fence.check().await.map(drop),
            None => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn cache(&self) -> MutexGuard<'_, BlockCache> {
        self.cache.lock()
    }
}

/// The blocks of one replica set. One writer per epoch; any number of readers.
pub struct PackStore {
    inner: Arc<Inner>,
    host: Host,
    settings: PackSettings,
    /// Writes of closed packs. Locked while finished ones are collected or failed ones are retried, so that no pack is
    /// written twice at once.
    in_flight: tokio::sync::Mutex<FuturesUnordered<Task<()>>>,
    spare: SparePacks,
    /// Locked while indexes are read, so that several requests do not read the same ones.
    loading: tokio::sync::Mutex<()>,
    /// Read-locked while [`PackStore::put_packed`] writes a pack. The state does not track the sequence number of such a pack, so
    /// [`PackStore::save_listing`] takes the write lock to wait for it.
    untracked_writes: tokio::sync::RwLock<()>,
}

impl PackStore {
    /// Opens the blocks under `prefix` (ends with `/`) for writing under `epoch`; reads the end of every pack.
    ///
    /// [`StoreError::Fenced`] when packs of a higher epoch are there: another daemon owns the replica set.
    pub async fn open(
        objects: Arc<dyn Objects>,
        host: &Host,
        prefix: &str,
        epoch: Epoch,
        settings: PackSettings,
    ) -> Result<Arc<PackStore>, StoreError> {
        Self::open_as(objects, host, prefix, Some(epoch), None, &BTreeSet::new(), settings).await
    }

    /// Like [`PackStore::open`] under the epoch of `fence`, for a replica set that can move from one daemon to another.
    /// Blocks in `condemned` packs count as absent: a former owner may delete these packs at any moment.
    pub async fn open_fenced(
        objects: Arc<dyn Objects>,
        host: &Host,
        prefix: &str,
        fence: Arc<Fence>,
        condemned: &BTreeSet<String>,
        settings: PackSettings,
    ) -> Result<Arc<PackStore>, StoreError> {
        let epoch = fence.epoch();
        Self::open_as(objects, host, prefix, Some(epoch), Some(fence), condemned, settings).await
    }

    /// Opens the blocks under `prefix` for reading only; `put` is rejected.
    pub async fn open_to_read(
        objects: Arc<dyn Objects>,
        host: &Host,
        prefix: &str,
        settings: PackSettings,
    ) -> Result<Arc<PackStore>, StoreError> {
        Self::open_as(objects, host, prefix, None, None, &BTreeSet::new(), settings).await
    }

    /// Like [`PackStore::open_to_read`], but no index is read before a block is, or before [`PackStore::load_new_packs`].
    pub fn open_lazily(objects: Arc<dyn Objects>, host: &Host, prefix: &str, settings: PackSettings) -> Arc<PackStore> {
        Self::without_indexes(objects, host, prefix, None, None, &BTreeSet::new(), settings)
    }

    async fn open_as(
        objects: Arc<dyn Objects>,
        host: &Host,
        prefix: &str,
        epoch: Option<Epoch>,
        fence: Option<Arc<Fence>>,
        condemned: &BTreeSet<String>,
        settings: PackSettings,
    ) -> Result<Arc<PackStore>, StoreError> {
        let store = Self::without_indexes(objects, host, prefix, epoch, fence, condemned, settings);
        open::load(&store.inner, Extent::Recent).await?;
        Ok(store)
    }

    fn without_indexes(
        objects: Arc<dyn Objects>,
        host: &Host,
        prefix: &str,
        epoch: Option<Epoch>,
        fence: Option<Arc<Fence>>,
        condemned: &BTreeSet<String>,
        settings: PackSettings,
    ) -> Arc<PackStore> {
        let directory = layout::packs::directory(prefix);
        let inner = Arc::new(Inner {
            naming: objects.naming(),
            listing: SavedListing::new(&objects, prefix, &directory),
            objects,
            directory,
            epoch,
            fence,
            state: Mutex::new(State::without(condemned)),
            cache: Mutex::new(BlockCache::new(settings.cache_bytes)),
            reads_ahead: Semaphore::new(READ_AHEAD_REQUESTS_MAX),
        });
        Arc::new(PackStore {
            inner,
            host: host.clone(),
            settings,
            in_flight: tokio::sync::Mutex::default(),
            spare: SparePacks::new(host),
            loading: tokio::sync::Mutex::default(),
            untracked_writes: tokio::sync::RwLock::default(),
        })
    }

    /// Reads the indexes of the packs that a reader does not know yet. A writer's index is always up to date.
    pub async fn load_new_packs(&self) -> Result<(), StoreError> {
        if self.inner.is_writer() {
            return Ok(());
        }
        let _one_at_a_time = self.loading.lock().await;
        open::load(&self.inner, Extent::Recent).await
    }

    /// Whether an unknown block may yet be in the store, since the packs are known from a saved listing. Reading the block
    /// finds out.
    pub fn may_lack_packs(&self) -> bool {
        self.inner.state().may_lack_packs()
    }

    /// Loads the packs that the saved listing lacks, if one was used. Whoever takes an unknown block for lost calls this first.
    pub async fn load_all_packs(&self) -> Result<(), StoreError> {
        let _one_at_a_time = self.loading.lock().await;
        if self.may_lack_packs() {
            open::load(&self.inner, Extent::Whole).await?;
        }
        Ok(())
    }

    /// In a bucket, saves a listing of the packs for the next opening, without those that are about to be deleted.
    pub async fn save_listing(&self, condemned: &[String]) -> Result<(), StoreError> {
        let Some(epoch) = self.inner.epoch else { return Ok(()) };
        if !self.inner.listing.is_useful() {
            return Ok(());
        }

        let before = {
            let _none_is_written = self.untracked_writes.write().await;
            layout::packs::stem(epoch, self.inner.state().first_unwritten_sequence())
        };
        let mut packs = self.packs().await?;
        let condemned = BTreeSet::from_iter(condemned);
        packs.retain(|pack| !condemned.contains(&pack.key) && !self.inner.state().condemned.contains(&pack.key));

        self.inner.check_fence().await?;
        self.inner.listing.save(&packs, &before).await;
        Ok(())
    }

    /// Reads a block. If it is not found, this completes the index, the cheapest way first, and tries again.
    async fn read(&self, id: BlockId) -> Result<Bytes, StoreError> {
        let is_reader = !self.inner.is_writer();
        // Ask before reading: a concurrent read may load the missing packs meanwhile, and this one must still try again.
        let may_lack_packs = self.may_lack_packs() || is_reader;

        let mut read = verify::read(&self.inner, id).await;
        if is_reader && matches!(read, Err(StoreError::NotFound(_))) {
            read = self.refresh_and_read(id).await;
        }

        // A saved listing lacks, for example, a deleted pack that a user has brought back from the versions of the bucket.
        if may_lack_packs && matches!(read, Err(StoreError::NotFound(_))) {
            self.load_all_packs().await?;
            read = verify::read(&self.inner, id).await;
        }
        read
    }

    /// Reads a block that is not where a reader's index says: another process wrote it, or a groom moved it.
    async fn refresh_and_read(&self, id: BlockId) -> Result<Bytes, StoreError> {
        self.load_new_packs().await?;
        match verify::read(&self.inner, id).await {
            // Its pack is gone. An older pack may have another copy, which the index has forgotten.
            Err(StoreError::NotFound(_)) if self.contains(id) => {
                self.reload_indexes().await?;
                verify::read(&self.inner, id).await
            }
            read => read,
        }
    }

    /// Reads all indexes again, and so forgets the packs that are gone.
    async fn reload_indexes(&self) -> Result<(), StoreError> {
        let _one_at_a_time = self.loading.lock().await;
        let fresh = Arc::new(Inner {
            objects: self.inner.objects.clone(),
            naming: self.inner.naming.clone(),
            directory: self.inner.directory.clone(),
            listing: self.inner.listing.clone(),
            epoch: None,
            fence: None,
            state: Mutex::default(),
            cache: Mutex::new(BlockCache::new(0)),
            reads_ahead: Semaphore::new(0),
        });
        open::load(&fresh, Extent::Recent).await?;

        let state = std::mem::take(&mut *fresh.state());
        *self.inner.state() = state;
        Ok(())
    }

    /// Lets the block cache share its memory with others.
    pub fn cache_within(&self, pool: &MemoryPool) {
        self.inner.cache().join(pool);
    }

    /// The present figures.
    pub fn stats(&self) -> PackStats {
        self.inner.state().stats()
    }

    /// Keys of packs whose index could not be read when the store was opened.
    pub fn damaged_packs(&self) -> Vec<String> {
        self.inner.state().damaged.iter().cloned().collect()
    }

    /// Reads every pack whole and verifies every byte; returns the keys of damaged ones with what is wrong.
    pub async fn verify(&self) -> Result<Vec<(String, String)>, StoreError> {
        let mut damaged = Vec::new();
        for pack in self.inner.objects.list(&self.inner.directory).await? {
            match self.inner.objects.get(&pack.key).await {
                Ok(bytes) => {
                    if let Err(error) = format::verify(&self.inner.naming, &bytes) {
                        damaged.push((pack.key, error.to_string()));
                    }
                }
                Err(StoreError::Damaged { key, detail }) => damaged.push((key, detail)),
                Err(other) => return Err(other),
            }
        }
        Ok(damaged)
    }

    /// How blocks get their ids.
    pub fn naming(&self) -> BlockNaming {
        self.inner.naming.clone()
    }

    /// Makes blocks durable that are compressed already; the caller has verified their ids. Those that are new become a pack of
    /// their own, so several calls write at once. After an error nothing is pending.
    ///
    /// Every later owner will know these blocks: it lists the packs after it has raised the fence, and the fence is checked
    /// after they are durable.
    pub async fn put_packed(&self, blocks: Vec<(BlockId, Bytes)>) -> Result<(), StoreError> {
        self.require_writer()?;
        let mut seen = BTreeSet::new();
        let mut new_blocks = Vec::new();
        for (id, stored) in blocks {
            let mut state = self.inner.state();
            state.forget_lost_block(&id);
            if !seen.insert(id) {
                continue;
            }
            // A block that is only pending is not durable. `contains` also marks it as alive for a running groom.
            let is_durable = state.contains(&id) && state.table.number(&id).is_some();
            if !is_durable {
                new_blocks.push((id, stored));
            }
        }

        if !new_blocks.is_empty() {
            let _writing = self.untracked_writes.read().await;
            write::write_alone(&self.inner, new_blocks).await?;
        }
        self.inner.check_fence().await
    }

    /// Adds a block to the open pack. Only a new one is compressed.
    async fn put_with(&self, raw: Bytes, compress: impl FnOnce(&Bytes) -> Bytes) -> Result<BlockId, StoreError> {
        self.require_writer()?;
        if raw.len() > limits::BLOCK_MAX_BYTES {
            let detail = format!(
                "a block of {} bytes exceeds the limit of {}",
                raw.len(),
                limits::BLOCK_MAX_BYTES
            );
            return Err(StoreError::refused("a block", detail));
        }

        let id = self.inner.naming.id(&raw);
        let waiting = {
            let mut state = self.inner.state();
            state.figures.blocks_put += 1;
            state.forget_lost_block(&id);
            if state.contains(&id) {
                return Ok(id);
            }
            state.closed_count()
        };
        if waiting > self.packs_in_flight() + self.settings.packs_failed {
            self.flush_pending().await?;
        }

        let stored = compress(&raw);
        let closed = self.inner.state().add(id, stored, self.settings.pack_bytes);
        if let Some(closed) = closed {
            self.launch(closed).await;
        }
        Ok(id)
    }

    fn require_writer(&self) -> Result<(), StoreError> {
        match self.inner.epoch {
            Some(_) => Ok(()),
            None => Err(StoreError::refused(
                &self.inner.directory,
                "opened to read; open it with an epoch to write",
            )),
        }
    }

    /// How many packs may be written at present.
    fn packs_in_flight(&self) -> usize {
        self.settings.packs_in_flight.max(1) + self.spare.borrowed()
    }

    /// Begins to write a closed pack, and waits while too many are being written.
    async fn launch(&self, closed: u64) {
        let mut in_flight = self.in_flight.lock().await;
        // The outcome of a write does not matter here: a pack that it did not store is still closed, and the next flush
        // retries it. So this loop only discards the writes that have ended.
        while let Some(Some(_)) = in_flight.next().now_or_never() {}

        // More writes at once do not speed up a disk, but each connection to a bucket has its own bandwidth.
        let would_wait = in_flight.len() + 1 >= self.packs_in_flight();
        let needs_room = would_wait && self.inner.objects.bills_requests(&self.inner.directory);
        let room = needs_room.then(|| self.spare.try_borrow()).flatten();

        let inner = self.inner.clone();
        let write = async move {
            if let Err(error) = write::write(&inner, closed).await {
                tracing::warn!(%error, "a pack could not be written; it stays pending until the next flush");
            }
            drop(room);
        };
        in_flight.push(self.host.spawn_watched(write));

        while in_flight.len() >= self.packs_in_flight() {
            in_flight.next().await;
        }
    }

    /// Writes only the packs of grooms. A full store may have room for these, and none for those of the head.
    async fn flush_groom_packs(&self) -> Result<(), StoreError> {
        let _no_other_flush = self.in_flight.lock().await;
        let mut closed = self.inner.state().closed_numbers();
        closed.retain(|number| self.inner.state().is_groom_pack(*number));
        for number in closed {
            write::write(&self.inner, number).await?;
        }
        Ok(())
    }

    /// Waits for all writes, then writes the packs that are still not durable.
    async fn flush_pending(&self) -> Result<(), StoreError> {
        let mut in_flight = self.in_flight.lock().await;
        while in_flight.next().await.is_some() {}
        let closed = self.inner.state().closed_numbers();
        for number in closed {
            write::write(&self.inner, number).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Blocks for PackStore {
    async fn put(&self, raw: Bytes) -> Result<BlockId, StoreError> {
        self.put_with(raw, |raw| headwater_block::stored::pack(raw)).await
    }

    async fn put_leaf(&self, raw: Bytes, compressor: &mut LeafCompressor) -> Result<BlockId, StoreError> {
        self.put_with(raw, |raw| compressor.compress_verified(raw)).await
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        if let Some(raw) = self.inner.cache().get(&id) {
            return Ok(raw);
        }

        let raw = match self.read(id).await {
            Err(StoreError::Damaged { key, detail }) => match self.read_from_other_pack(id, &key).await? {
                Some(raw) => raw,
                None => return Err(StoreError::Damaged { key, detail }),
            },
            read => read?,
        };

        self.inner.state().figures.blocks_read += 1;
        self.inner.cache().insert(id, raw.clone());
        Ok(raw)
    }

    fn read_ahead(&self, ids: Vec<BlockId>, pattern: ReadPattern) -> Reading {
        if ids.is_empty() {
            return Box::pin(std::future::ready(Vec::new()));
        }
        let read = read_ahead::read(self.inner.clone(), self.host.clone(), ids, pattern);
        Box::pin(self.host.spawn(read).map(Result::unwrap_or_default))
    }

    fn fetch_ahead(&self, ids: Vec<BlockId>) -> Reading<Fetched> {
        if ids.is_empty() {
            return Box::pin(std::future::ready(Vec::new()));
        }
        let fetch = read_ahead::fetch(self.inner.clone(), ids, ReadPattern::Bulk);
        Box::pin(self.host.spawn(fetch).map(Result::unwrap_or_default))
    }

    /// Also marks the block as alive for a running groom.
    fn contains(&self, id: BlockId) -> bool {
        self.inner.state().contains(&id)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.inner.state().close();
        self.flush_pending().await
    }
}

//! Reads stored blocks for checks: never from the cache, and a block counts as present only if its pack has its full
//! length.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use headwater_model::BlockId;

use super::format::{self, PackError};
use super::{Inner, PackStore, state};
use crate::block_id::BlockNaming;
use crate::blocks::Blocks;
use crate::objects::{ObjectMeta, StoreError};

/// How many packs are read to find out whether any is archived: one round of requests.
const ARCHIVE_SAMPLE: usize = 16;
/// Amazon archives no smaller objects by default.
const ARCHIVED_FROM_BYTES: u64 = 128 << 10;

/// The blocks of a store as they are stored.
pub struct StoredBlocks {
    store: Arc<PackStore>,
    /// Packs that are missing or have another length, with what is wrong.
    unsound: BTreeMap<String, String>,
}

/// The result of reading a whole pack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackVerdict {
    /// Its length.
    pub bytes: u64,
    /// Blocks in it.
    pub blocks: u64,
    /// Why the pack cannot be used as a whole: its index, its first bytes or its length is wrong.
    pub fault: Option<String>,
    /// Blocks that do not match their ids.
    pub bad: Vec<BlockId>,
}

impl PackVerdict {
    /// Whether every byte is unchanged.
    pub fn is_sound(&self) -> bool {
        self.fault.is_none() && self.bad.is_empty()
    }
}

impl PackStore {
    /// Access to the stored blocks, by a listing made now.
    pub async fn read_stored(self: &Arc<Self>) -> Result<StoredBlocks, StoreError> {
        self.load_all_packs().await?;
        // Collect the known packs before listing: a pack that is written in between is then not reported.
        let known = self.inner.state().packs_with_sizes();
        let listed: BTreeMap<String, u64> = self
            .packs()
            .await?
            .into_iter()
            .map(|pack| (pack.key, pack.size))
            .collect();

        let mut unsound = BTreeMap::new();
        for (key, size) in known {
            let problem = match listed.get(&key) {
                Some(found) if *found == size => continue,
                Some(found) => format!("it has {found} bytes, but its index says {size}"),
                None => "it is missing".to_owned(),
            };
            // A groom may have removed it since.
            if self.inner.state().knows(&key) {
                unsound.insert(key, problem);
            }
        }
        Ok(StoredBlocks {
            store: self.clone(),
            unsound,
        })
    }

    /// All packs as listed now, sorted by key.
    pub async fn packs(&self) -> Result<Vec<ObjectMeta>, StoreError> {
        self.inner.objects.list(&self.inner.directory).await
    }

    /// The packs that a lifecycle rule has moved to an archive class. Only a read shows that in every service, so one byte
    /// is read of a sample, and of all packs if that finds one. Rules take the oldest objects first, and may spare small ones.
    pub async fn archived_packs(&self) -> Result<Vec<String>, StoreError> {
        if !self.inner.objects.bills_requests(&self.inner.directory) {
            return Ok(Vec::new());
        }

        let all = self.packs().await?;
        let oldest_large = all.iter().find(|pack| pack.size >= ARCHIVED_FROM_BYTES);
        let spread = all.iter().step_by(all.len().div_ceil(ARCHIVE_SAMPLE).max(1));
        let sample = spread.chain(oldest_large).cloned().collect();
        if self.archived_among(sample).await?.is_empty() {
            return Ok(Vec::new());
        }
        self.archived_among(all).await
    }

    async fn archived_among(&self, packs: Vec<ObjectMeta>) -> Result<Vec<String>, StoreError> {
        let probe = |pack: ObjectMeta| async move {
            match self.inner.objects.get_range(&pack.key, 0..1).await {
                Err(StoreError::Archived(_)) => Ok(Some(pack.key)),
                Ok(_) | Err(StoreError::NotFound(_) | StoreError::Damaged { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let found: Vec<_> = stream::iter(packs)
            .map(probe)
            .buffered(ARCHIVE_SAMPLE)
            .try_collect()
            .await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Reads a whole pack and verifies every byte of it; `None` if it does not exist any more.
    pub async fn verify_pack(&self, key: &str) -> Result<Option<PackVerdict>, StoreError> {
        let pack = match self.inner.objects.get(key).await {
            Ok(pack) => pack,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(StoreError::Damaged { detail, .. }) => {
                return Ok(Some(PackVerdict {
                    fault: Some(detail),
                    ..PackVerdict::default()
                }));
            }
            Err(other) => return Err(other),
        };

        let naming = self.inner.naming.clone();
        Ok(Some(self.host.blocking(move || verdict(&naming, &pack)).await))
    }

    /// The blocks that are in a pack according to the index in memory, whatever the pack itself contains.
    pub fn blocks_in(&self, key: &str) -> BTreeSet<BlockId> {
        self.inner.state().blocks_in(key)
    }

    /// The pack that should contain a block; `None` if the block is unknown or not durable yet.
    pub fn pack_of(&self, id: &BlockId) -> Option<String> {
        match self.inner.state().find(id)? {
            state::BlockState::Pending(_) => None,
            state::BlockState::Packed { key, .. } => Some(key),
        }
    }

    /// Damaged blocks that reads came across since the last call, with their packs.
    pub fn take_read_errors(&self) -> Vec<(BlockId, String)> {
        std::mem::take(&mut self.inner.state().read_errors)
    }

    /// Changes whenever a read comes across another damaged block.
    pub fn watch_read_errors(&self) -> tokio::sync::watch::Receiver<()> {
        self.inner.state().read_failed.subscribe()
    }
}

fn verdict(naming: &BlockNaming, pack: &Bytes) -> PackVerdict {
    let mut verdict = PackVerdict {
        bytes: pack.len() as u64,
        ..PackVerdict::default()
    };
    match format::verify_each(naming, pack) {
        Ok((entries, bad)) => {
            verdict.blocks = entries.len() as u64;
            verdict.bad = bad;
        }
        Err(error) => verdict.fault = Some(error.to_string()),
    }
    verdict
}

/// Reads a block from its pack and not from the cache. If the pack is gone, a groom may have moved the block, so its
/// location is looked up once more.
pub(super) async fn read(inner: &Inner, id: BlockId) -> Result<Bytes, StoreError> {
    let mut gone = None;
    loop {
        let block_state = inner.state().find(&id);
        let (key, stored) = match block_state {
            None => return Err(StoreError::NotFound(format!("{}block {id}", inner.directory))),
            // Copied: a slice would keep the whole pack in memory as long as the block.
            Some(state::BlockState::Pending(stored)) => ("a pending block".to_owned(), Bytes::copy_from_slice(&stored)),
            Some(state::BlockState::Packed { key, range }) => match inner.objects.get_range(&key, range).await {
                Err(StoreError::NotFound(_)) if gone.as_ref() != Some(&key) => {
                    gone = Some(key);
                    continue;
                }
                Err(error @ (StoreError::NotFound(_) | StoreError::Damaged { .. })) => {
                    inner.state().record_read_error(id, key);
                    return Err(error);
                }
                stored => (key, stored?),
            },
        };

        let raw = format::unpack_block(&inner.naming, id, &stored);
        return raw.map_err(|error: PackError| {
            inner.state().record_read_error(id, key.clone());
            StoreError::damaged(&key, error)
        });
    }
}

impl StoredBlocks {
    /// Packs that are missing or have another length, with what is wrong.
    pub fn unsound(&self) -> &BTreeMap<String, String> {
        &self.unsound
    }
}

#[async_trait]
impl Blocks for StoredBlocks {
    async fn put(&self, _: Bytes) -> Result<BlockId, StoreError> {
        Err(StoreError::refused(
            &self.store.inner.directory,
            "a check must not write",
        ))
    }

    async fn get(&self, id: BlockId) -> Result<Bytes, StoreError> {
        read(&self.store.inner, id).await
    }

    fn contains(&self, id: BlockId) -> bool {
        let inner = &self.store.inner;
        // This also marks the block as alive for a running scan, which is correct.
        if !inner.state().contains(&id) {
            return false;
        }
        self.unsound.is_empty()
            || self
                .store
                .pack_of(&id)
                .is_none_or(|key| !self.unsound.contains_key(&key))
    }

    async fn flush(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

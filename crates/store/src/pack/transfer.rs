//! Takes blocks from another store of the same replica set. Both have one data key, so a block has the same id in both.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::BlockId;

use super::PackStore;
use crate::blocks::{Blocks, ReadPattern};
use crate::objects::StoreError;

/// Blocks that are read together for a copy: some MiB, which are mostly one request.
const COPY_BLOCKS_AT_ONCE: usize = 32;

impl PackStore {
    /// Reads and verifies blocks of `source`, and makes them durable here unless they are. Returns those that are missing or
    /// damaged there.
    pub async fn take_from(&self, source: &PackStore, ids: &[BlockId]) -> Result<BTreeSet<BlockId>, StoreError> {
        let mut lost = BTreeSet::new();
        let mut pack = Vec::new();
        let mut pack_bytes = 0;
        source.load_new_packs().await?;

        for ids in ids.chunks(COPY_BLOCKS_AT_ONCE) {
            let mut ahead = source.read_ahead(ids.to_vec(), ReadPattern::Bulk).await.into_iter();
            let mut raws = Vec::new();
            for &id in ids {
                let read = match ahead.next().flatten() {
                    Some(raw) => Ok(raw),
                    None if source.contains(id) || source.may_lack_packs() => source.get(id).await,
                    // `get` would list all packs again for each such block.
                    None => Err(StoreError::NotFound(id.to_string())),
                };
                match read {
                    Err(StoreError::NotFound(_) | StoreError::Damaged { .. }) => _ = lost.insert(id),
                    read => raws.push((id, read?)),
                }
            }

            let compress = |(id, raw): (BlockId, Bytes)| (id, headwater_block::stored::pack(&raw));
            let stored: Vec<_> = self
                .host
                .blocking(move || raws.into_iter().map(compress).collect())
                .await;
            for (id, block) in stored {
                pack_bytes += block.len();
                pack.push((id, block));
                if pack_bytes >= self.settings.pack_bytes {
                    self.put_packed(std::mem::take(&mut pack)).await?;
                    pack_bytes = 0;
                }
            }
        }

        self.put_packed(pack).await?;
        Ok(lost)
    }
}

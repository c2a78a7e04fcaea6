//! Writing one closed pack. Order: pack durable → its blocks enter the index and are no longer pending. Reversed, a
//! block would be reported as durable that a crash can still destroy.

use bytes::Bytes;
use headwater_model::{BlockId, Epoch};

use super::{Inner, format};
use crate::layout::packs;
use crate::objects::{Objects, Put, Room, StoreError};

/// When the blocks of a pack will be read.
#[derive(Clone, Copy)]
enum Use {
    /// The next compaction reads the layers of a head.
    Soon,
    /// The merge of an initial sync reads few of its leaves, and they would displace everything else in the page cache.
    Later,
    /// A groom has moved them, and nobody waits to read them.
    Moved,
}

/// Makes the closed pack durable, unless it is already. After an error it is still pending.
pub async fn write(inner: &Inner, number: u64) -> Result<(), StoreError> {
    let Some((sequence, blocks)) = inner.state().closed(number) else {
        return Ok(());
    };
    inner.check_fence().await?;

    let (pack, entries) = format::write(blocks.iter().map(|(id, stored)| (*id, stored)));
    drop(blocks);
    inner.state().share_pack_bytes(&pack, &entries);

    let usage = if inner.state().is_groom_pack(number) {
        Use::Moved
    } else {
        Use::Soon
    };
    let key = store(inner, &pack, usage, sequence, || inner.state().renew_sequence(number)).await?;
    inner.state().record_written(number, key, &entries);
    Ok(())
}

/// Writes blocks as a pack of their own, without making them pending first.
pub async fn write_alone(inner: &Inner, blocks: Vec<(BlockId, Bytes)>) -> Result<(), StoreError> {
    inner.check_fence().await?;
    let (pack, entries) = format::write(blocks.iter().map(|(id, stored)| (*id, stored)));
    drop(blocks);

    let next = || inner.state().take_sequence();
    let key = store(inner, &pack, Use::Later, next(), next).await?;
    inner.state().load_written(key, &entries);
    Ok(())
}

/// Stores a pack under the first of these sequence numbers that no other pack has, and returns its key.
async fn store(
    inner: &Inner,
    pack: &Bytes,
    usage: Use,
    mut sequence: u64,
    next: impl Fn() -> u64,
) -> Result<String, StoreError> {
    loop {
        let key = packs::key(&inner.directory, inner.epoch.unwrap_or(Epoch(0)), sequence);
        let put = match usage {
            Use::Soon => inner.objects.put_new(&key, pack.clone()).await?,
            Use::Later => {
                inner
                    .objects
                    .put_new_uncached(&key, pack.clone(), Room::Ordinary)
                    .await?
            }
            Use::Moved => {
                inner
                    .objects
                    .put_new_uncached(&key, pack.clone(), Room::Reserve)
                    .await?
            }
        };
        if put == Put::Created || is_ours(inner.objects.as_ref(), &key, pack).await? {
            return Ok(key);
        }
        sequence = next();
    }
}

/// Whether the existing object is this very pack: an earlier attempt wrote it, although its answer was an error.
async fn is_ours(objects: &dyn Objects, key: &str, pack: &Bytes) -> Result<bool, StoreError> {
    let fingerprint = format::fingerprint(pack);
    let end = pack.len() as u64;
    match objects.get_range(key, end - fingerprint.len() as u64..end).await {
        Ok(found) => Ok(found == fingerprint),
        Err(StoreError::Damaged { .. }) => Ok(false),
        Err(other) => Err(other),
    }
}

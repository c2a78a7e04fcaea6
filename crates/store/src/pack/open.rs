//! Opening a pack store: reads the end of every pack, several at once, and adds the indexes in the order of their keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};

use super::Inner;
use super::format::{self, Entry, PackIndex};
use crate::layout::packs;
use crate::objects::{ObjectMeta, StoreError};
use crate::saved_listing::Extent;

/// Enough for the index of a pack of 700 blocks, which is more than a usual pack has.
const END_GUESS: u64 = 32 << 10;
/// A new owner waits for these reads. With so many at once, a distant bucket gives the indexes of 20 GB of packs in a second.
const READS_AT_ONCE: usize = 64;
/// The most listings of one load. Each has fewer new packs than the one before, and so less time in which one can be deleted.
const LISTINGS: usize = 4;

/// Lists the packs and adds those not known yet. If a groom deletes one meanwhile, its living blocks are in a pack that only
/// the next listing has.
pub async fn load(inner: &Arc<Inner>, extent: Extent) -> Result<(), StoreError> {
    let mut gone = BTreeSet::new();
    let mut is_whole = true;
    for _ in 0..LISTINGS {
        let listed = inner.listing.list(extent).await?;
        let gone_before = gone.len();
        is_whole = listed.saved_before.is_none();
        if let Some((epoch, sequence)) = listed.saved_before.as_deref().and_then(packs::parse_stem)
            && Some(epoch) == inner.epoch
        {
            inner.state().reserve_sequences_up_to(sequence);
        }

        load_listed(inner, listed.objects, &mut gone).await?;
        if gone.len() == gone_before {
            break;
        }
    }

    inner.state().record_listing(is_whole);
    Ok(())
}

/// Adds the packs that are no longer there to `gone`.
async fn load_listed(
    inner: &Arc<Inner>,
    listed: Vec<ObjectMeta>,
    gone: &mut BTreeSet<String>,
) -> Result<(), StoreError> {
    let mut fresh = Vec::new();
    for pack in listed {
        let Some((epoch, sequence)) = packs::parse(&inner.directory, &pack.key) else {
            continue;
        };
        if let Some(ours) = inner.epoch {
            if epoch > ours {
                return Err(StoreError::Fenced {
                    key: pack.key,
                    ours: ours.0,
                    current: epoch.0,
                });
            }
            if epoch == ours {
                inner.state().reserve_sequences_up_to(sequence);
            }
        }
        if inner.state().is_new(&pack.key) && !gone.contains(&pack.key) {
            fresh.push(pack);
        }
    }

    let mut ends = stream::iter(fresh)
        .map(|pack| read_index(inner, pack))
        .buffered(READS_AT_ONCE);
    while let Some((key, index)) = ends.try_next().await? {
        let mut state = inner.state();
        match index {
            IndexRead::Intact(entries) => state.load(key, &entries),
            IndexRead::Gone => _ = gone.insert(key),
            IndexRead::Damaged => _ = state.damaged.insert(key),
        }
    }
    Ok(())
}

/// The result of reading the index of a pack.
pub(super) enum IndexRead {
    Intact(Vec<Entry>),
    /// The pack was deleted since the listing, or has no blocks.
    Gone,
    /// This is no error, since one damaged pack must not prevent the others from being read.
    Damaged,
}

/// Reads the index of a pack, and returns it with the key of that pack.
pub(super) async fn read_index(inner: &Inner, pack: ObjectMeta) -> Result<(String, IndexRead), StoreError> {
    let mut end_bytes = END_GUESS.min(pack.size);
    loop {
        let end = match inner
            .objects
            .get_range(&pack.key, pack.size - end_bytes..pack.size)
            .await
        {
            Ok(end) => end,
            Err(StoreError::Damaged { key, detail }) => return Ok(log_damage(key, &detail)),
            // A groom deleted it since the listing; its living blocks are durable elsewhere.
            Err(StoreError::NotFound(_)) => return Ok((pack.key, IndexRead::Gone)),
            Err(other) => return Err(other),
        };
        match format::read_end(pack.size, &end) {
            Ok(PackIndex::Index(entries)) if entries.is_empty() => return Ok((pack.key, IndexRead::Gone)),
            Ok(PackIndex::Index(entries)) => return Ok((pack.key, IndexRead::Intact(entries))),
            Ok(PackIndex::Needs(bytes)) if bytes > end_bytes => end_bytes = bytes,
            Ok(PackIndex::Needs(_)) => return Ok(log_damage(pack.key, &"its end is missing")),
            Err(error) => return Ok(log_damage(pack.key, &error)),
        }
    }
}

fn log_damage(key: String, error: &dyn std::fmt::Display) -> (String, IndexRead) {
    tracing::error!(%key, fault = %error, "a pack is damaged; its blocks count as absent");
    (key, IndexRead::Damaged)
}

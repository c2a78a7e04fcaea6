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
/// A new owner waits for these reads. A distant bucket answers so many for 20 GB of packs in a second.
const READS_AT_ONCE: usize = 64;
/// Each listing has fewer new packs than the one before, and so less time in which one can be deleted.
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
            inner.state().sequence_taken(sequence);
        }

        load_listed(inner, listed.objects, &mut gone).await?;
        if gone.len() == gone_before {
            break;
        }
    }

    inner.state().listed(is_whole);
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
                inner.state().sequence_taken(sequence);
            }
        }
        if inner.state().is_new(&pack.key) && !gone.contains(&pack.key) {
            fresh.push(pack);
        }
    }

    let mut ends = stream::iter(fresh)
        .map(|pack| read_index(inner, pack))
        .buffered(READS_AT_ONCE);
    while let Some((key, entries)) = ends.try_next().await? {
        let mut state = inner.state();
        match entries {
            Some(entries) if entries.is_empty() => _ = gone.insert(key),
            Some(entries) => state.load(key, &entries),
            None => _ = state.damaged.insert(key),
        }
    }
    Ok(())
}

/// The index of a pack; `None` if it is damaged. One damaged pack must not prevent the others from being read.
/// The index is empty if the pack is gone.
pub(super) async fn read_index(inner: &Inner, pack: ObjectMeta) -> Result<(String, Option<Vec<Entry>>), StoreError> {
    let mut end_bytes = END_GUESS.min(pack.size);
    loop {
        let end = match inner
            .objects
            .get_range(&pack.key, pack.size - end_bytes..pack.size)
            .await
        {
            Ok(end) => end,
            Err(StoreError::Damaged { key, detail }) => return Ok(damaged(key, &detail)),
            // A groom deleted it since the listing; its living blocks are durable elsewhere.
            Err(StoreError::NotFound(_)) => return Ok((pack.key, Some(Vec::new()))),
            Err(other) => return Err(other),
        };
        match format::read_end(pack.size, &end) {
            Ok(PackIndex::Index(entries)) => return Ok((pack.key, Some(entries))),
            Ok(PackIndex::Needs(bytes)) if bytes > end_bytes => end_bytes = bytes,
            Ok(PackIndex::Needs(_)) => return Ok(damaged(pack.key, &"its end is missing")),
            Err(error) => return Ok(damaged(pack.key, &error)),
        }
    }
}

fn damaged(key: String, error: &dyn std::fmt::Display) -> (String, Option<Vec<Entry>>) {
    tracing::error!(%key, fault = %error, "a pack is damaged; its blocks count as absent");
    (key, None)
}

//! Finds the slices that a replay of a few keys can leave out.
//!
//! A segment answers from its key index. A slice that is not merged yet is read once, and the hashes of its keys stay in
//! memory until it is merged. Whatever cannot be judged is not left out, so a damaged index costs only time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headwater_model::{Optime, Ts, limits};

use super::OplogStore;
use super::index::{SegmentRef, SliceLocation};
use super::key_index::{self, KeyHash, KeysOf};
use super::segment::Part;
use super::skips::Skips;
use crate::objects::StoreError;

/// What a replay of some keys reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The slices that touch none of the keys.
    pub skips: Skips,
    /// The stored bytes of the other slices.
    pub bytes: u64,
    /// The segments that are read whole, because their key index is missing or damaged.
    pub unindexed: u64,
}

/// The hashes of the keys of slices that are not merged yet, by the position before each.
#[derive(Default)]
pub(super) struct UnmergedKeys {
    slices: BTreeMap<Optime, Vec<KeyHash>>,
    count: usize,
}

impl UnmergedKeys {
    fn keep(&mut self, previous: Optime, hashes: Vec<KeyHash>) {
        if self.count + hashes.len() <= limits::UNMERGED_KEYS_MAX && !self.slices.contains_key(&previous) {
            self.count += hashes.len();
            self.slices.insert(previous, hashes);
        }
    }

    /// Forgets the slices that were merged or trimmed.
    pub fn forget_before(&mut self, floor: Optime) {
        self.slices = self.slices.split_off(&floor);
        self.count = self.slices.values().map(Vec::len).sum();
    }
}

/// Successive entries, and whether they may touch a key.
struct Verdict {
    previous: Optime,
    last: Optime,
    bytes: u64,
    is_needed: bool,
    /// Where they are, if they are one slice of a segment.
    part: Option<Part>,
}

impl OplogStore {
    /// Selects the slices from `after` to `until` that may touch one of `keys`. The slice that reaches `until` is never
    /// left out, so a reader still finds its end.
    pub async fn select(
        self: &Arc<Self>,
        after: Optime,
        until: Ts,
        keys: &[&[u8]],
        keys_of: KeysOf,
    ) -> Result<Selection, StoreError> {
        let hashes: &Vec<KeyHash> = &keys.iter().map(|key| KeyHash::of(key)).collect();
        let places: Vec<SliceLocation> = self.read_index(|index| {
            let next = |at: Optime| index.locate(at).filter(|_| at.ts < until);
            std::iter::successors(next(after), |place| next(place.last())).collect()
        })?;
        let judge = |place: SliceLocation| async move {
            match place {
                SliceLocation::Segment(segment) => {
                    let verdicts = self.judge_segment(&segment, hashes, until).await;
                    verdicts.ok_or(segment.size)
                }
                SliceLocation::Slice {
                    previous,
                    last,
                    size: bytes,
                } => {
                    let is_needed = self.slice_touches(previous, hashes, keys_of).await != Some(false);
                    Ok(vec![Verdict {
                        previous,
                        last,
                        bytes,
                        is_needed,
                        part: None,
                    }])
                }
            }
        };
        let mut judged = stream::iter(places).map(judge).buffered(limits::OPLOG_READS_AT_ONCE);
        let mut selection = Selection::default();
        while let Some(verdicts) = judged.next().await {
            if let Err(bytes) = verdicts {
                selection.unindexed += 1;
                selection.bytes += bytes;
            }
            let within = |one: &Verdict| one.last > after && one.previous.ts < until;
            for one in verdicts.into_iter().flatten().filter(within) {
                if one.is_needed || one.last.ts >= until {
                    selection.bytes += one.bytes;
                    selection.skips.needed.extend(one.part);
                } else {
                    selection.skips.push(one.previous, one.last)
                }
            }
        }
        Ok(selection)
    }

    /// `None` if the segment has no key index that can be read.
    async fn judge_segment(&self, segment: &SegmentRef, hashes: &[KeyHash], until: Ts) -> Option<Vec<Verdict>> {
        let found = self.search_index(segment, hashes).await?;
        if found.is_empty() && segment.end.after.ts < until {
            let (previous, last) = (segment.previous, segment.end.after);
            return Some(vec![Verdict {
                previous,
                last,
                bytes: segment.size,
                is_needed: false,
                part: None,
            }]);
        }
        let parts = self.segment_parts(segment).await.ok()?;
        let verdicts = parts.iter().enumerate().map(|(number, part)| Verdict {
            previous: part.previous,
            last: part.last,
            bytes: part.len.into(),
            is_needed: found.contains(&(number as u16)),
            part: Some(*part),
        });
        Some(verdicts.collect())
    }

    async fn search_index(&self, segment: &SegmentRef, hashes: &[KeyHash]) -> Option<BTreeSet<u16>> {
        let index = segment.keys?;
        let directory = self
            .read_of_index(segment, 0..key_index::directory_len(index.pages))
            .await?;
        let (directory, len) = (&directory, segment.size.checked_sub(index.offset)?);
        let search = |hash: KeyHash| async move {
            let page = hash.page(index.pages);
            let bytes = self
                .read_of_index(segment, key_index::locate(directory, page, len)?)
                .await?;
            key_index::search(&bytes, page, hash)
        };
        // A lookup has two keys: that of its document, and that of the entries that every replay needs.
        let mut pages = stream::iter(hashes.to_vec()).map(search).buffered(2);
        let mut found = BTreeSet::new();
        while let Some(slices) = pages.next().await {
            found.extend(slices?);
        }
        Some(found)
    }

    async fn read_of_index(&self, segment: &SegmentRef, range: Range<u64>) -> Option<Bytes> {
        let (key, offset) = (self.segment_key(segment), segment.keys?.offset);
        self.objects
            .get_range(&key, offset + range.start..offset + range.end)
            .await
            .ok()
    }

    /// `None` if the slice cannot be read, for example because it was merged meanwhile.
    async fn slice_touches(self: &Arc<Self>, previous: Optime, wanted: &[KeyHash], keys_of: KeysOf) -> Option<bool> {
        let touches = |hashes: &Vec<KeyHash>| wanted.iter().any(|hash| hashes.binary_search(hash).is_ok());
        if let Some(hashes) = self.unmerged_keys.lock().slices.get(&previous) {
            return Some(touches(hashes));
        }
        let step = self.plan(previous, &Skips::default()).await.ok()?.into_iter().next()?;
        let hashes = KeyHash::of_slice(&self.clone().fetch(step).await.ok()?.payload, keys_of);
        let is_touched = touches(&hashes);
        self.unmerged_keys.lock().keep(previous, hashes);
        Some(is_touched)
    }
}

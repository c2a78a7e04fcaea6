//! Finds the slices that a replay of a few keys can leave out.
//!
//! A segment answers from its key index. A slice that is not merged yet is read once, and the hashes of its keys stay in
//! memory until it is merged. A slice whose keys are unknown is not left out, so a damaged index costs only time.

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
        if !limits::UNMERGED_KEYS_MAX.is_exceeded_by(self.count + hashes.len()) && !self.slices.contains_key(&previous)
        {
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
struct Span {
    previous: Optime,
    last: Optime,
    bytes: u64,
    is_needed: bool,
    /// Where they are, if they are one slice of a segment.
    part: Option<Part>,
}

/// What a search for keys has found in one segment or unmerged slice.
enum SearchResult {
    Spans(Vec<Span>),
    /// A segment without a usable key index. All its bytes have to be read.
    Unindexed {
        bytes: u64,
    },
}

impl Selection {
    /// Adds the next span as needed or skipped, unless it lies outside of the replay from `after` to `until`.
    fn add(&mut self, span: &Span, after: Optime, until: Ts) {
        if span.last <= after || span.previous.ts >= until {
            return;
        }

        if span.is_needed || span.last.ts >= until {
            self.bytes += span.bytes;
            self.skips.needed.extend(span.part);
        } else {
            self.skips.push(span.previous, span.last);
        }
    }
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
        let hashes: Vec<KeyHash> = keys.iter().map(|key| KeyHash::of(key)).collect();
        let locations = self.locations_between(after, until)?;
        let search = |location: SliceLocation| self.search_location(location, &hashes, until, keys_of);
        let mut results = stream::iter(locations)
            .map(search)
            .buffered(limits::OPLOG_READS_AT_ONCE);

        let mut selection = Selection::default();
        while let Some(result) = results.next().await {
            match result {
                SearchResult::Spans(spans) => {
                    for span in spans {
                        selection.add(&span, after, until);
                    }
                }
                SearchResult::Unindexed { bytes } => {
                    selection.unindexed += 1;
                    selection.bytes += bytes;
                }
            }
        }
        Ok(selection)
    }

    /// The segments and unmerged slices that have the entries from `after` to `until`, in order.
    fn locations_between(&self, after: Optime, until: Ts) -> Result<Vec<SliceLocation>, StoreError> {
        self.read_index(|index| {
            let mut locations = Vec::new();
            let mut at = after;
            while at.ts < until
                && let Some(location) = index.locate(at)
            {
                at = location.last();
                locations.push(location);
            }
            locations
        })
    }

    async fn search_location(
        self: &Arc<Self>,
        location: SliceLocation,
        hashes: &[KeyHash],
        until: Ts,
        keys_of: KeysOf,
    ) -> SearchResult {
        match location {
            SliceLocation::Segment(segment) => match self.spans_of_segment(&segment, hashes, until).await {
                Some(spans) => SearchResult::Spans(spans),
                None => SearchResult::Unindexed { bytes: segment.size },
            },
            SliceLocation::Slice { previous, last, size } => {
                let is_needed = self.slice_touches(previous, hashes, keys_of).await.unwrap_or(true);
                SearchResult::Spans(vec![Span {
                    previous,
                    last,
                    bytes: size,
                    is_needed,
                    part: None,
                }])
            }
        }
    }

    /// `None` if the segment has no key index that can be read.
    async fn spans_of_segment(&self, segment: &SegmentRef, hashes: &[KeyHash], until: Ts) -> Option<Vec<Span>> {
        let found = self.search_index(segment, hashes).await?;
        if found.is_empty() && segment.end.after.ts < until {
            // The whole segment is skipped, so the list of its slices need not be read.
            return Some(vec![Span {
                previous: segment.previous,
                last: segment.end.after,
                bytes: segment.size,
                is_needed: false,
                part: None,
            }]);
        }

        let parts = self.segment_parts(segment).await.ok()?;
        let spans = parts.iter().enumerate().map(|(number, part)| Span {
            previous: part.previous,
            last: part.last,
            bytes: part.len.into(),
            is_needed: found.contains(&(number as u16)),
            part: Some(*part),
        });
        Some(spans.collect())
    }

    /// The numbers of the slices of a segment that may touch one of the keys, modulo 2¹⁶.
    async fn search_index(&self, segment: &SegmentRef, hashes: &[KeyHash]) -> Option<BTreeSet<u16>> {
        let index = segment.keys?;
        let directory = self
            .read_index_bytes(segment, 0..key_index::directory_len(index.pages))
            .await?;
        let directory = &directory;
        let len = segment.size.checked_sub(index.offset)?;

        let search = |hash: KeyHash| async move {
            let page = hash.page(index.pages);
            let bytes = self
                .read_index_bytes(segment, key_index::locate(directory, page, len)?)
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

    async fn read_index_bytes(&self, segment: &SegmentRef, range: Range<u64>) -> Option<Bytes> {
        let key = self.segment_key(segment);
        let offset = segment.keys?.offset;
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

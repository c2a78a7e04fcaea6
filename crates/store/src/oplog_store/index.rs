//! What is known of an oplog without reading its slices. No I/O happens here.
//!
//! An oplog is: a start, then segments back to back, then slices. Segments between two that are still needed may have
//! been removed; the segment after such a gap is marked, and any other gap is damage. A slice ends at the position that
//! is the key of its successor, so a listing shows the position of every slice. Slices before the end of the segments
//! do not count: segments contain the same entries, or a paused writer stored them under a freed name.

use std::collections::BTreeMap;

use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_protocol::agent::TailOrder;
use serde::{Deserialize, Serialize};

use super::Walked;

/// A position between two slices, with the checksum of the slice that ends there (hexadecimal; empty at the beginning).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPosition {
    /// The position.
    pub after: Optime,
    /// The checksum.
    pub slice: String,
}

impl ChainPosition {
    /// The position as the agent gets it, which continues there.
    pub fn order(&self) -> TailOrder {
        TailOrder {
            after: self.after,
            previous_slice: self.slice.clone(),
            slice_age_ms: None,
        }
    }
}

/// Slices that were merged into one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRef {
    /// The manifest that it was made for; part of its key.
    pub number: u64,
    /// The position before its first entry.
    pub previous: Optime,
    /// Its last entry, and the checksum of its last slice.
    pub end: ChainPosition,
    /// Its length in bytes.
    pub size: u64,
    /// How many slices it holds.
    pub slices: u64,
    /// Whether the segments between the previous one and this one were removed because they were no longer needed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_gap: bool,
    /// Whether it only holds the place of slices that were damaged or missing when their turn to be merged came.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
    /// Its key index; `None` for a segment of version 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<KeyIndexRef>,
}

/// The key index within a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyIndexRef {
    /// The offset of its first byte.
    pub offset: u64,
    /// The number of its pages.
    pub pages: u32,
}

/// The content of `manifest/<number>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Manifests are numbered from 0; each is made from the previous one.
    pub number: u64,
    /// The replica set of the oplog.
    pub replica_set: ReplicaSetId,
    /// The incarnation of the oplog.
    pub incarnation: Incarnation,
    /// Where the incarnation began.
    pub origin: Optime,
    /// Where the stored oplog begins, after earlier entries were trimmed.
    pub start: ChainPosition,
    /// Merged slices, back to back from `start`.
    pub segments: Vec<SegmentRef>,
}

impl Manifest {
    /// Where the segments end: slices with an earlier predecessor do not count.
    pub fn floor(&self) -> &ChainPosition {
        self.segments.last().map_or(&self.start, |segment| &segment.end)
    }
}

/// Where a slice or a series of merged slices is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SliceLocation {
    /// An object of its own.
    Slice {
        /// The position before it, which is its key.
        previous: Optime,
        /// Its last entry.
        last: Optime,
        /// Its length in bytes.
        size: u64,
    },
    /// Within this segment.
    Segment(SegmentRef),
}

impl SliceLocation {
    /// The last position in it.
    pub fn last(&self) -> Optime {
        match self {
            SliceLocation::Slice { last, .. } => *last,
            SliceLocation::Segment(segment) => segment.end.after,
        }
    }
}

/// The index of a begun oplog.
#[derive(Clone, Debug)]
pub struct Index {
    /// The current manifest, which is the one with the highest number.
    pub manifest: Manifest,
    /// Slices after the segments: predecessor → length in bytes.
    pub slices: BTreeMap<Optime, u64>,
    /// The end of the last slice.
    pub tip: ChainPosition,
    /// The slices that were found missing or damaged when the index was loaded.
    pub broken: Vec<Walked>,
}

impl Index {
    /// Where the first entry after `after` is stored; `None` at the tip. `after` must not be before the start.
    pub fn locate(&self, after: Optime) -> Option<SliceLocation> {
        if after >= self.tip.after {
            return None;
        }
        if after < self.manifest.floor().after {
            let at = self
                .manifest
                .segments
                .partition_point(|segment| segment.end.after <= after);
            return self.manifest.segments.get(at).cloned().map(SliceLocation::Segment);
        }

        let (previous, size) = self.slices.range(..=after).next_back()?;
        let last = self.end_of_slice(*previous);
        Some(SliceLocation::Slice {
            previous: *previous,
            last,
            size: *size,
        })
    }

    /// Where the oplog continues if the entry after `after` was removed between segments that are still needed.
    pub fn end_of_gap(&self, after: Optime) -> Option<Optime> {
        let segments = &self.manifest.segments;
        let next = segments.get(segments.partition_point(|segment| segment.end.after <= after))?;
        (next.follows_gap && after < next.previous).then_some(next.previous)
    }

    /// The segments that lie completely between two positions, as the position before them and their last one. The last
    /// segment of the oplog always stays, because the slices continue from its end.
    pub fn segments_between(&self, after: Optime, until: Optime) -> Option<(Optime, Optime)> {
        let (_, segments) = self.manifest.segments.split_last()?;
        let mut within = segments
            .iter()
            .filter(|segment| after <= segment.previous && segment.end.after <= until);
        let first = within.next()?;
        let last = within.next_back().unwrap_or(first);
        Some((first.previous, last.end.after))
    }

    /// The last position of the slice that follows `previous`.
    pub fn end_of_slice(&self, previous: Optime) -> Optime {
        let beyond = (std::ops::Bound::Excluded(previous), std::ops::Bound::Unbounded);
        self.slices
            .range(beyond)
            .next()
            .map_or(self.tip.after, |(next, _)| *next)
    }

    /// Whether a complete slice or segment lies before `keep_after`.
    pub fn can_trim(&self, keep_after: Optime) -> bool {
        let first = self.manifest.segments.first().map(|segment| segment.end.after);
        let first = first.or_else(|| Some(self.end_of_slice(self.oldest_slice()?.0)));
        first.is_some_and(|end| end <= keep_after)
    }

    /// The slice that a merge or a trim would remove first: its predecessor and its length.
    pub fn oldest_slice(&self) -> Option<(Optime, u64)> {
        let (previous, size) = self.slices.first_key_value()?;
        Some((*previous, *size))
    }

    /// Replaces this view by a newer one, but keeps the slices beyond the newer one's tip: the listing behind it may be
    /// older than its manifest, and older than a concurrent append.
    pub fn replace(&mut self, mut newer: Index) {
        if newer.manifest.number < self.manifest.number {
            return;
        }
        if newer.tip.after < self.tip.after {
            newer.slices.extend(self.slices.range(newer.tip.after..));
            newer.tip = self.tip.clone();
        }
        *self = newer;
    }

    /// Adds a slice that extends the tip.
    pub fn extend(&mut self, size: u64, tip: ChainPosition) {
        self.slices.insert(self.tip.after, size);
        self.tip = tip;
    }

    /// How many slices have entries after `from` and up to `to`, and their stored bytes. A segment that is partly
    /// within the range counts as a whole.
    pub fn between(&self, from: Optime, to: Optime) -> (u64, u64) {
        let segments = self
            .manifest
            .segments
            .iter()
            .filter(|segment| segment.end.after > from && segment.previous < to);
        let slices = self.slices.range(..to).rev();
        let slices = slices
            .take_while(|(previous, _)| self.end_of_slice(**previous) > from)
            .map(|(_, size)| (1, *size));
        segments
            .map(|segment| (segment.slices, segment.size))
            .chain(slices)
            .fold((0, 0), |(all_slices, all_bytes), (slices, bytes)| {
                (all_slices + slices, all_bytes + bytes)
            })
    }
}

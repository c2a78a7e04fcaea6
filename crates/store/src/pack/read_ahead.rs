//! Reads the blocks that a scan will need next. Leaves are written in the order of their keys, so one request mostly gets all of
//! them. They bypass the cache, where they would displace the blocks that lookups need.
//!
//! The leaves of scattered documents would each take a request. In a bucket, one request also covers those that are near each other.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headwater_host::Host;
use headwater_model::{BlockId, limits};

use super::state::BlockState;
use super::{Inner, format};
use crate::blocks::{Fetched, ReadPattern};

/// The longest gap between scattered blocks that is read to save a request. MinIO spends as long on a request as on a megabyte.
const SCATTERED_GAP_MAX_BYTES: u64 = 512 << 10;
/// The gaps of a batch have at most so many times the stored bytes of its blocks, which bounds memory and billed traffic.
const SCATTERED_GAPS_FACTOR: u64 = 3;

/// Bytes of a pack that one request reads.
#[derive(Debug, PartialEq)]
struct Extent {
    key: String,
    range: Range<u64>,
    /// The blocks in it: their positions among the wanted ones, and their ranges in the pack.
    blocks: Vec<(usize, Range<u64>)>,
}

impl Extent {
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The bytes between this extent and a later one of the same pack.
    fn gap_to(&self, next: &Extent) -> Option<u64> {
        if self.key != next.key {
            return None;
        }
        next.range.start.checked_sub(self.range.end)
    }

    /// Cuts the stored blocks out of the answer to its request. An incomplete answer gives none.
    fn cut(&self, answer: &Bytes) -> Vec<(usize, Bytes)> {
        if answer.len() as u64 != self.bytes() {
            return Vec::new();
        }

        let wanted_bytes: u64 = self.blocks.iter().map(|(_, range)| range.end - range.start).sum();
        let offset = |at: u64| (at - self.range.start) as usize;
        let mut blocks = Vec::new();
        for (position, range) in &self.blocks {
            let mut block = answer.slice(offset(range.start)..offset(range.end));
            if wanted_bytes < self.bytes() {
                // A slice would keep the gaps in memory.
                block = Bytes::copy_from_slice(&block);
            }
            blocks.push((*position, block));
        }
        blocks
    }
}

/// Joins the blocks that are adjacent in a pack, whatever their order. Pending and unknown blocks are left out.
fn extents(states: impl Iterator<Item = Option<BlockState>>) -> Vec<Extent> {
    let packed = states.enumerate().filter_map(|(position, state)| match state? {
        BlockState::Packed { key, range } => Some((key, range.start, range.end, position)),
        BlockState::Pending(_) => None,
    });
    let mut packed: Vec<_> = packed.collect();
    packed.sort();

    let mut extents: Vec<Extent> = Vec::new();
    for (key, start, end, position) in packed {
        let block = (position, start..end);
        match extents.last_mut() {
            Some(last) if last.key == key && last.range.end == start => {
                last.range.end = end;
                last.blocks.push(block);
            }
            _ => extents.push(Extent {
                key,
                range: start..end,
                blocks: vec![block],
            }),
        }
    }
    extents
}

/// Joins sorted extents across their gaps, as far as the limits allow. Each gap saves one request, so the shortest go first.
fn bridge_gaps(extents: Vec<Extent>) -> Vec<Extent> {
    let mut gaps = Vec::new();
    for (index, pair) in extents.windows(2).enumerate() {
        gaps.extend(pair[0].gap_to(&pair[1]).map(|bytes| (bytes, index + 1)));
    }
    gaps.sort_unstable();

    let mut budget = SCATTERED_GAPS_FACTOR * extents.iter().map(Extent::bytes).sum::<u64>();
    let mut joins_previous = vec![false; extents.len()];
    for (bytes, index) in gaps {
        if bytes > budget.min(SCATTERED_GAP_MAX_BYTES) {
            break;
        }
        budget -= bytes;
        joins_previous[index] = true;
    }

    let mut joined: Vec<Extent> = Vec::new();
    for (extent, joins) in extents.into_iter().zip(joins_previous) {
        match joined.last_mut() {
            Some(last) if joins => {
                last.range.end = extent.range.end;
                last.blocks.extend(extent.blocks);
            }
            _ => joined.push(extent),
        }
    }
    joined
}

/// The requests that read these extents, and how many of them run at once.
fn plan(extents: Vec<Extent>, pattern: ReadPattern, is_bucket: bool) -> (Vec<Extent>, usize) {
    if is_bucket && pattern == ReadPattern::Scattered {
        (bridge_gaps(extents), limits::SCATTERED_REQUESTS_AT_ONCE)
    } else {
        (extents, limits::READ_AHEAD_REQUESTS_AT_ONCE)
    }
}

/// See [`crate::blocks::Blocks::read_ahead`].
pub async fn read(inner: Arc<Inner>, host: Host, ids: Vec<BlockId>, pattern: ReadPattern) -> Vec<Option<Bytes>> {
    let fetched = fetch(inner, ids, pattern).await;
    let open_all = move || fetched.into_iter().map(|block| block?.open()).collect();
    host.compute(open_all).await
}

/// See [`crate::blocks::Blocks::fetch_ahead`].
pub async fn fetch(inner: Arc<Inner>, ids: Vec<BlockId>, pattern: ReadPattern) -> Vec<Option<Fetched>> {
    let extents = {
        let state = inner.state();
        extents(ids.iter().map(|id| state.find(id)))
    };
    let objects = &inner.objects;
    let turns = &inner.reads_ahead;
    let (requests, at_once) = plan(extents, pattern, objects.bills_requests(&inner.directory));

    let reads = stream::iter(requests).map(|extent: Extent| async move {
        // The semaphore is never closed.
        let _turn = turns.acquire().await;
        let answer = objects.get_range(&extent.key, extent.range.clone()).await;
        extent.cut(&answer.unwrap_or_default())
    });
    let stored: Vec<_> = reads.buffer_unordered(at_once).collect().await;

    let mut fetched = Vec::from_iter(ids.iter().map(|_| None));
    for (position, block) in stored.into_iter().flatten() {
        let id = ids[position];
        let inner = inner.clone();
        fetched[position] = Some(Fetched::new(move || {
            let raw = format::unpack_block(&inner.naming, id, &block).ok()?;
            inner.state().figures.blocks_read += 1;
            Some(raw)
        }));
    }
    fetched
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(key: &str, range: Range<u64>) -> Option<BlockState> {
        let key = key.to_owned();
        Some(BlockState::Packed { key, range })
    }

    #[test]
    fn only_adjacent_blocks_of_one_pack_are_one_request() {
        let places = [
            packed("a", 8..20),
            packed("b", 30..35),
            None,
            packed("a", 20..30),
            Some(BlockState::Pending(Bytes::new())),
            packed("b", 36..40),
            packed("a", 5..8),
        ];
        let found = extents(places.into_iter());
        let found: Vec<_> = found
            .iter()
            .map(|one| (&one.key[..], one.range.clone(), &one.blocks[..]))
            .collect();
        assert_eq!(
            found,
            [
                ("a", 5..30, &[(6, 5..8), (0, 8..20), (3, 20..30)][..]),
                ("b", 30..35, &[(1, 30..35)][..]),
                ("b", 36..40, &[(5, 36..40)][..])
            ]
        );
    }

    #[test]
    fn the_shortest_gaps_are_bridged_within_the_limits() {
        let bridged = |places: [Option<BlockState>; 3]| {
            let requests = bridge_gaps(extents(places.into_iter()));
            Vec::from_iter(requests.into_iter().map(|request| request.range))
        };

        let beyond_budget = [0..10, 70..80, 120..130].map(|range| packed("a", range));
        assert_eq!(bridged(beyond_budget), [0..10, 70..130]);

        let far = [0..900_000, 900_005..900_010, 1_500_000..1_500_010].map(|range| packed("a", range));
        assert_eq!(bridged(far), [0..900_010, 1_500_000..1_500_010]);

        let repeated_or_elsewhere = [packed("a", 0..10), packed("a", 0..10), packed("b", 11..20)];
        assert_eq!(bridged(repeated_or_elsewhere), [0..10, 0..10, 11..20]);
    }

    #[test]
    fn blocks_are_cut_out_of_a_whole_answer_and_do_not_keep_its_gaps() {
        let requests = bridge_gaps(extents([packed("a", 15..18), packed("a", 10..12)].into_iter()));
        let answer = Bytes::from(b"ab---cde".to_vec());

        let blocks = requests[0].cut(&answer);
        assert!(answer.is_unique());
        assert_eq!(blocks, [(1, Bytes::from("ab")), (0, Bytes::from("cde"))]);
        assert!(requests[0].cut(&answer.slice(..7)).is_empty());
    }

    #[test]
    fn a_batch_of_scattered_leaves_takes_one_round_trip_to_a_bucket() {
        const LEAF: u64 = 32 << 10;
        // The gaps between these 24 leaves have 1, 3, 6 and 20 leaves in turn.
        let leaves = (0..6_u64).flat_map(|group| [0, 2, 6, 13].map(|leaf: u64| 34 * group + leaf));
        let places = leaves.map(|leaf| packed("a", leaf * LEAF..(leaf + 1) * LEAF));
        let requests_rounds_and_leaves = |pattern, is_bucket| {
            let (requests, at_once) = plan(extents(places.clone()), pattern, is_bucket);
            let bytes: u64 = requests.iter().map(Extent::bytes).sum();
            (requests.len(), requests.len().div_ceil(at_once), bytes / LEAF)
        };

        assert_eq!(requests_rounds_and_leaves(ReadPattern::Scattered, true), (6, 1, 84));
        assert_eq!(requests_rounds_and_leaves(ReadPattern::Scattered, false), (24, 3, 24));
        assert_eq!(requests_rounds_and_leaves(ReadPattern::Bulk, true), (24, 3, 24));
    }
}

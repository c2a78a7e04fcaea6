//! Reads the blocks that a scan will need next. Leaves are written in the order of their keys, so one request mostly gets all of
//! them. They bypass the cache, where they would displace the blocks that lookups need.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headwater_host::Host;
use headwater_model::{BlockId, limits};

use super::state::BlockState;
use super::{Inner, format};

/// Bytes of a pack that one request reads.
#[derive(Debug, PartialEq)]
struct Extent {
    key: String,
    range: Range<u64>,
    /// The blocks that follow each other in it: their positions among the wanted ones, and their stored lengths.
    blocks: Vec<(usize, usize)>,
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
        let block = (position, (end - start) as usize);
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

/// See [`crate::blocks::Blocks::read_ahead`].
pub async fn read(inner: Arc<Inner>, host: Host, ids: Vec<BlockId>) -> Vec<Option<Bytes>> {
    let extents = {
        let state = inner.state();
        extents(ids.iter().map(|id| state.find(id)))
    };

    let objects = &inner.objects;
    let reads = stream::iter(extents).map(|Extent { key, range, blocks }| async move {
        (blocks, objects.get_range(&key, range).await.unwrap_or_default())
    });
    let stored: Vec<_> = reads.buffered(limits::READ_AHEAD_REQUESTS_AT_ONCE).collect().await;

    let unpack = move || {
        let mut raws = vec![None; ids.len()];
        for (blocks, mut bytes) in stored {
            for (position, len) in blocks {
                let block = bytes.split_to(len.min(bytes.len()));
                raws[position] = format::unpack_block(&inner.naming, ids[position], &block).ok();
            }
        }
        inner.state().figures.blocks_read += raws.iter().flatten().count() as u64;
        raws
    };
    host.blocking(unpack).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_adjacent_blocks_of_one_pack_are_one_request() {
        let packed = |key: &str, range| {
            let key = key.to_owned();
            Some(BlockState::Packed { key, range })
        };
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
                ("a", 5..30, &[(6, 3), (0, 12), (3, 10)][..]),
                ("b", 30..35, &[(1, 5)]),
                ("b", 36..40, &[(5, 4)])
            ]
        );
    }
}

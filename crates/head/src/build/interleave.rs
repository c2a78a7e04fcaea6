//! Merges the runs of an initial sync that interleave.
//!
//! With random ids, almost every record comes from another run than the one before. [`crate::merge::Merge`] is made for long
//! stretches of one run, and hands out owned records. This loop copies each record straight from its leaf into the writer.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use futures::future::try_join_all;
use headwater_block::sort::HeapKey;

use super::KeyRange;
use crate::error::HeadError;
use crate::tree::{Cursor, Position, TreeWriter};
use crate::yield_budget::YieldBudget;

/// The next record of a run. The greatest has the least key, and of equal keys that of the latest run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Next {
    key: Reverse<HeapKey<Vec<u8>>>,
    run: usize,
}

impl Next {
    /// `None` unless the cursor is at a record.
    fn of(run: usize, cursor: &Cursor) -> Option<Next> {
        let (key, _) = cursor.record_bytes()?;
        let key = Reverse(HeapKey::new(key.to_vec()));
        Some(Next { key, run })
    }
}

/// Appends the records up to the end of `range` to `writer`. The runs are given oldest first.
pub(super) async fn merge(mut runs: Vec<Cursor>, range: &KeyRange, writer: &mut TreeWriter) -> Result<(), HeadError> {
    try_join_all(runs.iter_mut().map(Cursor::descend)).await?;
    let mut heap = BinaryHeap::new();
    for (run, cursor) in runs.iter().enumerate() {
        heap.extend(Next::of(run, cursor));
    }

    let mut yield_budget = YieldBudget::default();
    while let Some(&Next { run, .. }) = heap.peek()
        && let Some((key, value)) = runs[run].record_bytes()
        && range.ends_after(key)
    {
        // Of a document that was scanned twice, the later copy comes first, and counts.
        if writer.last_key() != Some(key) {
            writer.add(key, value).await?;
        }

        let cursor = &mut runs[run];
        cursor.skip();
        if !advance_within_leaf(&mut heap, cursor) {
            let least_of_others = heap.peek().map(|next| &next.key.0.bytes[..]);
            open_next_leaf(cursor, least_of_others, range, writer).await?;
            heap.extend(Next::of(run, cursor));
        }
        yield_budget.step().await;
    }
    Ok(())
}

/// Gives the top of the heap the next key of its cursor. At the end of a leaf, it removes the top and returns `false`.
fn advance_within_leaf(heap: &mut BinaryHeap<Next>, cursor: &Cursor) -> bool {
    let Some(mut top) = heap.peek_mut() else {
        return false;
    };
    let Some((key, _)) = cursor.record_bytes() else {
        PeekMut::pop(top);
        return false;
    };
    top.key.0.set(key);
    true
}

/// Moves a cursor to a record. On the way, the writer takes over whole subtrees in which no other run has a key.
async fn open_next_leaf(
    cursor: &mut Cursor,
    least_of_others: Option<&[u8]>,
    range: &KeyRange,
    writer: &mut TreeWriter,
) -> Result<(), HeadError> {
    while let Position::Subtree { level, entry } = cursor.position() {
        let precedes_others = least_of_others.is_none_or(|least| entry.last[..] < *least);
        if precedes_others && range.ends_after(&entry.last) && writer.reuse(level, entry).await? {
            cursor.skip();
        } else {
            cursor.open().await?;
        }
    }
    Ok(())
}

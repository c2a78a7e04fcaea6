//! Finds the leaves of a bottom layer that changes touch, without reading any of them.

use std::sync::Arc;

use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::record::Record;
use headwater_store::blocks::Blocks;

use crate::error::HeadError;
use crate::merge::{Merge, Step};
use crate::tree::{Cursor, Leaves, Position, Root};
use crate::yield_budget::YieldBudget;

/// The leaves that a merge with some changes opens.
#[derive(Default)]
pub(crate) struct Touched {
    /// The first [`limits::READ_AHEAD_LISTED_MAX`] of them.
    pub leaves: Leaves,
    /// The bytes of all.
    pub bytes: u64,
}

/// Compares the keys of `changes` with the interior nodes of `bottom`. Stops once the leaves have more than `max_bytes` bytes.
pub(crate) async fn survey(
    blocks: &Arc<dyn Blocks>,
    bottom: &Root,
    mut changes: Merge<Record>,
    max_bytes: u64,
) -> Result<Touched, HeadError> {
    let mut below = Cursor::new(blocks.clone(), Some(bottom), None);
    let mut touched = Touched::default();
    // The last key of the last touched leaf. Changes up to it touch no further leaf.
    let mut reached = Bytes::new();
    let mut yield_budget = YieldBudget::default();

    while touched.bytes <= max_bytes
        && let Some(Step::Record { key, .. }) = changes.next(|_, _, _| false).await?
    {
        yield_budget.step().await;
        while key > reached {
            match below.position() {
                Position::End => return Ok(touched),
                Position::Record(_) => below.skip(),
                Position::Subtree { entry, .. } if entry.last < key => below.skip(),
                Position::Subtree { level: 0, entry } => {
                    if !limits::READ_AHEAD_LISTED_MAX.is_reached_by(touched.leaves.len()) {
                        touched.leaves.push_back((entry.id, entry.bytes));
                    }
                    touched.bytes += entry.bytes;
                    reached = entry.last.clone();
                    below.skip();
                }
                Position::Subtree { .. } => below.open().await?,
            }
        }
    }
    Ok(touched)
}

//! A scan finds out which blocks are alive and how much of each pack they are: the mark phase of a groom. It is part
//! of the state; no I/O happens here.
//!
//! A block is alive if it was marked, or looked up while the scan ran, or written after the scan began. Condemning
//! a pack unlinks its dead blocks at once, so that a writer that puts one of them again stores it again. Its living
//! blocks are read from it until they are durable elsewhere.

use std::collections::BTreeSet;

use headwater_model::BlockId;

use super::state::State;
use super::table::Location;

/// Marks on the rows of the table, as many as there were when the scan began.
pub struct LiveBlocks {
    /// Rows from this one on were added later, and are alive.
    rows: u32,
    /// Packs from this one on were added later.
    packs: u32,
    marks: Vec<u64>,
    /// Marked rows of interior nodes whose children were marked too. A mark alone does not imply that: it may come from
    /// a writer that only looked up the node.
    entered: Vec<u64>,
}

/// How much of a pack is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackWeight {
    /// Its key.
    pub key: String,
    /// Its number in the order in which packs became known; for [`super::groom::LiveBlockScan::condemn`].
    pub number: u32,
    /// Stored bytes of living blocks.
    pub living_bytes: u64,
    /// The number of living blocks.
    pub living_blocks: u64,
    /// All other bytes: dead blocks, blocks that are also stored elsewhere, and the index.
    pub dead_bytes: u64,
}

/// Sets a bit and returns whether it was clear before. Does nothing beyond the end.
fn set_bit(bits: &mut [u64], at: u32) -> bool {
    let Some(group) = bits.get_mut(at as usize / 64) else {
        return false;
    };
    let bit = 1 << (at % 64);
    let fresh = *group & bit == 0;
    *group |= bit;
    fresh
}

impl LiveBlocks {
    fn new(rows: u32, packs: u32) -> LiveBlocks {
        LiveBlocks {
            rows,
            packs,
            marks: vec![0; (rows as usize).div_ceil(64)],
            entered: vec![0; (rows as usize).div_ceil(64)],
        }
    }

    /// Marks a row.
    pub fn mark(&mut self, row: u32) {
        set_bit(&mut self.marks, row);
    }

    /// Marks a row, and records that its children are being marked. Returns whether they have to be: always for rows
    /// that were added since the scan began, else only the first time.
    fn enter(&mut self, row: u32) -> bool {
        set_bit(&mut self.marks, row);
        row >= self.rows || set_bit(&mut self.entered, row)
    }

    fn is_alive(&self, row: u32) -> bool {
        row >= self.rows || self.marks[row as usize / 64] & (1 << (row % 64)) != 0
    }
}

impl State {
    /// Begins a scan for living blocks; `false` while another runs.
    pub(super) fn begin_live_scan(&mut self) -> bool {
        let idle = self.live_blocks.is_none();
        if idle {
            self.live_blocks = Some(LiveBlocks::new(self.table.rows(), self.packs.len() as u32));
        }
        idle
    }

    pub(super) fn end_live_scan(&mut self) {
        self.live_blocks = None;
    }

    /// Marks a block with children; returns whether these have to be marked now. `None` if the block is not known.
    pub(super) fn enter(&mut self, id: &BlockId) -> Option<bool> {
        let Some(row) = self.table.number(id) else {
            return self.pending.contains_key(id).then_some(true);
        };
        Some(
            self.live_blocks
                .as_mut()
                .is_none_or(|live_blocks| live_blocks.enter(row)),
        )
    }

    /// The stored bytes of a block that is not alive so far, and otherwise 0. `None` if the block is not known.
    pub(super) fn unmarked_bytes(&self, id: &BlockId) -> Option<u64> {
        let Some(row) = self.table.number(id) else {
            return self.pending.contains_key(id).then_some(0);
        };
        if self.live_blocks.as_ref().is_none_or(|marks| marks.is_alive(row)) {
            return Some(0);
        }
        self.table.at(row).map(|(_, at)| u64::from(at.stored))
    }

    /// Living bytes and blocks of every pack that existed when the scan began. Dead bytes follow from the length of
    /// the pack.
    pub(super) fn living(&self) -> Vec<(u64, u64)> {
        let Some(live_blocks) = &self.live_blocks else {
            return Vec::new();
        };

        let mut living = vec![(0, 0); live_blocks.packs as usize];
        for row in 0..self.table.rows() {
            if let Some((_, at)) = self.table.at(row)
                && live_blocks.is_alive(row)
                && let Some((bytes, blocks)) = living.get_mut(at.pack as usize)
            {
                *bytes += u64::from(at.stored);
                *blocks += 1;
            }
        }
        living
    }

    /// Unlinks the dead blocks of packs, and returns the living ones with their locations.
    pub(super) fn condemn(&mut self, packs: &BTreeSet<u32>) -> Vec<(BlockId, Location)> {
        let State {
            live_blocks,
            table,
            figures,
            ..
        } = self;
        let Some(live_blocks) = live_blocks else {
            return Vec::new();
        };

        let predates_scan = |pack: &&u32| **pack < live_blocks.packs;
        let packs: BTreeSet<u32> = packs.iter().filter(predates_scan).copied().collect();
        let mut living = Vec::new();
        for row in 0..table.rows() {
            match table.at(row) {
                Some((id, at)) if packs.contains(&at.pack) && live_blocks.is_alive(row) => living.push((id, at)),
                Some((_, at)) if packs.contains(&at.pack) => {
                    figures.stored_bytes -= u64::from(at.stored).min(figures.stored_bytes);
                    table.unlink(row);
                }
                _ => {}
            }
        }
        living
    }

    /// Whether no block is located in these packs any more.
    pub(super) fn are_empty_now(&self, packs: &BTreeSet<u32>) -> bool {
        (0..self.table.rows()).all(|row| self.table.at(row).is_none_or(|(_, at)| !packs.contains(&at.pack)))
    }
}

//! The state of a pack store: durable blocks by pack, pending ones, and figures. No I/O happens here.
//!
//! A new block is *pending*: first in the one *open* pack, and then in a *closed* pack that waits to be written. Once that is
//! durable, the block moves to the table. A closed pack has a *number*, which identifies it in memory, and a *sequence number*,
//! which is part of its key and changes if that key is taken.
//!
//! ```text
//! add ──> open ── close ──> closed ── record_written ──> table <── load (a pack found in the store)
//! ```
//!
//! A durable pack has another number, a `u32`: its position in `packs`. The table knows one location for each block, so if
//! several packs have a block, the one that was loaded last counts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;
use headwater_model::BlockId;

use super::format::Entry;
use super::live_blocks::LiveBlocks;
use super::stats::PackStats;
use super::table::{Location, Table};

/// Where a block is stored.
pub enum BlockState {
    /// Not durable yet: the bytes that will be stored.
    Pending(Bytes),
    /// In a pack.
    Packed {
        /// The pack.
        key: String,
        /// The block's bytes within it.
        range: Range<u64>,
    },
}

/// A full pack that is not durable yet.
struct Closed {
    blocks: Vec<BlockId>,
    /// The sequence number of its key, or of the last attempt to write it.
    sequence: u64,
    /// Whether it has only blocks that a groom moves.
    is_groom_pack: bool,
}

/// The state. Maps by block id are for lookup only; the order of blocks comes from the vectors.
#[derive(Default)]
pub struct State {
    /// The location of each durable block.
    pub(super) table: Table,
    /// The keys of all packs that were ever loaded. The table refers to a pack by its position here.
    pub(super) packs: Vec<String>,
    /// Those of `packs` that are not deleted.
    known: BTreeSet<String>,
    /// Packs whose index cannot be read.
    pub damaged: BTreeSet<String>,
    /// Packs that a former owner condemned and may delete at any moment: their blocks count as absent.
    pub(super) condemned: BTreeSet<String>,
    /// `Some` while the packs are known from a saved listing, which may lack some. It has the packs that this process has deleted
    /// since: a later listing may still show one, and must not bring its blocks back.
    deleted_since_saved: Option<BTreeSet<String>>,
    /// The compressed bytes of the blocks in the open and the closed packs.
    pub(super) pending: HashMap<BlockId, Bytes>,
    /// The blocks of the open pack, in their order.
    open: Vec<BlockId>,
    open_bytes: usize,
    /// The closed packs by their numbers.
    closed: BTreeMap<u64, Closed>,
    /// The number for the next closed pack.
    next_closed: u64,
    next_sequence: u64,
    pub(super) figures: PackStats,
    /// The marks of a groom, while its scan for living blocks runs.
    pub(super) live_blocks: Option<LiveBlocks>,
    /// Lengths of `packs`, in the same order.
    sizes: Vec<u64>,
    /// The packs with a block that the table locates in another pack, or nowhere.
    superseded: BTreeSet<String>,
    /// The packs whose blocks a repair has moved into memory, and that may have the only durable copy of them.
    pub(super) drained: BTreeSet<String>,
    /// Blocks of which no intact copy was found. If one of them is put again, it is stored again.
    pub(super) lost: BTreeSet<BlockId>,
    /// Damaged blocks that reads came across, with their packs.
    pub(super) read_errors: Vec<(BlockId, String)>,
    /// Signals each addition to `read_errors`.
    pub(super) read_failed: tokio::sync::watch::Sender<()>,
}

/// How many of the damaged blocks that reads came across are remembered until `take_read_errors` collects them.
const READ_ERRORS_KEPT: usize = 64;

impl State {
    /// An empty state in which the blocks of these packs count as absent.
    pub fn without(condemned: &BTreeSet<String>) -> State {
        State {
            condemned: condemned.clone(),
            ..State::default()
        }
    }

    /// Whether the block is durable or pending. The caller may rely on the answer, so a running scan for living blocks
    /// counts the block as alive.
    pub fn contains(&mut self, id: &BlockId) -> bool {
        let Some(row) = self.table.number(id) else {
            return self.pending.contains_key(id);
        };
        if let Some(live_blocks) = &mut self.live_blocks {
            live_blocks.mark(row);
        }
        true
    }

    /// Where the block is stored.
    pub fn find(&self, id: &BlockId) -> Option<BlockState> {
        if let Some(stored) = self.pending.get(id) {
            return Some(BlockState::Pending(stored.clone()));
        }
        let at = self.table.get(id)?;
        let range = u64::from(at.offset)..u64::from(at.offset) + u64::from(at.stored);
        Some(BlockState::Packed {
            key: self.packs[at.pack as usize].clone(),
            range,
        })
    }

    /// Adds a block of a damaged pack to the open pack, so that it is stored again.
    pub(super) fn add_again(&mut self, id: BlockId, stored: Bytes) {
        // An earlier attempt that failed has added it already.
        if self.pending.contains_key(&id) {
            return;
        }
        self.open_bytes += stored.len();
        self.open.push(id);
        self.pending.insert(id, stored);
    }

    /// Forgets a pack that is deleted: its key may be used again for another.
    pub(super) fn forget(&mut self, key: &str) {
        self.known.remove(key);
        self.damaged.remove(key);
        self.superseded.remove(key);
        self.condemned.remove(key);
        if let Some(deleted) = &mut self.deleted_since_saved {
            deleted.insert(key.to_owned());
        }
    }

    /// Records that the packs of a listing are loaded, and whether that was one of the whole directory.
    pub(super) fn record_listing(&mut self, is_whole: bool) {
        self.deleted_since_saved = if is_whole { None } else { Some(BTreeSet::new()) };
    }

    /// Whether the store may have packs that no listing has shown.
    pub(super) fn may_lack_packs(&self) -> bool {
        self.deleted_since_saved.is_some()
    }

    /// Whether a listed pack is to be loaded.
    pub(super) fn is_new(&self, key: &str) -> bool {
        let deleted = self.deleted_since_saved.as_ref();
        !self.knows(key) && deleted.is_none_or(|deleted| !deleted.contains(key))
    }

    /// The number of a known pack.
    pub(super) fn number_of(&self, key: &str) -> Option<u32> {
        let position = self.packs.iter().position(|pack| pack == key)?;
        u32::try_from(position).ok()
    }

    /// Adds a block to the open pack. Returns the number of the pack if it is closed now.
    pub fn add(&mut self, id: BlockId, stored: Bytes, pack_bytes: usize) -> Option<u64> {
        if self.contains(&id) {
            return None;
        }

        self.open_bytes += stored.len();
        self.open.push(id);
        self.pending.insert(id, stored);
        if self.open_bytes >= pack_bytes {
            self.close()
        } else {
            None
        }
    }

    /// Closes the open pack, unless it is empty.
    pub fn close(&mut self) -> Option<u64> {
        let blocks = std::mem::take(&mut self.open);
        self.open_bytes = 0;
        self.add_closed(blocks, false)
    }

    /// Makes a closed pack of the blocks that a groom moves, without those that are pending already.
    pub(super) fn close_moved(&mut self, mut moved: Vec<(BlockId, Bytes)>) {
        moved.retain(|(id, _)| !self.pending.contains_key(id));
        self.add_closed(moved.iter().map(|(id, _)| *id).collect(), true);
        self.pending.extend(moved);
    }

    fn add_closed(&mut self, blocks: Vec<BlockId>, is_groom_pack: bool) -> Option<u64> {
        if blocks.is_empty() {
            return None;
        }

        let number = self.next_closed;
        self.next_closed += 1;
        let sequence = self.take_sequence();
        self.closed.insert(
            number,
            Closed {
                blocks,
                sequence,
                is_groom_pack,
            },
        );
        Some(number)
    }

    /// Whether a closed pack is one of [`State::close_moved`].
    pub(super) fn is_groom_pack(&self, number: u64) -> bool {
        self.closed.get(&number).is_some_and(|closed| closed.is_groom_pack)
    }

    /// A sequence number that no pack of this process has.
    pub fn take_sequence(&mut self) -> u64 {
        self.next_sequence += 1;
        self.next_sequence - 1
    }

    /// Sequence numbers up to this one are in use.
    pub fn reserve_sequences_up_to(&mut self, sequence: u64) {
        self.next_sequence = self.next_sequence.max(sequence + 1);
    }

    /// The lowest sequence number that a closed or a later pack can get.
    pub(super) fn first_unwritten_sequence(&self) -> u64 {
        let closed = self.closed.values().map(|closed| closed.sequence);
        closed.fold(self.next_sequence, u64::min)
    }

    /// Packs that are closed but not durable, oldest first.
    pub fn closed_numbers(&self) -> Vec<u64> {
        self.closed.keys().copied().collect()
    }

    /// How many packs are closed but not durable.
    pub fn closed_count(&self) -> usize {
        self.closed.len()
    }

    /// The sequence number and blocks of a closed pack; `None` once it is durable.
    pub fn closed(&self, number: u64) -> Option<(u64, Vec<(BlockId, Bytes)>)> {
        let closed = self.closed.get(&number)?;
        let stored = |id: &BlockId| Some((*id, self.pending.get(id)?.clone()));
        Some((closed.sequence, closed.blocks.iter().filter_map(stored).collect()))
    }

    /// The blocks were copied into the bytes of their pack. Refer to those from now on, so that no block is in memory
    /// twice while the pack is being written.
    pub fn share_pack_bytes(&mut self, pack: &Bytes, entries: &[Entry]) {
        for entry in entries {
            if let Some(stored) = self.pending.get_mut(&entry.id) {
                *stored = pack.slice(entry.offset as usize..(entry.offset + entry.stored) as usize);
            }
        }
    }

    /// Another pack has the key of this sequence number: takes the next one.
    pub fn renew_sequence(&mut self, number: u64) -> u64 {
        let sequence = self.take_sequence();
        if let Some(closed) = self.closed.get_mut(&number) {
            closed.sequence = sequence;
        }
        sequence
    }

    /// Records that the closed pack is durable under `key`.
    pub fn record_written(&mut self, number: u64, key: String, entries: &[Entry]) {
        if self.closed.remove(&number).is_none() {
            return;
        }

        self.load_written(key, entries);
        for entry in entries {
            self.pending.remove(&entry.id);
        }
        if self.pending.is_empty() {
            self.drained.clear();
        }
    }

    /// Adds the index of a pack that this process has written.
    pub fn load_written(&mut self, key: String, entries: &[Entry]) {
        self.load(key, entries);
        for entry in entries {
            self.figures.blocks_written += 1;
            self.figures.stored_bytes_written += u64::from(entry.stored);
        }
    }

    /// Whether a pack is known, readable or damaged.
    pub fn knows(&self, key: &str) -> bool {
        self.known.contains(key) || self.damaged.contains(key) || self.condemned.contains(key)
    }

    /// Adds the index of a durable pack.
    pub fn load(&mut self, key: String, entries: &[Entry]) {
        if !self.known.insert(key.clone()) {
            return;
        }

        let pack = self.packs.len() as u32;
        self.packs.push(key);
        self.sizes.push(super::format::pack_len(entries));
        for entry in entries {
            let location = Location {
                pack,
                offset: entry.offset,
                stored: entry.stored,
            };
            if self.table.insert(entry.id, location) {
                self.figures.raw_bytes += u64::from(entry.raw);
                self.figures.stored_bytes += u64::from(entry.stored);
            } else if let Some(row) = self.table.number(&entry.id) {
                // Stored again by a groom, by a repair, or by a writer that still had a lost block. The new copy was
                // verified, while the old one will be deleted or is damaged.
                self.supersede(&entry.id);
                self.table.relocate(row, location);
            }
        }
    }

    /// Records that the table is about to forget this copy of a block.
    fn supersede(&mut self, id: &BlockId) {
        let pack = self.table.get(id).and_then(|at| self.packs.get(at.pack as usize));
        if let Some(pack) = pack.filter(|pack| !self.superseded.contains(*pack)) {
            self.superseded.insert(pack.clone());
        }
    }

    /// Whether a pack may have a copy of a block that the table locates elsewhere.
    pub(super) fn may_have_copies(&self, key: &str) -> bool {
        !self.known.contains(key) || self.superseded.contains(key)
    }

    /// Forgets where a block is stored.
    pub(super) fn unlink(&mut self, id: &BlockId) {
        self.supersede(id);
        if let Some(row) = self.table.number(id) {
            self.table.unlink(row);
        }
    }

    /// A caller brings a block whose stored copy is lost. Forgets that copy, so that the block is stored again.
    pub(super) fn forget_lost_block(&mut self, id: &BlockId) {
        if !self.lost.is_empty() && self.lost.remove(id) {
            self.unlink(id);
        }
    }

    /// The numbers of the packs that should contain the lost blocks.
    pub(super) fn packs_with_lost_blocks(&self) -> BTreeSet<u32> {
        let locations = self.lost.iter().filter_map(|id| self.table.get(id));
        locations.map(|at| at.pack).collect()
    }

    /// Known packs with their lengths.
    pub(super) fn packs_with_sizes(&self) -> Vec<(String, u64)> {
        let all = self.packs.iter().zip(&self.sizes);
        all.filter(|(key, _)| self.known.contains(*key))
            .map(|(key, size)| (key.clone(), *size))
            .collect()
    }

    /// The blocks that are in a pack according to the index in memory.
    pub(super) fn blocks_in(&self, key: &str) -> BTreeSet<BlockId> {
        let rows = (0..self.table.rows()).filter_map(|row| self.table.at(row));
        rows.filter(|(_, at)| self.packs.get(at.pack as usize).is_some_and(|pack| pack == key))
            .map(|(id, _)| id)
            .collect()
    }

    /// Remembers a damaged block that a read came across.
    pub(super) fn record_read_error(&mut self, id: BlockId, pack: String) {
        if self.read_errors.len() < READ_ERRORS_KEPT && self.read_errors.iter().all(|(known, _)| *known != id) {
            self.read_errors.push((id, pack));
            self.read_failed.send_replace(());
        }
    }

    /// The present figures.
    pub fn stats(&self) -> PackStats {
        PackStats {
            packs: self.known.len() as u64,
            blocks: self.table.len() as u64,
            pending_blocks: self.pending.len() as u64,
            index_memory: self.table.memory() as u64,
            ..self.figures
        }
    }
}

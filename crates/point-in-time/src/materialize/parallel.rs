//! Decodes the ranges of one collection on all cores, and reads as far ahead as its store needs.
//!
//! The *window* is the size of the leaves that are requested and not taken yet. It grows whenever the reader has had to wait for the
//! store. So it ends at the product of the store's latency and the reader's speed, or at its share of the memory.

use std::collections::VecDeque;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_head::{Range, Ranges, Scanned};
use headwater_host::Host;
use headwater_host::memory_pool::PoolShare;
use headwater_model::limits;
use headwater_oplog::key::DocumentKey;

/// Even among many readers, a window has room for eight requests of half a mebibyte.
const WINDOW_MIN_BYTES: u64 = 4 * limits::MIB as u64;

/// A range of keys whose documents are being decoded.
struct Decoding {
    /// Its last key; `None` for the final range of the collection.
    last: Option<DocumentKey>,
    bytes: u64,
    /// Gives `None` after an error.
    documents: BoxFuture<'static, Option<Vec<Scanned>>>,
}

/// Decodes ranges in tasks, and returns them in their order.
///
/// Errors are reduced to `None`: the caller then reads on with a scan, which can name a lost range.
pub(super) struct ParallelRanges<'a> {
    host: &'a Host,
    ranges: Ranges,
    decoding: VecDeque<Decoding>,
    window: u64,
    /// The memory for the window, and for the ranges that are being decoded.
    memory: PoolShare,
}

/// The window after the next range, within `room`. The answers to a whole window arrive together, so it grows once in a round trip.
fn next_window(window: u64, has_waited: bool, room: u64) -> u64 {
    let wanted = if has_waited { window + window / 2 } else { window };
    wanted.max(limits::READ_AHEAD_BYTES).min(room.max(WINDOW_MIN_BYTES))
}

impl<'a> ParallelRanges<'a> {
    pub fn new(host: &'a Host, ranges: Ranges) -> Self {
        let mut reader = ParallelRanges {
            host,
            ranges,
            decoding: VecDeque::new(),
            window: 0,
            memory: host.resources.read_ahead.join(),
        };
        let has_waited = false;
        reader.adjust_window(has_waited);
        reader
    }

    /// The next range with its last key; `None` after an error.
    pub async fn next(&mut self) -> Option<(Vec<Scanned>, Option<DocumentKey>)> {
        while self.may_decode_another() {
            let waits = self.ranges.waits();
            let Some(range) = self.ranges.next().await.ok()? else {
                break;
            };

            // The first range waits for any store.
            let has_waited = self.ranges.waits() > waits && !self.decoding.is_empty();
            self.decoding.push_back(decode(self.host, range));
            self.adjust_window(has_waited);
        }

        let Decoding { last, documents, .. } = self.decoding.pop_front()?;
        Some((documents.await?, last))
    }

    fn decoding_bytes(&self) -> u64 {
        self.decoding.iter().map(|range| range.bytes).sum()
    }

    /// The range of a large document has up to 16 MiB, so the memory may allow fewer ranges than the cores do.
    fn may_decode_another(&self) -> bool {
        let has_memory = self.decoding.len() < 2 || self.decoding_bytes() < self.memory.allowance() as u64 / 2;
        has_memory && self.decoding.len() < self.host.parallelism().ranges_decoded()
    }

    fn adjust_window(&mut self, has_waited: bool) {
        let decoding_bytes = self.decoding_bytes();
        let room = (self.memory.allowance() as u64).saturating_sub(decoding_bytes);
        self.window = next_window(self.window, has_waited, room);
        self.ranges.resize_read_ahead(self.window);

        let held = (self.window + decoding_bytes).min(self.ranges.stored_bytes());
        self.memory.record(held as usize);
    }
}

fn decode(host: &Host, mut range: Range) -> Decoding {
    let last = range.last.clone();
    let bytes = range.bytes;

    // Most collections have one range, which is not worth a task.
    let documents = if last.is_none() {
        range.decode().map(Result::ok).boxed()
    } else {
        let decompressed = host.compute(range.take_decompression());
        let task = host.spawn(decompressed.then(|()| range.decode()));
        task.map(|joined| joined.ok()?.ok()).boxed()
    };
    Decoding { last, bytes, documents }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_only_with_waits_and_keeps_to_its_room() {
        let mut window = 0;
        let steps = [
            (false, 99),
            (false, 99),
            (true, 99),
            (true, 99),
            (true, 60),
            (false, 1),
            (false, 99),
        ];
        let windows = steps.map(|(has_waited, room)| {
            window = next_window(window, has_waited, room << 20);
            window >> 20
        });
        assert_eq!(windows, [24, 24, 36, 54, 60, 4, 24]);
    }
}

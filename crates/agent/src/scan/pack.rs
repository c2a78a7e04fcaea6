//! Turns the pieces that a scan reads into slices of sorted leaves. Pure.
//!
//! A *leaf* is a compressed block of documents in the order of `_id`. Documents pass from the sorting *window* to the open leaf.
//! The [`Sorter`] hands whole leaves out in *cuts*, which any thread can compress. The [`Packer`] gathers the results into slices.
//!
//! Documents wait in the sorting window and in the open leaf, so a slice cannot carry the position of the newest piece. It
//! carries that of the newest piece up to which every document is in a finished leaf. A scan that continues there sends some
//! documents again, which is harmless.

use std::collections::VecDeque;

use bson::Document;
use headwater_block::cut::{Cut, Cutter};
use headwater_block::leaves::Finished;
use headwater_block::sort::Window;
use headwater_model::limits;
use headwater_oplog::raw::BsonError;

use super::read::ScannedRun;

/// The leaves of one slice, and the position at which the scan continues after it.
#[derive(Debug)]
pub struct Packed {
    /// The leaves.
    pub finished: Finished,
    /// See [`mod@super::plan`].
    pub resume: Document,
    /// Whether this is the end of the part.
    pub last: bool,
}

/// A cut has at most this part of a slice. That is twice a usual piece, so only a window that empties at once is divided.
const CUTS_PER_SLICE: usize = 5;

/// How far the leaves of a cut bring the scan.
#[derive(Debug, Default)]
pub struct Reach {
    /// The position once its first leaf is in a slice, since that has what earlier pieces left in the open leaf.
    once_begun: Document,
    /// The position once all its leaves are, if no document stays behind in the open leaf.
    once_done: Option<Document>,
    /// Whether this is the end of the part.
    last: bool,
}

/// Sorts the documents of one part, and cuts them at the ends of leaves.
pub struct Sorter {
    window: Window,
    window_bytes: usize,
    /// The position after each piece of the window.
    waiting: VecDeque<Document>,
    /// The position after the pieces that have left the window.
    position_after_taken: Document,
    cutter: Cutter,
    slice_bytes: usize,
}

impl Sorter {
    /// Begins at the position `resume`.
    pub fn new(resume: Document, slice_bytes: usize, window_bytes: usize) -> Self {
        Sorter {
            window: Window::default(),
            window_bytes,
            waiting: VecDeque::new(),
            position_after_taken: resume,
            cutter: Cutter::new(slice_bytes / CUTS_PER_SLICE),
            slice_bytes,
        }
    }

    /// How often a wider window might have spared the daemon a merge.
    pub fn overflows(&self) -> u64 {
        self.window.overflows()
    }

    /// Lets the window hold so many bytes more.
    pub fn widen(&mut self, bytes: usize) {
        self.window_bytes += bytes;
    }

    /// Takes the next piece, and returns the leaves that are complete now. A cut without leaves only moves the position.
    pub fn add(&mut self, run: ScannedRun) -> Result<Vec<(Cut, Reach)>, BsonError> {
        self.window.push_within(run.piece.reply, &run.piece.spans)?;
        self.waiting.push_back(run.resume);

        let mut all = Vec::new();
        while (run.last || self.window.bytes() > self.window_bytes)
            && let Some(position_after) = self.waiting.pop_front()
        {
            let last = run.last && self.waiting.is_empty();
            let mut cuts = self.cutter.add(self.window.take_oldest());
            if last || self.cutter.open_bytes() >= self.slice_bytes {
                cuts.extend(self.cutter.end_leaf());
            }

            let position_before = std::mem::replace(&mut self.position_after_taken, position_after);
            let reach = || Reach {
                once_begun: position_before.clone(),
                ..Reach::default()
            };
            let final_cut = cuts.pop().unwrap_or_default();
            all.extend(cuts.into_iter().map(|cut| (cut, reach())));

            let once_done = (self.cutter.open_bytes() == 0).then(|| self.position_after_taken.clone());
            all.push((
                final_cut,
                Reach {
                    once_done,
                    last,
                    ..reach()
                },
            ));
        }
        Ok(all)
    }
}

/// Gathers the leaves of one part into slices.
pub struct Packer {
    /// The position up to which all documents are in a slice.
    resume: Document,
    /// The leaves of the next slice.
    slice: Finished,
    slice_bytes: usize,
    slices: usize,
}

impl Packer {
    /// Begins at the position `resume`.
    pub fn new(resume: Document, slice_bytes: usize) -> Self {
        Packer {
            resume,
            slice: Finished::default(),
            slice_bytes,
            slices: 0,
        }
    }

    /// Takes the leaves of the next cut, and returns the slices that are complete now.
    pub fn add(&mut self, leaves: Vec<Finished>, reach: Reach) -> Vec<Packed> {
        let mut slices = Vec::new();
        let mut once_begun = Some(reach.once_begun);
        for leaf in leaves {
            if self.is_full() {
                slices.push(self.close(false));
            }
            self.slice.append(leaf);
            if let Some(position) = once_begun.take() {
                self.resume = position;
            }
        }

        if let Some(position) = reach.once_done {
            self.resume = position;
        }
        if reach.last || self.is_full() {
            slices.push(self.close(reach.last));
        }
        slices
    }

    fn close(&mut self, last: bool) -> Packed {
        self.slices += 1;
        Packed {
            finished: std::mem::take(&mut self.slice),
            resume: self.resume.clone(),
            last,
        }
    }

    /// Each slice becomes a pack in the store, so its compressed size counts. Early ones are smaller, to show progress soon.
    fn is_full(&self) -> bool {
        let times = (self.slices + 1).min(limits::SYNC_LEAVES_MAX_RATIO);
        self.slice.stored_bytes >= self.slice_bytes || self.slice.bytes >= times * self.slice_bytes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bson::{RawDocument, doc, rawdoc};
    use headwater_block::leaves::LeafWriter;
    use headwater_block::slice::documents;
    use proptest::prelude::*;

    use super::*;
    use crate::source::Piece;

    /// Both steps, with the compression between them.
    fn pack(runs: impl Iterator<Item = ScannedRun>, slice_bytes: usize, window_bytes: usize) -> Vec<Packed> {
        let mut sorter = Sorter::new(doc! { "read": 0 }, slice_bytes, window_bytes);
        let mut packer = Packer::new(doc! { "read": 0 }, slice_bytes);
        let cuts = runs.flat_map(|run| sorter.add(run).unwrap());
        cuts.flat_map(|(cut, reach)| packer.add(LeafWriter::default().write(&cut), reach))
            .collect()
    }

    /// The ids in each slice, and how many documents of the scan its position covers.
    fn packed(ids: &[i32], per_piece: usize, slice_bytes: usize, window_bytes: usize) -> Vec<(Vec<i32>, usize)> {
        let mut read = 0;
        let runs = ids.chunks(per_piece).chain([&[][..]]).map(|piece| {
            read += piece.len() as i32;
            let (resume, last) = (doc! { "read": read }, piece.is_empty());
            let piece = Piece::of(piece.iter().map(|id| rawdoc! { "_id": *id, "text": "x".repeat(1000) }));
            ScannedRun { piece, resume, last }
        });
        let slices = pack(runs, slice_bytes, window_bytes);
        assert_eq!(slices.iter().position(|slice| slice.last), Some(slices.len() - 1));
        let content = |slice: Packed| {
            let all = slice.finished.leaves.iter().flat_map(|leaf| documents(leaf).unwrap());
            let ids = all.map(|document| RawDocument::from_bytes(&document).unwrap().get_i32("_id").unwrap());
            (ids.collect(), slice.resume.get_i32("read").unwrap() as usize)
        };
        slices.into_iter().map(content).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn no_slice_has_a_position_beyond_a_document_that_was_not_sent(
            offsets in prop::collection::vec(prop_oneof![50 => 0..30, 1 => -2000..2000], 0..1500),
            per_piece in 1usize..200,
            slice_bytes in 1usize..200_000,
            window_bytes in 0usize..300_000,
        ) {
            let ids: Vec<i32> = offsets.iter().zip(0..).map(|(offset, n)| n + offset).collect();
            let (mut sent, mut covered) = (BTreeSet::new(), 0);
            for (some, read) in packed(&ids, per_piece, slice_bytes, window_bytes) {
                sent.extend(some);
                prop_assert!(ids[covered..read].iter().all(|id| sent.contains(id)));
                covered = read;
            }
            prop_assert_eq!(covered, ids.len());
        }
    }

    #[test]
    fn long_ids_and_a_window_that_empties_at_once_give_no_larger_slices() {
        let documents = (0..100).map(|n| rawdoc! { "_id": format!("{}{n}", "x".repeat(50_000)) });
        let run = ScannedRun {
            piece: Piece::of(documents),
            resume: doc! {},
            last: true,
        };
        let slices = pack(std::iter::once(run), 500_000, 0);
        assert_eq!(
            Vec::from_iter(slices.iter().map(|slice| slice.finished.documents)),
            [5; 20]
        );
    }

    #[test]
    fn a_lagging_writer_overflows_a_narrow_window_and_random_ids_do_not() {
        let overflows = |id: fn(i32) -> i32, window_bytes| {
            let mut sorter = Sorter::new(doc! {}, 100_000, window_bytes);
            for piece in 0..100 {
                let ids = (100 * piece..100 * (piece + 1)).map(id);
                let piece = Piece::of(ids.map(|id| rawdoc! { "_id": id, "text": "x".repeat(100) }));
                let (resume, last) = (doc! {}, false);
                sorter.add(ScannedRun { piece, resume, last }).unwrap();
            }
            sorter.overflows()
        };

        let lagging = |n| n - n / 100 % 2 * 2000;
        assert!(overflows(lagging, 100_000) > 0);
        assert_eq!(overflows(lagging, 400_000), 0);
        assert_eq!(overflows(|n| n * 7919 % 10_007, 100_000), 0);
    }

    #[test]
    fn random_ids_give_runs_as_long_as_the_window() {
        let ids: Vec<i32> = (0..10_000).map(|n| n * 7919 % 10_007).collect();
        let sent = Vec::from_iter(
            packed(&ids, 100, 500_000, 1_000_000)
                .into_iter()
                .flat_map(|(some, _)| some),
        );
        assert_eq!(sent.chunk_by(|one, next| one < next).count(), 10);
    }

    #[test]
    fn disorder_within_the_window_is_sorted_out_and_the_position_keeps_up() {
        let ids: Vec<i32> = (0..4096).map(|n| n ^ 127).collect();
        let mut sent = Vec::new();
        let slices = packed(&ids, 50, 100_000, 200_000);
        assert!(slices.len() > 8);
        for (some, read) in slices {
            sent.extend(some);
            assert!(read + 200 >= sent.len());
        }
        assert_eq!(sent, (0..4096).collect::<Vec<_>>());
    }
}

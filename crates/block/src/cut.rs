//! Cuts sorted documents at the ends of leaves, without reading or copying them.
//!
//! Where a leaf ends depends on where it began, so one thread must find all ends. That takes only keys and lengths. Any thread can
//! then compress a *cut*, and the leaves are those that a single [`LeafWriter`](crate::leaves::LeafWriter) would have made.

use crate::boundary;
use crate::node::record_len;
use crate::sort::Sorted;

/// The documents of some whole leaves.
#[derive(Default)]
pub struct Cut {
    pub(crate) documents: Vec<Sorted>,
    /// The size of their records.
    pub bytes: usize,
}

/// Takes sorted documents, and returns them in cuts.
pub struct Cutter {
    /// A cut ends with the first leaf that brings it to this size, or with the last leaf that is complete.
    cut_bytes: usize,
    /// The documents of the leaf that has not ended yet.
    open: Cut,
    /// The key of the last document that was added.
    last_key: Vec<u8>,
}

/// A place between two leaves, counted from the end of the last cut.
#[derive(Clone, Copy, Default)]
struct LeafEnd {
    /// The documents before it, without those that were open already.
    documents: usize,
    /// The size of all records before it.
    bytes: usize,
}

impl Cutter {
    /// Makes cuts of at most about this size.
    pub fn new(cut_bytes: usize) -> Cutter {
        Cutter {
            cut_bytes,
            open: Cut::default(),
            last_key: Vec::new(),
        }
    }

    /// Adds documents, and returns all leaves that have ended. If a key does not ascend, a new leaf begins with it.
    pub fn add(&mut self, sorted: Sorted) -> Vec<Cut> {
        let Some(first_key) = sorted.iter().next().map(|first| first.key) else {
            return Vec::new();
        };
        let is_restart = first_key <= &self.last_key[..];
        let mut cuts = Vec::from_iter(is_restart.then(|| self.end_leaf()).flatten());
        if let Some(last_key) = sorted.last_key() {
            last_key.clone_into(&mut self.last_key);
        }

        let (ends, open_bytes) = self.cut_ends(&sorted);
        let (parts, rest) = sorted.split(&Vec::from_iter(ends.iter().map(|end| end.documents)));
        for (part, end) in parts.into_iter().zip(ends) {
            let mut documents = std::mem::take(&mut self.open.documents);
            documents.push(part);
            cuts.push(Cut {
                documents,
                bytes: end.bytes,
            });
        }

        if open_bytes > 0 {
            self.open.documents.push(rest);
        }
        self.open.bytes = open_bytes;
        cuts
    }

    /// Where the cuts of these documents end, and the size of the leaf that stays open after them.
    fn cut_ends(&self, sorted: &Sorted) -> (Vec<LeafEnd>, usize) {
        let mut ends = Vec::new();
        let mut cut = LeafEnd::default();
        let mut leaf = LeafEnd {
            documents: 0,
            bytes: self.open.bytes,
        };

        for item in sorted.iter() {
            let len = record_len(item.key.len(), 1 + item.document.len());
            leaf.documents += 1;
            leaf.bytes += len;

            // A large record also ends the leaf before it. The writer finds that end by itself, since it lies within the cut.
            if boundary::leaf_ends(leaf.bytes, item.key, len) {
                cut.documents += std::mem::take(&mut leaf.documents);
                cut.bytes += std::mem::take(&mut leaf.bytes);
                if cut.bytes >= self.cut_bytes {
                    ends.push(std::mem::take(&mut cut));
                }
            }
        }

        if cut.documents > 0 {
            ends.push(cut);
        }
        (ends, leaf.bytes)
    }

    /// The size of the records that are in no cut yet.
    pub fn open_bytes(&self) -> usize {
        self.open.bytes
    }

    /// Ends the open leaf, if there is one.
    pub fn end_leaf(&mut self) -> Option<Cut> {
        (self.open.bytes > 0).then(|| std::mem::take(&mut self.open))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::leaves::LeafWriter;
    use crate::sort::Window;

    /// What a window of two pieces gives for documents with these ids and sizes.
    fn sorted(documents: &[(i32, usize)], per_piece: usize) -> Vec<Sorted> {
        let mut window = Window::default();
        let mut all = Vec::new();
        for (number, piece) in documents.chunks(per_piece).enumerate() {
            let bson = |(id, size): &(i32, usize)| bson::rawdoc! { "_id": *id, "text": "x".repeat(*size) }.into_bytes();
            window
                .push(piece.iter().map(bson).collect::<Vec<_>>().concat().into())
                .unwrap();
            if number > 0 {
                all.push(window.take_oldest());
            }
        }
        all.push(window.take_all());
        all
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn cuts_that_are_written_apart_give_the_leaves_of_one_writer(
            offsets_and_sizes in prop::collection::vec(
                (prop_oneof![50 => 0..5, 1 => -300..300], prop_oneof![200 => 0usize..6000, 1 => 250_000usize..300_000]),
                0..400,
            ),
            per_piece in 1usize..150,
            cut_bytes in 1usize..300_000,
        ) {
            let documents = offsets_and_sizes.iter().zip(0..).map(|((offset, size), n)| (n + offset, *size));
            let documents = Vec::from_iter(documents);

            let mut single = LeafWriter::default();
            sorted(&documents, per_piece).iter().for_each(|some| single.add(some));
            let expected = Vec::from_iter(single.finish().leaves.iter().map(|leaf| leaf.checksum));

            let mut cutter = Cutter::new(cut_bytes);
            let mut cuts = Vec::from_iter(sorted(&documents, per_piece).into_iter().flat_map(|some| cutter.add(some)));
            cuts.extend(cutter.end_leaf());
            let leaves = cuts.iter().flat_map(|cut| LeafWriter::default().write(cut));
            prop_assert_eq!(Vec::from_iter(leaves.map(|leaf| leaf.leaves[0].checksum)), expected);
        }
    }
}

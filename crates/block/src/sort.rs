//! Sorts scanned documents by their keys within a window.
//!
//! The natural order of a collection is often nearly the order of `_id`: concurrent writers insert ascending ids. A window
//! that is larger than this disorder gives all documents in order. Otherwise the keys begin again at a lower one now and then:
//! a *restart*. The daemon has to merge what lies between restarts, so the window keeps them rare.
//!
//! The window holds *pieces*, such as the replies of a server, each with a sorted index. With the pieces `[1 2 5]` and `[3 6 7]`,
//! [`Window::take_oldest`] gives `1 2 3 5`: everything up to the last key of the oldest piece. `6 7` wait for the next call.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, BsonError};

/// The first 16 bytes as a number, padded with zeros. If two of these differ, the keys are in the same order.
#[inline]
pub fn key_start(key: &[u8]) -> u128 {
    // Loads of a fixed size are several times as fast as a call of `memcpy`.
    if let Some(start) = key.first_chunk() {
        u128::from_be_bytes(*start)
    } else if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        let rest = u64::from_be_bytes(*last).unbounded_shl(8 * (16 - key.len() as u32));
        u128::from(u64::from_be_bytes(*first)) << 64 | u128::from(rest)
    } else {
        key.iter()
            .rev()
            .fold(0, |all, byte| all >> 8 | u128::from(*byte) << 120)
    }
}

/// A key in a heap. It has the order of its bytes, but most comparisons are decided by its [`key_start`], without a call of
/// `memcmp`. A merge of random ids compares each key about ten times.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct HeapKey<K> {
    start: u128,
    /// The whole key.
    pub bytes: K,
}

impl<K: AsRef<[u8]>> HeapKey<K> {
    /// Wraps a key.
    pub fn new(bytes: K) -> Self {
        let start = key_start(bytes.as_ref());
        HeapKey { start, bytes }
    }
}

impl HeapKey<Vec<u8>> {
    /// Replaces the key, and keeps its memory.
    #[inline]
    pub fn set(&mut self, key: &[u8]) {
        self.start = key_start(key);
        key.clone_into(&mut self.bytes);
    }
}

/// Where a document or a key is in its buffer.
pub type Span = Range<u32>;

/// The bytes of a span.
#[inline]
pub fn spanned<'a>(bytes: &'a [u8], span: &Span) -> &'a [u8] {
    &bytes[span.start as usize..span.end as usize]
}

/// Where a document and its key are. There may be a million of them.
#[derive(Clone)]
struct IndexEntry {
    key: Span,
    document: Span,
}

/// Consecutive documents of a scan, with their keys.
struct IndexedPiece {
    documents: Bytes,
    /// From its first document to its last.
    extent: Span,
    keys: Vec<u8>,
    /// In the order of the keys, none twice.
    index: Vec<IndexEntry>,
    /// The bytes of its documents, keys and index.
    memory: usize,
}

impl IndexedPiece {
    fn key(&self, at: usize) -> &[u8] {
        spanned(&self.keys, &self.index[at].key)
    }

    /// Brings small documents into the processor's cache, which they have left while they waited. Reading straight through is
    /// faster than the misses in the order of the keys.
    fn prefetch(&self) {
        const CACHE_LINE: usize = 64;
        if self.extent.len() < 16 * CACHE_LINE * self.index.len() {
            let lines = spanned(&self.documents, &self.extent).iter().step_by(CACHE_LINE);
            std::hint::black_box(lines.fold(0, |all, byte| all ^ byte));
        }
    }

    /// The first position in a range of the index whose key is not wanted. The wanted keys must come first.
    fn end_of(&self, range: Range<usize>, is_wanted: impl Fn(&[u8]) -> bool) -> usize {
        range.start + self.index[range].partition_point(|entry| is_wanted(spanned(&self.keys, &entry.key)))
    }
}

/// A piece, and the range of its index that was not taken yet.
#[derive(Clone)]
struct PieceRange {
    piece: Arc<IndexedPiece>,
    remaining: Range<usize>,
}

impl PieceRange {
    fn least_key(&self) -> Option<&[u8]> {
        Some(self.piece.key(self.remaining.clone().next()?))
    }

    fn greatest_key(&self) -> Option<&[u8]> {
        Some(self.piece.key(self.remaining.clone().next_back()?))
    }

    /// The key after so many quarters of those that are left.
    fn quartile(&self, quarters: usize) -> Option<&[u8]> {
        let at = self.remaining.clone().nth(quarters * self.remaining.len() / 4)?;
        Some(self.piece.key(at))
    }
}

/// The pieces of a scan that wait for their turn, oldest first.
#[derive(Default)]
pub struct Window {
    held: VecDeque<PieceRange>,
    bytes: usize,
    /// The key of the last document that was taken. No key is empty.
    last_taken: Vec<u8>,
    /// How many of the pieces were here already at the last restart.
    held_since_restart: usize,
    /// How often the disorder has exceeded the window, although the keys were not random.
    overflows: u64,
}

/// Documents in the order of their keys. Of several with one key, only the last of the scan is there.
pub struct Sorted {
    /// The pieces that have some of them, with their positions in the window.
    pieces: Vec<(usize, PieceRange)>,
    /// The order of the documents: each run is a position in `pieces`, and a range of that piece's index.
    runs: Vec<(usize, Range<usize>)>,
    /// The piece that has most of them, if it has waited long.
    cold: Option<Arc<IndexedPiece>>,
}

/// One of the [`Sorted`] documents.
pub struct SortedDocument<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Its bytes.
    pub document: &'a [u8],
    /// The position of its piece in the window.
    pub piece: usize,
    /// Its offset in that piece.
    pub at: u32,
}

impl Window {
    /// Adds a piece: documents back to back, no more than fit into a frame. They are not copied.
    pub fn push(&mut self, documents: Bytes) -> Result<(), BsonError> {
        let mut spans = Vec::new();
        let mut at = 0;
        while at < documents.len() {
            let end = at + raw::split_document(&documents[at..])?.0.len();
            spans.push(at as u32..end as u32);
            at = end;
        }
        self.push_within(documents, &spans)
    }

    /// Like [`Window::push`], for documents that lie anywhere in a buffer, such as a server's reply.
    pub fn push_within(&mut self, documents: Bytes, spans: &[Span]) -> Result<(), BsonError> {
        // The key of an ObjectId has 13 bytes.
        let mut keys = Vec::with_capacity(13 * spans.len());
        let mut index = Vec::with_capacity(spans.len());
        let mut memory = 0;
        for span in spans {
            let from = keys.len() as u32;
            DocumentKey::append(&mut keys, spanned(&documents, span))?;
            memory += span.len();
            index.push(IndexEntry {
                key: from..keys.len() as u32,
                document: span.clone(),
            });
        }

        let mut index = sort_index(index, &keys);
        let keys = keys_in_order(&mut index, keys);
        let remaining = 0..index.len();
        let memory = memory + keys.len() + size_of_val(&index[..]);
        let piece = Arc::new(IndexedPiece {
            documents,
            extent: spans
                .first()
                .zip(spans.last())
                .map_or(0..0, |(first, last)| first.start..last.end),
            keys,
            index,
            memory,
        });
        self.held.push_back(PieceRange { piece, remaining });
        self.bytes += memory;
        Ok(())
    }

    /// The memory of all pieces and their indexes, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How often a larger window might have avoided a restart.
    pub fn overflows(&self) -> u64 {
        self.overflows
    }

    /// Removes the oldest piece: takes its documents, and those of other pieces that belong before or between them. If the
    /// disorder exceeds the window, it takes all documents, since otherwise nearly every call would be a restart.
    pub fn take_oldest(&mut self) -> Sorted {
        let oldest = self.held.front().cloned();
        let greatest = oldest.as_ref().and_then(PieceRange::greatest_key);

        // One restart proves nothing: a single stray document causes one, and so does taking all documents. A second one before
        // the window has turned over means that a writer lags by more than the window.
        let is_restart = greatest.is_some() && self.has_key_up_to(&self.last_taken);
        let restarts_often = is_restart && self.held_since_restart > 0;
        if is_restart {
            self.held_since_restart = self.held.len();
        }

        let has_random_keys = self.has_random_keys();
        if restarts_often && !has_random_keys {
            self.overflows += 1;
        }

        let takes_all = restarts_often || has_random_keys;
        let mut sorted = self.take(|key| takes_all || Some(key) <= greatest);
        sorted.cold = oldest.as_ref().map(|held| held.piece.clone());
        if let Some(key) = sorted.last_key() {
            key.clone_into(&mut self.last_taken);
        }

        self.bytes -= self.held.pop_front().map_or(0, |held| held.piece.memory);
        self.held_since_restart = self.held_since_restart.saturating_sub(1);
        sorted
    }

    /// Whether a document waits whose key is not greater than this one.
    fn has_key_up_to(&self, key: &[u8]) -> bool {
        let mut least_keys = self.held.iter().filter_map(PieceRange::least_key);
        least_keys.any(|least| least <= key)
    }

    /// Keys count as random if the oldest piece's median lies in the middle half of the newest piece. Only a few documents would
    /// then stay after the oldest piece, and cause a restart soon.
    fn has_random_keys(&self) -> bool {
        let (Some(oldest), Some(newest)) = (self.held.front(), self.held.back()) else {
            return false;
        };

        let middle_half = newest.quartile(1)..newest.quartile(3);
        middle_half.contains(&oldest.quartile(2)) && middle_half.end <= oldest.greatest_key()
    }

    /// Takes all documents.
    pub fn take_all(mut self) -> Sorted {
        self.take(|_| true)
    }

    /// Takes the documents up to some key.
    fn take(&mut self, is_due: impl Fn(&[u8]) -> bool) -> Sorted {
        let mut pieces = Vec::new();
        for (position, PieceRange { piece, remaining }) in self.held.iter_mut().enumerate() {
            if remaining.start < remaining.end && is_due(piece.key(remaining.start)) {
                let due = remaining.start..piece.end_of(remaining.clone(), &is_due);
                let piece = piece.clone();
                remaining.start = due.end;
                pieces.push((position, PieceRange { piece, remaining: due }));
            }
        }
        let runs = merge_pieces(&pieces);
        Sorted {
            pieces,
            runs,
            cold: None,
        }
    }
}

/// Sorts an index by its keys. Of several entries with one key, the last stays.
fn sort_index(index: Vec<IndexEntry>, keys: &[u8]) -> Vec<IndexEntry> {
    let key = |at: usize| spanned(keys, &index[at].key);
    let starts = || index.iter().map(|entry| key_start(spanned(keys, &entry.key)));
    if starts().is_sorted_by(|previous, next| previous < next) {
        return index;
    }

    // Sorting plain numbers needs no branch. A number's high bits are the first bits in which the keys differ, and its low
    // bits are the position in `index`.
    let first = key_start(key(0));
    let shared_bits = starts().fold(1, |all, start| all | (start ^ first)).leading_zeros();
    let position_mask = index.len().next_power_of_two() as u64 - 1;
    let number = |(at, start): (usize, u128)| {
        let differing_bits = (start << shared_bits >> 64) as u64;
        (differing_bits & !position_mask) | at as u64
    };
    let mut numbers: Vec<u64> = starts().enumerate().map(number).collect();
    numbers.sort_unstable();

    // Numbers with equal high bits are ordered by their whole keys, and among equal keys the latest comes first.
    let position = |number: &u64| (number & position_mask) as usize;
    let mut sorted = Vec::with_capacity(index.len());
    for ties in numbers.chunk_by_mut(|left, right| (left ^ right) & !position_mask == 0) {
        if let [only] = ties {
            sorted.push(index[position(only)].clone());
            continue;
        }
        ties.sort_unstable_by_key(|number| (key(position(number)), Reverse(*number)));
        let copies = ties.chunk_by(|left, right| key(position(left)) == key(position(right)));
        sorted.extend(copies.map(|copies| index[position(&copies[0])].clone()));
    }
    sorted
}

/// Rearranges the keys like their index, while they are in the processor's cache. A merge then reads them straight through.
fn keys_in_order(index: &mut [IndexEntry], keys: Vec<u8>) -> Vec<u8> {
    if index.is_sorted_by_key(|entry| entry.key.start) {
        return keys;
    }

    let mut ordered = Vec::with_capacity(keys.len());
    for entry in index {
        let start = ordered.len() as u32;
        ordered.extend_from_slice(spanned(&keys, &entry.key));
        entry.key = start..ordered.len() as u32;
    }
    ordered
}

/// Merges sorted pieces into runs. Pieces mostly overlap at their ends only, so a run is found by bisection.
fn merge_pieces(pieces: &[(usize, PieceRange)]) -> Vec<(usize, Range<usize>)> {
    // The least key comes first, and of equal ones that of the latest piece.
    let head = |piece_index: usize, at: usize| {
        let key = HeapKey::new(pieces[piece_index].1.piece.key(at));
        (Reverse(key), piece_index, at)
    };
    let firsts = pieces
        .iter()
        .enumerate()
        .map(|(piece_index, (_, held))| head(piece_index, held.remaining.start));
    let mut heads: BinaryHeap<_> = firsts.collect();

    let mut runs = Vec::new();
    let mut last_key = None;
    while let Some((Reverse(key), piece_index, at)) = heads.pop() {
        let PieceRange { piece, remaining } = &pieces[piece_index].1;
        // The run ends before the least key of any other piece.
        let end = match heads.peek() {
            Some((Reverse(other), ..)) if at + 1 < remaining.end && HeapKey::new(piece.key(at + 1)) >= *other => at + 1,
            Some((Reverse(other), ..)) => piece.end_of(at + 1..remaining.end, |key| key < other.bytes),
            None => remaining.end,
        };

        // If the previous run ended with this key, it came from a later piece, and this older document is skipped.
        let start = at + usize::from(last_key == Some(key.bytes));
        runs.push((piece_index, start..end));
        last_key = Some(piece.key(end - 1));
        if end < remaining.end {
            heads.push(head(piece_index, end));
        }
    }
    runs
}

impl Sorted {
    /// Prepares the processor of this thread for reading the documents.
    pub(crate) fn prefetch(&self) {
        if let Some(piece) = &self.cold {
            piece.prefetch();
        }
    }

    /// Divides the documents into parts of these lengths, and the rest.
    pub(crate) fn split(mut self, lengths: &[usize]) -> (Vec<Sorted>, Sorted) {
        let mut runs = VecDeque::from(std::mem::take(&mut self.runs));
        let mut parts = Vec::new();
        for mut missing in lengths.iter().copied() {
            let mut taken = Vec::new();
            while missing > 0
                && let Some((piece_index, range)) = runs.pop_front()
            {
                let end = range.end.min(range.start + missing);
                if end < range.end {
                    runs.push_front((piece_index, end..range.end));
                }
                missing -= end - range.start;
                taken.push((piece_index, range.start..end));
            }
            parts.push(Sorted {
                pieces: self.pieces.clone(),
                runs: taken,
                cold: self.cold.take(),
            });
        }

        self.runs = runs.into();
        self.cold = None;
        (parts, self)
    }

    /// The greatest key.
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        // A run is empty if its only document was an older copy. It has the same key as the end of the run before it.
        let (piece_index, range) = self.runs.last()?;
        let (_, held) = &self.pieces[*piece_index];
        Some(held.piece.key(range.end - 1))
    }

    /// The documents.
    pub fn iter(&self) -> impl Iterator<Item = SortedDocument<'_>> {
        self.runs.iter().flat_map(|(piece_index, range)| {
            let (position, PieceRange { piece, .. }) = &self.pieces[*piece_index];
            piece.index[range.clone()].iter().map(|entry| SortedDocument {
                key: spanned(&piece.keys, &entry.key),
                document: spanned(&piece.documents, &entry.document),
                piece: *position,
                at: entry.document.start,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bson::{Bson, doc};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn ids() -> impl Strategy<Value = Bson> {
        prop_oneof![
            (0..40).prop_map(Bson::Int32),
            "(a prefix of more than 16 bytes)?[ab\0]{0,3}".prop_map(Bson::String),
            (0u8..40).prop_map(|n| bson::oid::ObjectId::from_bytes([7, 7, 7, n / 8, 7, 7, 7, 7, 7, 7, 7, n]).into()),
        ]
    }

    /// The number of restarts if a window holds 30 pieces, each of ten consecutive ids from one of these batches.
    fn restarts(batches: &[i32]) -> usize {
        let mut window = Window::default();
        let mut taken = Vec::new();
        for (number, batch) in batches.iter().enumerate() {
            let piece = (0..10).flat_map(|n| doc! { "_id": 10 * batch + n }.to_vec().unwrap());
            window.push(piece.collect()).unwrap();
            if number >= 30 {
                taken.push(window.take_oldest());
            }
        }
        taken.push(window.take_all());

        let keys = Vec::from_iter(taken.iter().flat_map(Sorted::iter).map(|one| one.key));
        assert_eq!(keys.len(), 10 * batches.len());
        keys.chunk_by(|one, next| one < next).count() - 1
    }

    /// The order in which two writers insert 600 batches, if the one with the odd batches is so many behind.
    fn with_lag(lag: impl Fn(i32) -> i32) -> Vec<i32> {
        let mut batches = Vec::from_iter(0..600);
        batches.sort_by_key(|batch| batch + batch % 2 * lag(*batch));
        batches
    }

    #[test]
    fn a_writer_that_lags_by_more_than_the_window_causes_at_most_two_restarts_for_each_window() {
        assert_eq!(restarts(&with_lag(|_| 20)), 0);
        let beyond_window = restarts(&with_lag(|_| 100));
        assert!((1..=2 * 600 / 30).contains(&beyond_window), "{beyond_window}");
    }

    #[test]
    fn restarts_end_when_the_disorder_fits_the_window_again() {
        let one_stray = with_lag(|batch| if batch == 101 { 100 } else { 20 });
        assert_eq!(restarts(&one_stray), 1);

        let early_lag = with_lag(|batch| if batch < 20 { 100 } else { 20 });
        assert!(restarts(&early_lag) <= 4, "{}", restarts(&early_lag));
    }

    proptest! {
        #[test]
        fn the_start_of_a_key_is_its_first_bytes_padded_with_zeros(key in vec(any::<u8>(), 0..20)) {
            let padded = [&key[..], &[0; 16]].concat();
            prop_assert_eq!(&key_start(&key).to_be_bytes(), &padded[..16]);
        }

        #[test]
        fn a_window_gives_the_last_copy_of_each_document_in_order(pieces in vec(vec(ids(), 0..30), 0..6), singly in 0usize..7) {
            let (mut window, mut expected, mut copy) = (Window::default(), BTreeMap::new(), 0);
            for ids in &pieces {
                let mut piece = Vec::new();
                for id in ids {
                    copy += 1;
                    let document = doc! { "_id": id, "copy": copy }.to_vec().unwrap();
                    piece.extend(&document);
                    expected.insert(DocumentKey::of_document(&document).unwrap().0.to_vec(), document);
                }
                window.push(piece.into()).unwrap();
            }
            let mut taken: Vec<Sorted> = (0..singly).map(|_| window.take_oldest()).collect();
            prop_assert!(singly < pieces.len() || window.bytes() == 0);
            taken.push(window.take_all());
            let found = taken.iter().flat_map(Sorted::iter).map(|one| (one.key.to_vec(), one.document.to_vec()));
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected));
        }
    }
}

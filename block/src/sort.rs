//! Sorts scanned documents by their keys within a window.
//!
//! The natural order of a collection is often nearly the order of `_id`: concurrent writers insert ascending ids. A window
//! that is larger than this disorder gives all documents in order. Otherwise the keys begin again at a lower one now and then.

use std::collections::VecDeque;

use bytes::Bytes;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, BsonFault};

/// The first 16 bytes as a number, padded with zeros. If two of these differ, the keys are in the same order.
#[inline]
pub fn key_start(key: &[u8]) -> u128 {
    let mut start = [0; 16];
    let len = key.len().min(16);
    start[..len].copy_from_slice(&key[..len]);
    u128::from_be_bytes(start)
}

/// Where a document and its key are. There may be a million of them.
#[derive(Clone, Copy)]
struct Indexed {
    start: u128,
    key: (u32, u32),
    /// The position of its piece in the window, once it is taken.
    piece: u32,
    at: u32,
}

/// Consecutive documents of a scan.
#[derive(Clone)]
struct Piece {
    documents: Bytes,
    keys: Bytes,
}

impl Piece {
    fn key(&self, of: &Indexed) -> &[u8] {
        &self.keys[of.key.0 as usize..of.key.1 as usize]
    }
}

/// A piece, and those of its documents that were not taken yet.
struct Held {
    piece: Piece,
    left: Vec<Indexed>,
    /// No key begins with less.
    least: u128,
}

/// The pieces of a scan that wait for their turn, oldest first.
#[derive(Default)]
pub struct Window(VecDeque<Held>);

/// Documents in the order of their keys. Of several with one key, only the last of the scan is there.
pub struct Sorted {
    pieces: Vec<Piece>,
    order: Vec<Indexed>,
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
    pub fn push(&mut self, documents: Bytes) -> Result<(), BsonFault> {
        let (mut keys, mut left, mut rest) = (Vec::new(), Vec::new(), &documents[..]);
        while !rest.is_empty() {
            let (document, after) = raw::split_document(rest)?;
            let from = keys.len();
            DocumentKey::append(&mut keys, document)?;
            left.push(Indexed {
                start: key_start(&keys[from..]),
                key: (from as u32, keys.len() as u32),
                piece: 0,
                at: (documents.len() - rest.len()) as u32,
            });
            rest = after;
        }
        let (least, keys) = (left.iter().map(|one| one.start).min().unwrap_or(0), keys.into());
        let piece = Piece { documents, keys };
        self.0.push_back(Held { piece, left, least });
        Ok(())
    }

    /// The memory of all pieces and their indexes, in bytes.
    pub fn bytes(&self) -> usize {
        let bytes = |Held { piece, left, .. }: &Held| piece.documents.len() + piece.keys.len() + size_of_val(&left[..]);
        self.0.iter().map(bytes).sum()
    }

    /// Removes the oldest piece: takes its documents, and those of other pieces that belong before or between them.
    pub fn take_oldest(&mut self) -> Sorted {
        let greatest = |held: &Held| {
            let (start, key) = held.left.iter().map(|one| (one.start, held.piece.key(one))).max()?;
            Some((start, key.to_vec()))
        };
        let (start, key) = self.0.front().and_then(greatest).unwrap_or_default();
        let sorted = self.take(start, |other| other <= &key[..]);
        self.0.pop_front();
        sorted
    }

    /// Takes all documents.
    pub fn take_all(mut self) -> Sorted {
        self.take(u128::MAX, |_| true)
    }

    /// Takes the documents whose keys begin with less than `start`, and of those that begin with it the wanted ones.
    fn take(&mut self, start: u128, wanted: impl Fn(&[u8]) -> bool) -> Sorted {
        let mut order = Vec::with_capacity(self.0.front().map_or(0, |held| held.left.len()));
        for (piece, held) in (0..).zip(&mut self.0).filter(|(_, held)| held.least <= start) {
            let is_due = |one: &mut Indexed| one.start < start || (one.start == start && wanted(held.piece.key(one)));
            order.extend(held.left.extract_if(.., is_due).map(|one| Indexed { piece, ..one }));
            held.left.shrink_to_fit();
        }
        let pieces: Vec<Piece> = self.0.iter().map(|held| held.piece.clone()).collect();
        let key = |one: &Indexed| pieces[one.piece as usize].key(one);
        // Comparing numbers alone needs no branch, and decides nearly everything.
        order.sort_unstable_by_key(|one| one.start);
        for alike in order.chunk_by_mut(|a, b| a.start == b.start) {
            alike.sort_unstable_by_key(|one| (key(one), std::cmp::Reverse((one.piece, one.at))));
        }
        order.dedup_by(|a, b| a.start == b.start && key(a) == key(b));
        Sorted { pieces, order }
    }
}

impl Sorted {
    /// The documents.
    pub fn iter(&self) -> impl Iterator<Item = SortedDocument<'_>> {
        self.order.iter().map(|one| {
            let piece = &self.pieces[one.piece as usize];
            let rest = &piece.documents[one.at as usize..];
            SortedDocument {
                key: piece.key(one),
                document: &rest[..bytes::Buf::get_u32_le(&mut &*rest) as usize],
                piece: one.piece as usize,
                at: one.at,
            }
        })
    }
}

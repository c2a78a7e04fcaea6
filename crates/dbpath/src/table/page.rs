//! Pages of a WiredTiger B-tree as blocks of a file. Pure. A block does not depend on its offset, so any thread can make it.
//!
//! | offset | bytes | content, little-endian |
//! |---|---|---|
//! | 8 | 8 | write generation, which must be higher than that of each child |
//! | 16 | 4 | size before compression and padding |
//! | 20 | 4 | number of cells |
//! | 24 | 4 | a byte each: page type, flags (1 if compressed), unused (0), version (1) |
//! | 28 | 4 | size in the file |
//! | 32 | 4 | CRC-32C of the padded block, with zero in this field |
//! | 36 | 4 | block flags: 1, the checksum covers the data |
//! | 40 | | cells. They have no time window, so every reader sees them |

use std::io;

use bytes::BufMut;
use crc_fast::{CrcAlgorithm, Digest};

/// Blocks are padded to a multiple of this.
pub const UNIT: usize = 4096;
pub const LEAF_GENERATION: u64 = 2;
const HEADER_BYTES: usize = 40;
/// The start of a block is never compressed.
const PLAIN_BYTES: usize = 64;
/// Shorter keys and values have their length in the first byte of their cell.
const SHORT: usize = 64;
/// A key omits the prefix that it shares with the key before it if that prefix is at least this long, as servers do.
const PREFIX_MIN: usize = 4;

/// The type bits in the first byte of a cell, which depend on whether its content is shorter than [`SHORT`].
#[derive(Clone, Copy)]
struct CellType {
    short: u8,
    long: u8,
}

const KEY: CellType = CellType { short: 1, long: 0x50 };
const KEY_WITH_PREFIX: CellType = CellType { short: 2, long: 0x70 };
const VALUE: CellType = CellType { short: 3, long: 0x80 };

/// How the leaves of a collection are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compressor {
    /// The default of MongoDB.
    #[default]
    Snappy,
    /// Smaller and slower.
    Zstd,
    /// Not at all.
    None,
}

impl Compressor {
    /// Reads the name that the settings of a server use.
    pub fn named(name: &str) -> Option<Compressor> {
        match name {
            "snappy" => Some(Compressor::Snappy),
            "zstd" => Some(Compressor::Zstd),
            "none" | "" => Some(Compressor::None),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub enum PageKind {
    Extents = 1,
    Internal = 6,
    Leaf = 7,
}

/// The CRC-32C of these parts together.
pub fn checksum(parts: &[&[u8]]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    parts.iter().for_each(|part| digest.update(part));
    digest.finalize() as u32
}

/// Appends an integer in a form whose bytes sort as the numbers do.
pub fn pack(out: &mut Vec<u8>, number: u64) {
    match number {
        ..64 => out.push(0x80 + number as u8),
        64..8256 => out.put_u16(0xc000 + (number - 64) as u16),
        _ => {
            let rest = number - 8256;
            let length = (rest | 1).ilog2() as usize / 8 + 1;
            out.push(0xe0 + length as u8);
            out.put_uint(rest, length);
        }
    }
}

/// What a parent knows of a block, besides its offset.
pub struct Block {
    pub first_key: Vec<u8>,
    pub bytes: usize,
    pub checksum: u32,
}

/// Finished blocks, one after the other.
#[derive(Default)]
pub struct Blocks {
    pub bytes: Vec<u8>,
    pub list: Vec<Block>,
}

/// A page that is being filled.
pub struct Page {
    pub bytes: Vec<u8>,
    pub cells: u32,
    pub first_key: Vec<u8>,
}

impl Page {
    pub fn new() -> Page {
        Page {
            bytes: vec![0; HEADER_BYTES],
            cells: 0,
            first_key: Vec::new(),
        }
    }

    /// Adds a key, without the `shared` bytes that it has in common with the one before it.
    #[inline]
    pub fn key(&mut self, key: &[u8], shared: u8) {
        match shared {
            0 => self.cell(KEY, None, key),
            _ => self.cell(KEY_WITH_PREFIX, Some(shared), &key[shared.into()..]),
        }
    }

    /// Adds the address of a child.
    pub fn address(&mut self, is_leaf: bool, address: &[u8]) {
        self.bytes.push(if is_leaf { 0x30 } else { 0x10 });
        pack(&mut self.bytes, address.len() as u64);
        self.bytes.extend_from_slice(address);
        self.cells += 1;
    }

    #[inline]
    fn cell(&mut self, cell_type: CellType, shared: Option<u8>, content: &[u8]) {
        let excess = content.len().checked_sub(SHORT);
        self.bytes.push(match excess {
            Some(_) => cell_type.long,
            None => (content.len() << 2) as u8 | cell_type.short,
        });
        self.bytes.extend(shared);
        if let Some(excess) = excess {
            pack(&mut self.bytes, excess as u64);
        }
        self.bytes.extend_from_slice(content);
        self.cells += 1;
    }

    /// Appends the page as a block, and empties it. `compressed` stands for all but its first [`PLAIN_BYTES`].
    pub fn seal(&mut self, kind: PageKind, generation: u64, compressed: Option<&[u8]>, out: &mut Vec<u8>) -> Block {
        let saves_space =
            |rest: &&[u8]| (PLAIN_BYTES + 8 + rest.len()).div_ceil(UNIT) < self.bytes.len().div_ceil(UNIT);
        let compressed = compressed.filter(saves_space);

        let start = out.len();
        match compressed {
            Some(rest) => {
                out.extend_from_slice(&self.bytes[..PLAIN_BYTES]);
                out.put_u64_le(rest.len() as u64);
                out.extend_from_slice(rest);
            }
            None => out.extend_from_slice(&self.bytes),
        }
        let bytes = (out.len() - start).next_multiple_of(UNIT);
        out.resize(start + bytes, 0);

        let mut header = &mut out[start + 8..];
        header.put_u64_le(generation);
        header.put_u32_le(self.bytes.len() as u32);
        header.put_u32_le(std::mem::take(&mut self.cells));
        header.put_slice(&[kind as u8, compressed.is_some().into(), 0, 1]);
        header.put_u32_le(bytes as u32);
        header.put_u32_le(0);
        header.put_u32_le(1);
        let checksum = checksum(&[&out[start..]]);
        out[start + 32..][..4].copy_from_slice(&checksum.to_le_bytes());

        self.bytes.truncate(HEADER_BYTES);
        Block {
            first_key: std::mem::take(&mut self.first_key),
            bytes,
            checksum,
        }
    }
}

/// Makes leaves from rows with ascending keys.
pub struct Leaves {
    compressor: Compressor,
    /// Seven eighths of what a server fills a leaf with, so that the first writes split none.
    page_bytes: usize,
    /// The previous key, whose prefix the next one may omit. `None` in a collection, which stores keys whole.
    last_key: Option<Vec<u8>>,
    page: Page,
    compressed: Vec<u8>,
    /// The finished leaves, until the caller takes them.
    pub done: Blocks,
}

impl Leaves {
    pub fn new(compressor: Compressor) -> Leaves {
        Leaves {
            compressor,
            page_bytes: if compressor == Compressor::None {
                28 << 10
            } else {
                112 << 10
            },
            last_key: None,
            page: Page::new(),
            compressed: Vec::new(),
            done: Blocks::default(),
        }
    }

    pub fn of_index() -> Leaves {
        Leaves {
            page_bytes: 14 << 10,
            last_key: Some(Vec::new()),
            ..Leaves::new(Compressor::None)
        }
    }

    /// Adds a row. One that is larger than a leaf gets its own.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.page.bytes.len() + key.len() + value.len() > self.page_bytes {
            self.seal()?;
        }

        let mut shared = 0;
        if let Some(last) = &mut self.last_key {
            shared = key.iter().zip(&*last).take_while(|(a, b)| a == b).count();
            key.clone_into(last);
        }
        if self.page.cells == 0 {
            self.page.first_key = key.to_vec();
            shared = 0;
        }

        self.page
            .key(key, if shared < PREFIX_MIN { 0 } else { shared.min(255) as u8 });
        if !value.is_empty() {
            self.page.cell(VALUE, None, value);
        }
        Ok(())
    }

    /// Ends the present leaf.
    pub fn seal(&mut self) -> io::Result<()> {
        if self.page.cells == 0 {
            return Ok(());
        }

        let length = self.compress()?;
        let compressed = length.map(|length| &self.compressed[..length]);
        let block = self
            .page
            .seal(PageKind::Leaf, LEAF_GENERATION, compressed, &mut self.done.bytes);
        self.done.list.push(block);
        Ok(())
    }

    /// Compresses the page into `compressed`, and returns the length; `None` if the page stays as it is.
    fn compress(&mut self) -> io::Result<Option<usize>> {
        if self.compressor == Compressor::None || self.page.bytes.len() <= UNIT {
            return Ok(None);
        }

        let rest = &self.page.bytes[PLAIN_BYTES..];
        // The bound of snappy is the higher one.
        self.compressed.resize(snap::raw::max_compress_len(rest.len()), 0);
        Ok(Some(match self.compressor {
            Compressor::Zstd => zstd::bulk::compress_to_buffer(rest, &mut self.compressed, 1)?,
            _ => snap::raw::Encoder::new().compress(rest, &mut self.compressed)?,
        }))
    }
}

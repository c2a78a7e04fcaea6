//! A table of WiredTiger: a B-tree of byte strings in one file, written from front to back.
//!
//! The file has a descriptor, the pages, and a list of the extents that they take. An internal page follows its last
//! child, so only one page of each level is in memory.
//!
//! ```text
//! [descriptor][leaf][leaf]…[internal][leaf][leaf]…[internal][root][extents]
//! ```
//!
//! The terms are WiredTiger's. An *extent* is a range of the file. A *cell* is one key, value or address in a page. The *cookie*
//! of the table's *checkpoint* goes into the metadata, and tells a server where to find the root.

mod metadata;
mod page;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

pub(crate) use metadata::{Layout, metadata};
pub use page::Compressor;
use page::{Block, LEAF_GENERATION, Page, PageKind, UNIT};
pub(crate) use page::{Blocks, Leaves, checksum, pack};

use crate::claim::Claim;

/// A magic number, version 1.0, and the checksum of the first block.
const DESCRIPTOR: [u8; 12] = [0x41, 0xd8, 0x01, 0, 1, 0, 0, 0, 0xd8, 0x08, 0x23, 0xb7];
const EXTENTS_MAGIC: u64 = 71002;
/// The address of no block: three packed zeros.
const NO_BLOCK: [u8; 3] = [0x80; 3];
/// Single rows are written in pieces of this size, at which the cost of system calls is negligible.
const WRITE_BYTES: usize = 256 << 10;
/// Writeback is started after so many bytes. Linux would let a tenth of the memory get dirty, which makes the last sync slow.
const WRITEBACK_BYTES: u64 = 16 << 20;

/// A complete table.
pub(crate) struct Finished {
    /// The name of its file, without `.wt`.
    pub ident: String,
    pub layout: Layout,
    pub file_bytes: u64,
    /// `None` if it is empty.
    checkpoint: Option<Checkpoint>,
}

struct Checkpoint {
    /// The addresses of the root and of the lists of extents.
    cookie: Vec<u8>,
    page_bytes: u64,
    generation: u64,
}

/// Bytes that have their place in a file. Any thread can write them.
#[must_use = "the file has a hole until they are written"]
pub(crate) struct Placed {
    file: Arc<File>,
    offset: u64,
    bytes: Vec<u8>,
}

impl Placed {
    pub fn write(self) -> io::Result<()> {
        self.file.write_all_at(&self.bytes, self.offset)?;

        let end = self.offset + self.bytes.len() as u64;
        if self.offset / WRITEBACK_BYTES < end / WRITEBACK_BYTES {
            // This only starts the writes, and frees the pages that are written. The sync at the end reports errors.
            _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        }
        Ok(())
    }
}

/// A table that is being written. It takes either single rows or finished leaves.
pub(crate) struct Table {
    ident: String,
    layout: Layout,
    file: Arc<File>,
    offset: u64,
    leaves: Leaves,
    /// The open internal pages, from the lowest up.
    levels: Vec<Page>,
}

impl Table {
    pub fn create(claim: &Claim, ident: &str, layout: Layout) -> io::Result<Table> {
        let mut table = Table {
            ident: ident.to_owned(),
            layout,
            file: claim.create(&format!("{ident}.wt"))?.into(),
            offset: 0,
            leaves: layout.leaves(),
            levels: Vec::new(),
        };
        table.write([&DESCRIPTOR[..], &[0; UNIT - DESCRIPTOR.len()]].concat())?;
        Ok(table)
    }

    /// Adds a row with a higher key than all before.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.leaves.push(key, value)?;
        if self.leaves.done.bytes.len() >= WRITE_BYTES {
            self.flush_leaves()?;
        }
        Ok(())
    }

    fn flush_leaves(&mut self) -> io::Result<()> {
        let done = std::mem::take(&mut self.leaves.done);
        self.append(done)?.write()
    }

    /// Adds leaves with higher keys than all before. The caller writes them.
    pub fn append(&mut self, leaves: Blocks) -> io::Result<Placed> {
        let placed = self.place(leaves.bytes);
        let mut offset = placed.offset;
        for leaf in leaves.list {
            let next = offset + leaf.bytes as u64;
            self.add_child(0, offset, leaf)?;
            offset = next;
        }
        Ok(placed)
    }

    /// Gives bytes their place at the end of the file.
    fn place(&mut self, bytes: Vec<u8>) -> Placed {
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        let file = self.file.clone();
        Placed { file, offset, bytes }
    }

    /// Appends bytes to the file, and returns the offset at which they begin.
    fn write(&mut self, bytes: Vec<u8>) -> io::Result<u64> {
        let offset = self.offset;
        self.place(bytes).write()?;
        Ok(offset)
    }

    /// Makes a block a child of the open page of a level.
    fn add_child(&mut self, level: usize, offset: u64, child: Block) -> io::Result<()> {
        /// The most bytes of the two cells, besides key and address.
        const FRAMING: usize = 8;
        let address = address(offset, &child);
        let added = child.first_key.len() + address.len() + FRAMING;
        match self.levels.get(level) {
            None => self.levels.push(Page::new()),
            // A page has at least eight children, of two cells each, so that long keys do not make the tree deep.
            Some(page) if page.cells >= 16 && page.bytes.len() + added > UNIT => self.close_page(level)?,
            Some(_) => {}
        }

        let page = &mut self.levels[level];
        if page.cells == 0 {
            // Servers never compare the first key of an internal page.
            page.key(&[0], 0);
            page.first_key = child.first_key;
        } else {
            page.key(&child.first_key, 0);
        }
        page.address(level == 0, &address);
        Ok(())
    }

    fn write_level(&mut self, level: usize) -> io::Result<(u64, Block)> {
        let mut bytes = Vec::new();
        let block = self.levels[level].seal(PageKind::Internal, generation(level), None, &mut bytes);
        Ok((self.write(bytes)?, block))
    }

    /// Writes the open page of a level, and makes it a child of the level above.
    fn close_page(&mut self, level: usize) -> io::Result<()> {
        let (offset, block) = self.write_level(level)?;
        self.add_child(level + 1, offset, block)
    }

    pub fn finish(&mut self) -> io::Result<Finished> {
        self.leaves.seal()?;
        self.flush_leaves()?;
        let checkpoint = if self.levels.is_empty() {
            None
        } else {
            Some(self.checkpoint()?)
        };

        Ok(Finished {
            ident: self.ident.clone(),
            layout: self.layout,
            file_bytes: self.offset,
            checkpoint,
        })
    }

    /// Writes the open internal pages up to the root, and then the list of extents: a single one, which covers all pages.
    fn checkpoint(&mut self) -> io::Result<Checkpoint> {
        let mut top = 0;
        while top + 1 < self.levels.len() {
            self.close_page(top)?;
            top += 1;
        }
        let (root_at, root) = self.write_level(top)?;
        let page_bytes = self.offset - UNIT as u64;

        let mut extents = Page::new();
        let mut list = Vec::new();
        let mut bytes = Vec::new();
        // Three pairs: the opening, the offset and size of the extent, and the end of the list.
        for number in [EXTENTS_MAGIC, 0, UNIT as u64, page_bytes, 0, 0] {
            pack(&mut list, number);
        }
        extents.cells = list.len() as u32;
        extents.bytes.extend(list);
        let extents = extents.seal(PageKind::Extents, 0, None, &mut bytes);
        let extents = address(self.write(bytes)?, &extents);

        // No extent is free, and none is discarded.
        let mut cookie = [&[1], &address(root_at, &root)[..], &extents, &NO_BLOCK, &NO_BLOCK].concat();
        pack(&mut cookie, self.offset);
        pack(&mut cookie, page_bytes - root.bytes as u64);
        Ok(Checkpoint {
            cookie,
            page_bytes,
            generation: generation(top),
        })
    }
}

/// The write generation of an internal page, which must exceed those of its children.
fn generation(level: usize) -> u64 {
    LEAF_GENERATION + 1 + level as u64
}

/// The address of a block: its offset after the descriptor and its size, both in units, and its checksum.
fn address(offset: u64, block: &Block) -> Vec<u8> {
    let mut address = Vec::new();
    for number in [
        offset / UNIT as u64 - 1,
        (block.bytes / UNIT) as u64,
        block.checksum.into(),
    ] {
        pack(&mut address, number);
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_packed_as_servers_do() {
        for (number, bytes) in [
            (0, "80"),
            (64, "c000"),
            (8255, "dfff"),
            (8256, "e100"),
            (71002, "e2f51a"),
        ] {
            let mut packed = Vec::new();
            pack(&mut packed, number);
            assert_eq!(hex::encode(packed), bytes);
        }
    }

    /// MongoDB 7.0 wrote these bytes for the `_id`s `1`, `2.0` and `"s"`.
    #[test]
    fn a_small_index_has_the_blocks_of_a_server() {
        let directory = tempfile::tempdir().unwrap();
        let claim = Claim::take(directory.path(), crate::Unfinished::Reject).unwrap();
        let mut table = Table::create(&claim, "index", Layout::Index { is_unique: false }).unwrap();
        for (key, value) in [("2b0204", "0008"), ("2b0404", "001001"), ("3c730004", "0018")] {
            table
                .push(&hex::decode(key).unwrap(), &hex::decode(value).unwrap())
                .unwrap();
        }
        let cookie = hex::encode(table.finish().unwrap().checkpoint.unwrap().cookie);
        assert!(cookie.starts_with("018181e4") && cookie.ends_with("8281e41546bd16808080808080e21fc0cfc0"));
        let file = std::fs::read(directory.path().join("index.wt")).unwrap();
        let mut leaf = file[UNIT..2 * UNIT].to_vec();
        assert_eq!(
            hex::encode(&leaf[40..63]),
            "0d2b02040b00080d2b04040f001001113c7300040b0018"
        );
        // The server also sets an optional flag.
        leaf[25] = 4;
        leaf[32..36].fill(0);
        assert_eq!(checksum(&[&leaf]), 0xf968_9b15);
    }
}

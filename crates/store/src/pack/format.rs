//! The format of a pack: many blocks in one object, and an index at its end.
//!
//! Layout, all integers little-endian:
//!
//! | bytes | content |
//! |---|---|
//! | 8 | opening: `HWPACK` and the format version as u16, 1 |
//! | … | the blocks, each: raw length (u32), then its bytes, compressed if that is shorter ([`stored`]) |
//! | 44 × n | index in block order: id (32), offset, stored length with 4 bytes of raw length, raw length (u32 each) |
//! | 4 | n, the number of blocks (u32) |
//! | 8 | closing: `HWKCAP` and the format version as u16 |
//! | 32 | BLAKE3 of opening, index, n and closing |
//!
//! The checksum covers the index; a block is covered by its own id. So a pack is opened by reading only its end, and a
//! block is verified without the rest of the pack.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use headwater_block::stored;
use headwater_model::BlockId;

use crate::aligned;
use crate::block_id::BlockNaming;

const OPENING: [u8; 8] = *b"HWPACK\x01\x00";
const CLOSING: [u8; 8] = *b"HWKCAP\x01\x00";
const ENTRY: usize = 44;
const CHECKSUM: usize = 32;
/// The fixed end of a pack: number of blocks, closing, checksum.
const TAIL: usize = 4 + CLOSING.len() + CHECKSUM;

/// A damaged pack or block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PackError {
    /// Truncated, or not a pack.
    #[error("not a complete pack: {0}")]
    NotAPack(&'static str),
    /// Written by a newer version.
    #[error("pack format version {0} is not supported; upgrade this program")]
    Version(u16),
    /// The index was damaged.
    #[error("the checksum of the pack's index does not match")]
    Checksum,
    /// A block's bytes do not match its id.
    #[error("block {0} does not match its id")]
    Block(BlockId),
}

/// Where a block is in its pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The block.
    pub id: BlockId,
    /// The offset of its first byte.
    pub offset: u32,
    /// Its stored length.
    pub stored: u32,
    /// Its raw length.
    pub raw: u32,
}

impl Entry {
    /// The range of the pack that it occupies.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.stored)
    }
}

/// Decompresses one block and verifies it against its id.
pub fn unpack_block(naming: &BlockNaming, id: BlockId, stored: &Bytes) -> Result<Bytes, PackError> {
    stored::unpack(stored)
        .filter(|raw| naming.fits(&id, raw))
        .ok_or(PackError::Block(id))
}

/// Joins packed blocks into a pack, and returns where each one is. The caller keeps packs below 4 GiB, because offsets
/// have 32 bits.
pub fn write<'a>(blocks: impl Iterator<Item = (BlockId, &'a Bytes)> + Clone) -> (Bytes, Vec<Entry>) {
    let rest: usize = blocks.clone().map(|(_, stored)| stored.len() + ENTRY).sum();
    let mut out = aligned::buffer(OPENING.len() + rest + TAIL);
    out.put_slice(&OPENING);

    let mut entries = Vec::new();
    for (id, stored) in blocks {
        let raw = stored.first_chunk::<4>().map_or(0, |b| u32::from_le_bytes(*b));
        entries.push(Entry {
            id,
            offset: out.len() as u32,
            stored: stored.len() as u32,
            raw,
        });
        out.put_slice(stored);
    }

    let index = out.len();
    for entry in &entries {
        out.put_slice(&entry.id.0);
        out.put_u32_le(entry.offset);
        out.put_u32_le(entry.stored);
        out.put_u32_le(entry.raw);
    }

    out.put_u32_le(entries.len() as u32);
    out.put_slice(&CLOSING);
    let checksum = checksum(&out[index..]);
    out.put_slice(&checksum);
    (out.freeze(), entries)
}

fn checksum(index_to_closing: &[u8]) -> [u8; CHECKSUM] {
    *blake3::Hasher::new()
        .update(&OPENING)
        .update(index_to_closing)
        .finalize()
        .as_bytes()
}

/// The result of reading the end of a pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PackIndex {
    /// The index, in the order of the blocks.
    Index(Vec<Entry>),
    /// The end must be read again, with this many bytes.
    Needs(u64),
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes)
}

/// Reads the index out of the last bytes of a pack of `size` bytes.
pub fn read_end(size: u64, end: &[u8]) -> Result<PackIndex, PackError> {
    let short = PackError::NotAPack("too short");
    let tail = end.len().checked_sub(TAIL).ok_or(short.clone())?;
    let closing = &end[tail + 4..tail + 4 + CLOSING.len()];
    if closing[..6] != CLOSING[..6] {
        return Err(PackError::NotAPack("it has no end mark"));
    }
    if closing != CLOSING {
        return Err(PackError::Version(u16::from_le_bytes([closing[6], closing[7]])));
    }

    let count = u32_at(end, tail).ok_or(short.clone())? as usize;
    let needed_bytes = (count * ENTRY + TAIL) as u64;
    if needed_bytes + OPENING.len() as u64 > size {
        return Err(short);
    }
    if needed_bytes > end.len() as u64 {
        return Ok(PackIndex::Needs(needed_bytes));
    }

    let index = end.len() - needed_bytes as usize;
    let checksum_start = end.len() - CHECKSUM;
    if checksum(&end[index..checksum_start]) != end[checksum_start..] {
        return Err(PackError::Checksum);
    }

    let (entries, _) = end[index..tail].as_chunks::<ENTRY>();
    let entries = entries.iter().map(read_entry).collect::<Option<Vec<_>>>();
    let entries = entries.ok_or(PackError::NotAPack("its index cannot be read"))?;

    let mut at = OPENING.len() as u64;
    for entry in &entries {
        if entry.range().start != at {
            return Err(PackError::NotAPack("its index does not match its blocks"));
        }
        at = entry.range().end;
    }
    if at + needed_bytes != size {
        return Err(PackError::NotAPack("its length does not match its index"));
    }
    Ok(PackIndex::Index(entries))
}

fn read_entry(bytes: &[u8; ENTRY]) -> Option<Entry> {
    Some(Entry {
        id: BlockId::from_slice(bytes.get(..32)?)?,
        offset: u32_at(bytes, 32)?,
        stored: u32_at(bytes, 36)?,
        raw: u32_at(bytes, 40)?,
    })
}

/// Verifies every byte of a whole pack.
pub fn verify(naming: &BlockNaming, pack: &Bytes) -> Result<Vec<Entry>, PackError> {
    let (entries, bad) = verify_each(naming, pack)?;
    match bad.first() {
        Some(id) => Err(PackError::Block(*id)),
        None => Ok(entries),
    }
}

/// Like [`verify`], but returns all blocks that do not match their ids instead of the first as an error.
pub fn verify_each(naming: &BlockNaming, pack: &Bytes) -> Result<(Vec<Entry>, Vec<BlockId>), PackError> {
    if !pack.starts_with(&OPENING) {
        return Err(PackError::NotAPack("it does not begin with HWPACK"));
    }
    let PackIndex::Index(entries) = read_end(pack.len() as u64, pack)? else {
        return Err(PackError::NotAPack("too short"));
    };

    let is_bad = |entry: &&Entry| {
        let range = entry.range();
        let stored = pack.slice(range.start as usize..range.end as usize);
        unpack_block(naming, entry.id, &stored).map(|raw| raw.len()) != Ok(entry.raw as usize)
    };
    let bad = entries.iter().filter(is_bad).map(|entry| entry.id).collect();
    Ok((entries, bad))
}

/// The length of a pack with this index.
pub fn pack_len(entries: &[Entry]) -> u64 {
    let blocks_end = entries.last().map_or(OPENING.len() as u64, |entry| entry.range().end);
    blocks_end + (entries.len() * ENTRY + TAIL) as u64
}

/// The bytes of a pack with so many blocks that belong to none of them.
pub(super) fn overhead(blocks: u64) -> u64 {
    (OPENING.len() + TAIL) as u64 + blocks * ENTRY as u64
}

/// The last bytes of a pack, its checksum, by which a copy of it is recognised.
pub fn fingerprint(pack: &[u8]) -> &[u8] {
    &pack[pack.len().saturating_sub(CHECKSUM)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(raw: &[u8]) -> BlockId {
        BlockId(*blake3::hash(raw).as_bytes())
    }

    fn sample() -> Bytes {
        let blocks: Vec<_> = [&b"block one"[..], &[7; 300], b""]
            .map(|raw| (id(raw), stored::pack(raw)))
            .into();
        write(blocks.iter().map(|(id, stored)| (*id, stored))).0
    }

    #[test]
    fn a_pack_has_these_bytes() {
        // Two blocks that do not compress, so that the expected bytes do not depend on the version of zstd.
        let blocks: Vec<_> = [&b"block one"[..], b"2"].map(|raw| (id(raw), stored::pack(raw))).into();
        let (pack, _) = write(blocks.iter().map(|(id, stored)| (*id, stored)));
        assert_eq!(hex::encode(&pack), include_str!("fixture/two_blocks.pack.hex").trim());
        assert_eq!(verify(&BlockNaming::default(), &pack).unwrap().len(), 2);
    }

    #[test]
    fn the_damaged_twin_of_the_fixture_is_refused() {
        let twin = hex::decode(include_str!("fixture/two_blocks_damaged.pack.hex").trim()).unwrap();
        assert_eq!(
            verify(&BlockNaming::default(), &twin.into()),
            Err(PackError::Block(id(b"block one")))
        );
    }

    #[test]
    fn every_truncation_is_found_and_every_flipped_bit_is_found_or_changes_nothing() {
        // A zstd frame has a bit or two without meaning; the id covers the decompressed bytes.
        let whole = sample();
        let entries = verify(&BlockNaming::default(), &whole).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let in_zstd = entries
                .iter()
                .any(|entry| entry.stored < entry.raw && entry.range().contains(&(bit as u64 / 8)));
            match verify(&BlockNaming::default(), &damaged.into()) {
                Ok(same) => assert!(in_zstd && same == entries, "bit {bit}"),
                Err(fault) => assert_ne!(fault.to_string(), "", "bit {bit}"),
            }
        }
        for len in 0..whole.len() {
            assert!(
                verify(&BlockNaming::default(), &whole.slice(..len)).is_err(),
                "truncated at {len}"
            );
        }
    }

    #[test]
    fn an_end_that_is_too_short_says_how_much_it_needs() {
        let whole = sample();
        let size = whole.len() as u64;
        let PackIndex::Needs(needs) = read_end(size, &whole[whole.len() - 60..]).unwrap() else {
            panic!("index")
        };
        let end = &whole[whole.len() - needs as usize..];
        assert!(matches!(read_end(size, end), Ok(PackIndex::Index(entries)) if entries.len() == 3));
    }
}

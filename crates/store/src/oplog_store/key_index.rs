//! The key index of a segment: which of its slices may have entries about a key. No I/O happens here.
//!
//! The index is a hash table in pages, so that a search reads the directory and one page. It can name a slice too many,
//! and never one too few. Layout, all integers little-endian:
//!
//! | bytes | content |
//! |---|---|
//! | 4 × (pages + 1) | directory: where each page begins within the index, and where the last one ends |
//! | 4 × n + 16, for each page | records: number of a slice modulo 2¹⁶ (u16), fingerprint of a key (u16); then a checksum |
//!
//! Of the BLAKE3 of a key, bytes 4 to 7 choose the page and bytes 2 and 3 are the fingerprint. The checksum is the first
//! half of the BLAKE3 of the page's number (u32) and records, so it also reveals a damaged directory.

use std::ops::Range;

/// Records in a page on average: 4 KiB, in which one search of 64 meets the fingerprint of another key.
const PAGE_RECORDS: usize = 1024;
const CHECKSUM_BYTES: usize = 16;

/// Calls its second argument with each key that the entries of a slice touch.
pub type KeysOf = fn(&[u8], &mut dyn FnMut(&[u8]));

/// The hash of a key. Its lowest 16 bits are zero, to take the number of a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64);

impl KeyHash {
    pub fn of(key: &[u8]) -> KeyHash {
        let hash = blake3::hash(key);
        let first_bytes = hash.as_bytes().first_chunk().copied().unwrap_or([0; 8]);
        KeyHash(u64::from_le_bytes(first_bytes) & !0xffff)
    }

    /// The hashes of the keys that a slice touches, sorted and each once.
    pub fn of_slice(entries: &[u8], keys_of: KeysOf) -> Vec<KeyHash> {
        let mut hashes = Vec::new();
        keys_of(entries, &mut |key| hashes.push(KeyHash::of(key)));
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }

    /// Its page in an index of so many.
    pub fn page(self, pages: u32) -> u32 {
        page_of(self.0, pages)
    }
}

fn page_of(record: u64, pages: u32) -> u32 {
    (((record >> 32) * u64::from(pages)) >> 32) as u32
}

/// Builds an index from the slices of a segment.
#[derive(Default)]
pub struct Builder {
    records: Vec<u64>,
    slice: u16,
}

impl Builder {
    /// Adds the next slice.
    pub fn add(&mut self, hashes: &[KeyHash]) {
        self.records
            .extend(hashes.iter().map(|hash| hash.0 | u64::from(self.slice)));
        self.slice = self.slice.wrapping_add(1);
    }

    /// The index, and the number of its pages.
    pub fn finish(mut self) -> (Vec<u8>, u32) {
        self.records.sort_unstable();
        let pages = (self.records.len() / PAGE_RECORDS + 1) as u32;
        let first = directory_len(pages) as u32;

        let mut directory = first.to_le_bytes().to_vec();
        let mut body = Vec::new();
        let mut records = self.records.into_iter().peekable();
        for page in 0..pages {
            let begin = body.len();
            while let Some(record) = records.next_if(|record| page_of(*record, pages) == page) {
                body.extend((record as u32).to_le_bytes());
            }
            body.extend(checksum(page, &body[begin..]));
            directory.extend((first + body.len() as u32).to_le_bytes());
        }

        directory.append(&mut body);
        (directory, pages)
    }
}

fn checksum(page: u32, records: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    blake3::Hasher::new()
        .update(&page.to_le_bytes())
        .update(records)
        .finalize_xof()
        .fill(&mut sum);
    sum
}

/// The length of the directory.
pub fn directory_len(pages: u32) -> u64 {
    4 * (u64::from(pages) + 1)
}

/// Where a page lies in an index of at most `len` bytes; `None` if the directory is damaged.
pub fn locate(directory: &[u8], page: u32, len: u64) -> Option<Range<u64>> {
    let offset = |n: usize| Some(u64::from(u32::from_le_bytes(*directory.as_chunks().0.get(n)?)));
    let range = offset(page as usize)?..offset(page as usize + 1)?;
    (!range.is_empty() && range.end <= len).then_some(range)
}

/// The numbers of the slices that may touch a key, modulo 2¹⁶; `None` if the page is damaged.
pub fn search(bytes: &[u8], page: u32, key: KeyHash) -> Option<Vec<u16>> {
    let (records, sum) = bytes.split_last_chunk()?;
    if *sum != checksum(page, records) {
        return None;
    }

    let all = records.as_chunks().0.iter().map(|record| u32::from_le_bytes(*record));
    let found = all.filter(|record| record & !0xffff == key.0 as u32);
    Some(found.map(|record| record as u16).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u32) -> KeyHash {
        KeyHash::of(&n.to_le_bytes())
    }

    /// An index in which slice `n` touches key `n`.
    fn built(slices: u32) -> (Vec<u8>, u32) {
        let mut builder = Builder::default();
        (0..slices).for_each(|n| builder.add(&[key(n)]));
        builder.finish()
    }

    fn found(index: &[u8], pages: u32, key: KeyHash) -> Option<Vec<u16>> {
        let page = key.page(pages);
        let range = locate(&index[..directory_len(pages) as usize], page, index.len() as u64)?;
        search(&index[range.start as usize..range.end as usize], page, key)
    }

    #[test]
    fn the_slice_of_each_key_is_found_and_few_others() {
        let (index, pages) = built(70_000);
        let mut others = 0;
        for n in (0..70_000).step_by(70) {
            let slices = found(&index, pages, key(n)).unwrap();
            assert!(slices.contains(&(n as u16)), "{n}");
            others += slices.len() - 1;
        }
        assert!(others < 40, "{others} in 1000 searches");
    }

    #[test]
    fn an_index_has_these_bytes_and_every_flipped_bit_is_noticed() {
        let mut builder = Builder::default();
        builder.add(&[]);
        builder.add(&[KeyHash::of(b"")]);
        let (index, pages) = builder.finish();
        // The BLAKE3 of nothing begins with af1349b9.
        assert_eq!(hex::encode(&index[..12]), "080000001c000000010049b9");
        assert_eq!(found(&index, pages, KeyHash::of(b"")), Some(vec![1]));
        for bit in 0..index.len() * 8 {
            let mut damaged = index.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(found(&damaged, pages, key(1)), None, "bit {bit}");
        }
    }
}

//! Columns of strings and of binary data.
//!
//! ```text
//! binary     := length of values (u32)                             the values are in the stream `random`
//! strings    := 00, length of values (u32)                         the values are in the stream `text`
//!             | entries (u8), values (u32), an entry's number each   the entries are in the stream `text`
//! value      := length (u8, or FF and a u32), bytes                a string without its final zero; a subtype and binary data
//! ```
//!
//! The second form of strings is a dictionary, for fields with few short values such as states or countries. A lookup is
//! faster than a match that zstd finds and encodes, and a number takes less space.

use bytes::BufMut;

use super::field::{SHORT, Streams, copy, load_short, mask, put};
use crate::section::take_length;

/// The length byte of a value whose length follows as a u32.
const LONG: u8 = u8::MAX;
/// The slots of a dictionary's hash table, as a power of two: four for each entry that it can have.
const SLOT_BITS: u32 = 10;
/// The encoder stops trying a dictionary once it has so many entries more than half of the values so far.
const ENTRIES_AHEAD: usize = 32;

/// A column of values with their lengths.
pub struct Values<'a>(&'a [u8]);

/// A column of numbers of entries.
pub struct Dictionary<'a> {
    /// The strings padded with zeros, each with its length in BSON.
    entries: Vec<([u8; SHORT], u32)>,
    numbers: std::slice::Iter<'a, u8>,
}

/// The length that BSON has at this offset, and the bytes after it.
#[inline(always)]
fn length_and_rest(raw: &[u8], at: u32) -> Option<(usize, &[u8])> {
    let mut rest = raw.get(at as usize..)?;
    Some((take_length(&mut rest)?, rest))
}

/// Appends the column of the binary values that begin at these offsets of `raw`.
pub fn encode_binary(out: &mut Streams<Vec<u8>>, raw: &[u8], offsets: &[u32]) -> Option<()> {
    let len = append_all(&mut out.random, raw, offsets, |len| len + 1)?;
    out.regular.put_u32_le(len);
    Some(())
}

/// Appends the column of the strings that begin at these offsets of `raw`.
pub fn encode_strings(out: &mut Streams<Vec<u8>>, raw: &[u8], offsets: &[u32]) -> Option<()> {
    if let Some((entries, numbers)) = build_dictionary(raw, offsets) {
        for entry in entries.iter().map(|entry| entry.to_le_bytes()) {
            append(&mut out.text, &entry, entry[SHORT - 1].into())?;
        }
        out.regular.push(entries.len() as u8);
        out.regular.put_u32_le(numbers.len() as u32);
        out.regular.put_slice(&numbers);
    } else {
        let len = append_all(&mut out.text, raw, offsets, |len| len - 1)?;
        out.regular.push(0);
        out.regular.put_u32_le(len);
    }
    Some(())
}

/// Appends values, and returns the bytes that they take. `stored_len` gives the length of a value from its length in BSON.
fn append_all(out: &mut Vec<u8>, raw: &[u8], offsets: &[u32], stored_len: impl Fn(usize) -> usize) -> Option<u32> {
    let before = out.len();
    for at in offsets {
        let (len, value) = length_and_rest(raw, *at)?;
        append(out, value, stored_len(len))?;
    }
    Some((out.len() - before) as u32)
}

/// Appends the first `len` bytes of `from` as a value.
#[inline(always)]
fn append(out: &mut Vec<u8>, from: &[u8], len: usize) -> Option<()> {
    out.push(len.min(LONG as usize) as u8);
    match from.first_chunk::<{ 2 * SHORT }>() {
        Some(first) if len <= first.len() => {
            // Copying a fixed size and truncating is faster than a call of `memcpy`.
            let end = out.len() + len;
            out.extend_from_slice(first);
            out.truncate(end);
        }
        _ => {
            if len >= LONG as usize {
                out.put_u32_le(len as u32);
            }
            out.extend_from_slice(from.get(..len)?);
        }
    }
    Some(())
}

/// The different strings, each with its length in the last byte, and the number of each value among them. `None` if they are too
/// long or too many.
fn build_dictionary(raw: &[u8], offsets: &[u32]) -> Option<(Vec<u128>, Vec<u8>)> {
    const FREE: u8 = u8::MAX;
    let mut entries = Vec::<u128>::with_capacity(2 * ENTRIES_AHEAD);
    let mut numbers = Vec::with_capacity(offsets.len());
    let mut slots = [FREE; 1 << SLOT_BITS];

    for at in offsets {
        let (len, text) = length_and_rest(raw, *at).filter(|(len, _)| *len <= SHORT)?;
        let text_len = len - 1;
        let length_in_last_byte = (text_len as u128) << (8 * (SHORT - 1));
        let entry = (load_short(text) & mask(text_len)) | length_in_last_byte;

        // Linear probing: the loop ends at the slot with the number of this entry, which it adds if it meets a free slot.
        let hash = (entry as u64 ^ ((entry >> 64) as u64).rotate_left(29)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut slot = (hash >> (64 - SLOT_BITS)) as usize;
        while entries.get(slots[slot] as usize) != Some(&entry) {
            if slots[slot] != FREE {
                slot = (slot + 1) % slots.len();
            } else if entries.len() < (ENTRIES_AHEAD + numbers.len() / 2).min(FREE as usize) {
                slots[slot] = entries.len() as u8;
                entries.push(entry);
            } else {
                return None;
            }
        }
        numbers.push(slots[slot]);
    }

    // A dictionary pays only if its entries are used twice on average.
    (2 * entries.len() <= numbers.len()).then_some((entries, numbers))
}

impl<'a> Values<'a> {
    /// Takes a column of binary data.
    pub fn binary(from: &mut Streams<&'a [u8]>) -> Option<Self> {
        from.random.split_off(..take_length(&mut from.regular)?).map(Values)
    }

    /// Decodes a string column without a dictionary. The caller has read its first byte, which is 0.
    pub fn strings(from: &mut Streams<&'a [u8]>) -> Option<Self> {
        from.text.split_off(..take_length(&mut from.regular)?).map(Values)
    }

    /// Writes the next value as BSON has binary data, and returns where it ends.
    #[inline(always)]
    pub fn write_binary(&mut self, out: &mut [u8], at: usize) -> Option<usize> {
        let (len, value) = self.next()?;
        put(out, at, (len.checked_sub(1)? as u32).to_le_bytes())?;
        copy(out, at + 4, value, len)
    }

    /// Writes the next value as BSON has a string, and returns where it ends.
    #[inline(always)]
    pub fn write_string(&mut self, out: &mut [u8], at: usize) -> Option<usize> {
        let (len, value) = self.next()?;
        put(out, at, (len as u32 + 1).to_le_bytes())?;
        let end = copy(out, at + 4, value, len)?;
        put(out, end, [0])?;
        Some(end + 1)
    }

    /// The length of the next value, and bytes that begin with it.
    #[inline(always)]
    fn next(&mut self) -> Option<(usize, &'a [u8])> {
        let mut rest = self.0;
        let len = match *rest.split_off_first()? {
            LONG => take_length(&mut rest)?,
            len => len as usize,
        };
        self.0 = rest.get(len..)?;
        Some((len, rest))
    }
}

impl<'a> Dictionary<'a> {
    /// Decodes a dictionary-encoded string column. The caller has read its first byte, the number of `entries`.
    pub fn decode(from: &mut Streams<&'a [u8]>, entries: u8) -> Option<Self> {
        let len = take_length(&mut from.regular)?;
        let mut text = Values(from.text);
        let entry = |_| {
            let (len, value) = text.next().filter(|(len, _)| *len < SHORT)?;
            Some(((load_short(value) & mask(len)).to_le_bytes(), len as u32 + 1))
        };
        let entries = (0..entries).map(entry).collect::<Option<_>>()?;
        from.text = text.0;

        let numbers = from.regular.split_off(..len)?.iter();
        Some(Dictionary { entries, numbers })
    }

    /// Writes the next string as BSON has it, and returns where it ends.
    #[inline(always)]
    pub fn write_string(&mut self, out: &mut [u8], at: usize) -> Option<usize> {
        let (text, len) = *self.entries.get(*self.numbers.next()? as usize)?;
        put(out, at, len.to_le_bytes())?;
        put(out, at + 4, text)?;
        Some(at + 4 + len as usize)
    }
}

//! The format of a segment: many oplog slices in one object, each still the frame that the agent sent.
//!
//! Merging therefore adds no checksums of entries: those of the agent's frames, and their chain, stay valid.
//!
//! Layout, all integers little-endian:
//!
//! | bytes | content |
//! |---|---|
//! | … | frames back to back |
//! | … | in version 2: the key index (`key_index.rs`) |
//! | 20 × n | per frame: its length (u32), the position before it: ts (u64), term (i64) |
//! | 16 | the last position of the last frame |
//! | 4 | n |
//! | 8 | closing: `HWTNES` and the format version as u16, 1 or 2 |
//! | 32 | BLAKE3 of everything after the frames and the key index |

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use headwater_model::{Optime, Ts};

const CLOSING: [u8; 8] = *b"HWTNES\x01\x00";
const CLOSING_WITH_KEYS: [u8; 8] = *b"HWTNES\x02\x00";
const ENTRY: usize = 20;
const TAIL: usize = 16 + 4 + CLOSING.len() + 32;

/// A segment whose index cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an intact segment: {0}")]
pub struct SegmentError(&'static str);

/// One frame in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The position before its first entry.
    pub previous: Optime,
    /// Its last entry.
    pub last: Optime,
    /// The offset of its first byte.
    pub offset: u64,
    /// Its length in bytes.
    pub len: u32,
}

impl Part {
    /// The range of the segment that it occupies.
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.len)
    }
}

/// The length of the index of `slices` frames, up to the end of the segment.
pub fn end_len(slices: u64) -> u64 {
    slices * ENTRY as u64 + TAIL as u64
}

/// Joins frames into a segment. Each comes with the position before it; `last` is the last position of the last frame.
/// With an empty `key_index` the segment has version 1.
pub fn write(frames: &[(Optime, Bytes)], key_index: &[u8], last: Optime) -> Bytes {
    let len = frames.iter().map(|(_, frame)| frame.len()).sum::<usize>() + frames.len() * ENTRY + TAIL;
    let mut out = BytesMut::with_capacity(len + key_index.len());
    for (_, frame) in frames {
        out.put_slice(frame);
    }
    out.put_slice(key_index);

    let index = out.len();
    for (previous, frame) in frames {
        out.put_u32_le(frame.len() as u32);
        put_position(&mut out, *previous);
    }
    put_position(&mut out, last);
    out.put_u32_le(frames.len() as u32);
    out.put_slice(if key_index.is_empty() {
        &CLOSING
    } else {
        &CLOSING_WITH_KEYS
    });

    let checksum = blake3::hash(&out[index..]);
    out.put_slice(checksum.as_bytes());
    out.freeze()
}

fn put_position(out: &mut BytesMut, at: Optime) {
    out.put_u64_le(at.ts.0);
    out.put_i64_le(at.term);
}

fn position(bytes: &[u8]) -> Option<Optime> {
    let ts = bytes.first_chunk::<8>()?;
    let term = bytes.get(8..)?.first_chunk::<8>()?;
    Some(Optime::new(Ts(u64::from_le_bytes(*ts)), i64::from_le_bytes(*term)))
}

/// Reads the index from the end of a segment of `size` bytes; `end` has exactly [`end_len`] bytes.
pub fn read_end(size: u64, end: &[u8]) -> Result<Vec<Part>, SegmentError> {
    let tail = end.len().checked_sub(TAIL).ok_or(SegmentError("too short"))?;
    let checksum_start = end.len() - 32;
    let has_keys = end[..checksum_start].ends_with(&CLOSING_WITH_KEYS);
    if !has_keys && !end[..checksum_start].ends_with(&CLOSING) {
        return Err(SegmentError("it is incomplete, or written by a newer version"));
    }
    if blake3::hash(&end[..checksum_start]).as_bytes() != &end[checksum_start..] {
        return Err(SegmentError("the checksum of its index does not match"));
    }

    let mut parts: Vec<Part> = Vec::new();
    let mut offset = 0;
    for entry in end[..tail].chunks(ENTRY) {
        let len = entry.first_chunk::<4>().map(|b| u32::from_le_bytes(*b));
        let previous = entry.get(4..).and_then(position);
        let (Some(len), Some(previous)) = (len, previous) else {
            return Err(SegmentError("its index is truncated"));
        };
        if let Some(before) = parts.last_mut() {
            before.last = previous;
        }
        parts.push(Part {
            previous,
            last: previous,
            offset,
            len,
        });
        offset += u64::from(len);
    }

    let count = end[tail + 16..]
        .first_chunk::<4>()
        .map_or(0, |b| u32::from_le_bytes(*b));
    let key_bytes = size.checked_sub(offset + end.len() as u64);
    if key_bytes.map(|bytes| bytes > 0) != Some(has_keys) || count as usize != parts.len() {
        return Err(SegmentError("its length does not match its index"));
    }
    if let (Some(part), Some(last)) = (parts.last_mut(), position(&end[tail..])) {
        part.last = last;
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: u32) -> Optime {
        Optime::new(Ts::new(n, 1), 2)
    }

    #[test]
    fn a_segment_has_these_bytes_and_reads_back() {
        let whole = write(
            &[
                (at(1), Bytes::from_static(b"one")),
                (at(2), Bytes::from_static(b"four")),
            ],
            &[],
            at(3),
        );
        let index = concat!(
            "03000000",
            "0100000001000000",
            "0200000000000000",
            "04000000",
            "0100000002000000",
            "0200000000000000",
            "0100000003000000",
            "0200000000000000",
            "02000000",
            "4857544e45530100",
        );
        assert_eq!(
            hex::encode(&whole[..whole.len() - 32]),
            format!("{}{index}", hex::encode("onefour"))
        );
        let end = &whole[whole.len() - end_len(2) as usize..];
        let parts = read_end(whole.len() as u64, end).unwrap();
        assert_eq!(
            parts[0],
            Part {
                previous: at(1),
                last: at(2),
                offset: 0,
                len: 3
            }
        );
        assert_eq!(
            parts[1],
            Part {
                previous: at(2),
                last: at(3),
                offset: 3,
                len: 4
            }
        );
        for bit in 0..end.len() * 8 {
            let mut damaged = end.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read_end(whole.len() as u64, &damaged).is_err(), "bit {bit}");
        }
    }
}

//! Bytes with their length: the raw length (u32, little-endian), then the bytes, compressed with zstd if that is shorter.

use bytes::{BufMut, Bytes};
use headwater_model::limits;
use headwater_protocol::zstandard;

/// Appends a section.
pub fn compress(out: &mut Vec<u8>, raw: &[u8]) {
    out.put_u32_le(raw.len() as u32);
    if !zstandard::append(out, raw) {
        out.put_slice(raw);
    }
}

/// The raw length and the bytes after it; `None` if the length is more than a block may have.
pub fn split(section: &Bytes) -> Option<(usize, Bytes)> {
    let len = u32::from_le_bytes(*section.first_chunk()?) as usize;
    (len <= limits::BLOCK_MAX_BYTES).then(|| (len, section.slice(4..)))
}

/// The raw bytes; `None` if the section is damaged.
pub fn decompress(section: &Bytes) -> Option<Bytes> {
    let (len, body) = split(section)?;
    let raw = if body.len() < len {
        zstandard::decompress(&body, len).ok()?.into()
    } else {
        body
    };
    (raw.len() == len).then_some(raw)
}

/// Takes a u32 from the front.
#[inline(always)]
pub fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let (length, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_le_bytes(*length) as usize)
}

/// Takes a u32 from the front, and so many bytes.
pub fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_length(bytes)?;
    bytes.split_off(..len)
}

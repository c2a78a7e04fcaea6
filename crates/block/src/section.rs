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

/// The most sections in a row that [`Backoff`] stores without an attempt.
const SKIPPED_MAX: u32 = 15;
/// A larger section always gets an attempt. It may hold a file that compresses well, among leaves that have only ids and hashes.
const SKIPPED_MAX_BYTES: usize = 16 << 10;

/// Compresses similar sections, and tries ever less often while that gains nothing.
#[derive(Default)]
pub struct Backoff {
    /// The attempts in a row that gained nothing.
    failures: u32,
    to_skip: u32,
}

impl Backoff {
    /// Appends a section.
    pub fn compress(&mut self, out: &mut Vec<u8>, raw: &[u8]) {
        out.put_u32_le(raw.len() as u32);
        if self.to_skip > 0 && raw.len() <= SKIPPED_MAX_BYTES {
            self.to_skip -= 1;
            out.put_slice(raw);
        } else if zstandard::append(out, raw) {
            *self = Backoff::default();
        } else {
            out.put_slice(raw);
            self.to_skip = self.failures;
            self.failures = SKIPPED_MAX.min(self.failures + 1);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn is_compressed(backoff: &mut Backoff, raw: &[u8]) -> bool {
        let mut section = Vec::new();
        backoff.compress(&mut section, raw);
        let section = Bytes::from(section);
        assert_eq!(decompress(&section).unwrap(), raw);
        section.len() < raw.len()
    }

    #[test]
    fn compression_resumes_soon_after_noise_and_at_once_for_a_large_section() {
        let noise = Vec::from_iter(0..=u8::MAX);
        for (len, longest_pause) in [(1000, SKIPPED_MAX), (SKIPPED_MAX_BYTES + 1, 0)] {
            let pause_after = |sections: usize| {
                let mut backoff = Backoff::default();
                assert!((0..sections).all(|_| !is_compressed(&mut backoff, &noise)));
                (0..100).find(|_| is_compressed(&mut backoff, &vec![0; len])).unwrap()
            };
            assert_eq!(pause_after(1), 0);
            assert_eq!((200..220).map(pause_after).max(), Some(longest_pause));
        }
    }
}

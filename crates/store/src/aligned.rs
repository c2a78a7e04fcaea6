//! Buffers for direct writes (`O_DIRECT`), which must begin at a sector boundary in memory.

use bytes::{Buf, BytesMut};

/// Address, offset and length of a direct write must be multiples of this: the largest usual sector.
pub const ALIGNMENT: usize = 4096;

/// An empty buffer that begins at a multiple of [`ALIGNMENT`], and stays there for up to `capacity` bytes.
pub fn buffer(capacity: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(capacity + ALIGNMENT);
    let padding = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    buffer.resize(padding, 0);
    buffer.advance(padding);
    buffer
}

/// Whether bytes begin at a multiple of [`ALIGNMENT`].
pub fn is_aligned(bytes: &[u8]) -> bool {
    bytes.as_ptr().addr().is_multiple_of(ALIGNMENT)
}

//! Buffers that a disk can read by itself, for direct writes.

use bytes::{Buf, BytesMut};

/// What address, offset and length of a direct write are multiples of: the largest usual sector.
pub const ALIGNMENT: usize = 4096;

/// An empty buffer that begins at a multiple of [`ALIGNMENT`], and stays there for up to `capacity` bytes.
pub fn buffer(capacity: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(capacity + ALIGNMENT);
    let before = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    buffer.resize(before, 0);
    buffer.advance(before);
    buffer
}

/// Whether bytes begin at a multiple of [`ALIGNMENT`].
pub fn is_aligned(bytes: &[u8]) -> bool {
    bytes.as_ptr().addr().is_multiple_of(ALIGNMENT)
}

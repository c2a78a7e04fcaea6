//! A block as it lies in a pack: its raw length (u32, little-endian), then a body. A body of that length is the block itself. A
//! shorter one is a frame of zstd, or columns.
//!
//! Only an initial sync writes columns, and a daemon decodes and compares them before it stores them. So a defect of the
//! encoder cannot damage a backup.

use std::cell::RefCell;

use bytes::{BufMut, Bytes};

use crate::columns::{Decoder, Encoder, Scratch};
use crate::node::LeafInPlace;
use crate::{columns, section};

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// Compresses any block as a whole.
pub fn pack(raw: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(4 + raw.len());
    section::compress(&mut out, raw);
    shrink_to_fit(out)
}

/// Gives unused memory back. Shrinking a buffer by much would leave a hole after each block, and make the allocator slow.
fn shrink_to_fit(out: Vec<u8>) -> Bytes {
    if out.len() < out.capacity() / 2 {
        Bytes::copy_from_slice(&out)
    } else {
        out.into_boxed_slice().into()
    }
}

/// Compresses the leaves of one collection by columns.
#[derive(Default)]
pub(crate) struct ColumnPacker {
    encoder: Encoder,
    out: Vec<u8>,
}

impl ColumnPacker {
    /// The records of the leaf must be those of [`crate::node::NodeBuffer::document`], whose documents begin at `starts`.
    pub(crate) fn pack(&mut self, raw: &[u8], starts: &[usize]) -> Option<Bytes> {
        self.out.clear();
        self.out.put_u32_le(raw.len() as u32);
        self.encoder.encode(&mut self.out, raw, starts)?;
        (self.out.len() < raw.len()).then(|| Bytes::copy_from_slice(&self.out))
    }
}

/// The raw length and the columns of a block that is stored by columns.
pub(crate) fn columns_of(stored: &Bytes) -> Option<(usize, Bytes)> {
    section::split(stored).filter(|(len, body)| body.len() < *len && body.starts_with(&columns::MAGIC))
}

/// The raw bytes of a block; `None` if they cannot be decoded. The caller compares them with the block's id.
pub fn unpack(stored: &Bytes) -> Option<Bytes> {
    let Some((len, body)) = columns_of(stored) else {
        return section::decompress(stored);
    };
    if len > columns::MAX_BYTES {
        return None;
    }

    SCRATCH.with_borrow_mut(|scratch| {
        let raw = join_columns(&body, len, scratch);
        scratch.shrink();
        raw
    })
}

fn join_columns(body: &Bytes, len: usize, scratch: &mut Scratch) -> Option<Bytes> {
    let streams = columns::decompress(body, len)?;
    let mut decoder = Decoder::new(&streams, scratch)?;
    let mut leaf = LeafInPlace::new(len, Decoder::SLACK);
    for _ in 0..decoder.documents {
        leaf.document(|out| decoder.document(out))?;
    }
    leaf.finish()
}

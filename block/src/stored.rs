//! A block as it lies in a pack: its raw length (u32, little-endian), then a body. A body of that length is the block itself. A
//! shorter one is a frame of zstd, or columns.
//!
//! Only agents write columns, and a daemon decodes them and compares their checksum before it stores them. So a defect of the
//! encoder cannot damage a backup.

use bytes::{BufMut, Bytes};
use headwater_oplog::key::DocumentKey;

use crate::node::NodeBuffer;
use crate::{columns, section};

/// Compresses any block as a whole.
pub fn pack(raw: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(4 + raw.len());
    section::compress(&mut out, raw);
    out.shrink_to_fit();
    out.into()
}

/// Compresses a leaf by columns. Its records must be those of [`NodeBuffer::document`], whose documents begin at `starts`.
pub(crate) fn pack_columns(raw: &[u8], starts: &[usize]) -> Option<Bytes> {
    let mut out = Vec::with_capacity(4 + raw.len());
    out.put_u32_le(raw.len() as u32);
    columns::encode(&mut out, starts.iter().map(|at| &raw[*at..]))?;
    out.shrink_to_fit();
    (out.len() < raw.len()).then(|| out.into())
}

/// The raw length and the columns of a block that is stored so.
pub(crate) fn columns_of(stored: &Bytes) -> Option<(usize, Bytes)> {
    section::split(stored).filter(|(len, body)| body.len() < *len && body.starts_with(&columns::MAGIC))
}

/// The raw bytes of a block; `None` if they cannot be decoded. The caller compares them with the block's id.
pub fn unpack(stored: &Bytes) -> Option<Bytes> {
    let Some((len, body)) = columns_of(stored) else {
        return section::decompress(stored);
    };
    let (mut leaf, mut key) = (NodeBuffer::with_capacity(0, len), Vec::new());
    columns::decode(&body, len, |document| {
        key.clear();
        DocumentKey::append(&mut key, document).ok()?;
        leaf.document(&key, document);
        (leaf.size() < len).then_some(())
    })?;
    Some(leaf.finish()).filter(|raw| raw.len() == len)
}

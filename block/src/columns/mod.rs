//! A leaf of documents, stored by columns: the values of each field lie together, and each name is stored once.
//!
//! zstd spends most of its time on small documents finding their names again and again. Without the names, and with random
//! bytes apart from regular ones, it has less than half as much to read and gives a smaller result. Decoding gives the very
//! bytes of the leaf, so a block has the same id however it is stored.
//!
//! ```text
//! columns  := "HWC" 01, regular, random, text        three streams: length (u32), bytes as in [`crate::section`]
//! regular  := documents (u32), length of tags (u32), tags, fields (u8), field*
//! tags        one byte for each element in the order of the documents: the number of its field, from 1;
//!             00 ends a document or an array
//! field    := length of prefix (u8), prefix, length of column (u32), random planes (u16), the other planes
//! prefix      type, name and 00 as in BSON; the type alone in an array; of a binary value of 16 bytes also length and subtype
//! ```
//!
//! Integers are little-endian. Values of a fixed width are split into *planes*: all first bytes, then all second ones, and
//! so on. A set bit in `random planes` puts that plane into the stream `random`. Other values have a length of one byte, or
//! `FF` and a u32; their columns are in `text` for strings and in `random` for binary data. Keys and the lengths of documents
//! are not stored, since they follow from the documents.

mod decode;
mod encode;
mod field;

pub use decode::decode;
pub use encode::encode;

/// What the encoding begins with. A frame of zstd never does.
pub const MAGIC: [u8; 4] = *b"HWC\x01";

#[cfg(test)]
mod tests;

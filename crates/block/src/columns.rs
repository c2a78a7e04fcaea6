//! A leaf of documents, stored by columns: the values of each field lie together, and each name is stored once.
//!
//! zstd spends most of its time on small documents finding their names again and again. Without the names, and with random
//! bytes apart from regular ones, it has less than half as much to read and gives a smaller result. Decoding gives the very
//! bytes of the leaf, so a block has the same id however it is stored.
//!
//! ```text
//! columns  := "HWC" 02, regular, random, text        three streams: length (u32), bytes as in [`crate::section`]
//! regular  := documents (u32), length of tags (u32), tags, fields (u8), field*
//! tags        one byte for each element in the order of the documents: the number of its field, from 1;
//!             00 ends a document or an array
//! field    := length of prefix (u8), prefix, column
//! prefix      type, name and 00 as in BSON; the type alone in an array; of a binary value of 16 bytes also length and subtype
//! ```
//!
//! Integers are little-endian. [`fixed`] describes the columns of values with a fixed width, [`varying`] those of strings and
//! binary data; documents and arrays have none. Keys and the lengths of documents are not stored, since they follow from the
//! documents.
//!
//! For `{a: 1, b: "x"}` and `{a: 2}`, field 1 is the int32 `a` and field 2 the string `b`. The tags are `1 2 0 1 0`, and the
//! columns are `[1, 2]` and `["x"]`.

mod decode;
mod encode;
mod field;
mod fixed;
mod varying;

pub use decode::{Decoder, Scratch, decompress};
pub use encode::Encoder;

/// What the encoding begins with. A frame of zstd never does.
pub const MAGIC: [u8; 4] = *b"HWC\x02";
/// The greatest leaf that is stored by columns. Decoding can take sixteen times its memory.
pub const MAX_BYTES: usize = 2 * headwater_model::limits::LEAF_MAX_BYTES;

#[cfg(test)]
mod tests;

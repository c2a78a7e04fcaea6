//! What encoder and decoder must agree on: the fields of a leaf, and how their values are stored.

use headwater_oplog::raw::kind;

/// The tag that ends a document or an array.
pub const END: u8 = 0;
/// Deeper documents are not stored by columns, so that recursion needs little stack.
pub const MAX_DEPTH: usize = 32;
/// The length of a UUID, as BSON writes it.
pub const UUID_LENGTH: [u8; 4] = [16, 0, 0, 0];
/// Up to so many bytes are copied or compared by one instruction.
pub const SHORT: usize = 16;

/// The three streams of an encoding. Each is compressed by itself, since their bytes have different frequencies.
#[derive(Default)]
pub struct Streams<T> {
    /// The structure, and bytes with few different values.
    pub regular: T,
    /// Bytes that will hardly compress.
    pub random: T,
    /// Strings.
    pub text: T,
}

/// How the values of a field are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// So many bytes each, at most [`SHORT`].
    Fixed(u8),
    /// A length and the text, without its final zero.
    Text,
    /// A length, the subtype and the bytes.
    Binary,
    /// By the fields within.
    Document,
    /// By its items, whose names are their positions.
    Array,
}

impl Shape {
    /// The shape of the field with this prefix; `None` if the prefix is not valid, or its type is a rare one.
    pub fn of(prefix: &[u8]) -> Option<Shape> {
        let (&kind, name) = prefix.split_first()?;
        if !name.is_empty() {
            match &name[name.iter().position(|byte| *byte == 0)? + 1..] {
                [] => {}
                [length @ .., _] if kind == kind::BINARY && length == UUID_LENGTH => return Some(Shape::Fixed(16)),
                _ => return None,
            }
        }

        Some(match kind {
            kind::UNDEFINED | kind::NULL | kind::MIN_KEY | kind::MAX_KEY => Shape::Fixed(0),
            kind::BOOL => Shape::Fixed(1),
            kind::INT32 => Shape::Fixed(4),
            kind::DOUBLE | kind::DATE | kind::TIMESTAMP | kind::INT64 => Shape::Fixed(8),
            kind::OBJECT_ID => Shape::Fixed(12),
            kind::DECIMAL128 => Shape::Fixed(16),
            kind::STRING | kind::CODE | kind::SYMBOL => Shape::Text,
            kind::BINARY => Shape::Binary,
            kind::DOCUMENT => Shape::Document,
            kind::ARRAY => Shape::Array,
            _ => return None,
        })
    }
}

/// The name of the item at a position of an array, with its final zero, as a little-endian number; and its length.
#[inline]
pub fn item_name(mut position: u32) -> (u128, usize) {
    // Most arrays are short.
    if position < 10 {
        return (u128::from(b'0' + position as u8), 2);
    }

    let mut name = 0;
    let mut len = 1;
    loop {
        name = name << 8 | u128::from(b'0' + (position % 10) as u8);
        len += 1;
        position /= 10;
        if position == 0 {
            return (name, len);
        }
    }
}

/// The first [`SHORT`] bytes as a little-endian number, padded with zeros.
#[inline(always)]
pub fn load_short(bytes: &[u8]) -> u128 {
    match bytes.first_chunk() {
        Some(first) => u128::from_le_bytes(*first),
        None => bytes.iter().rev().fold(0, |all, byte| all << 8 | u128::from(*byte)),
    }
}

/// The bits of [`load_short`] that belong to so many bytes.
#[inline(always)]
pub fn mask(len: usize) -> u128 {
    // Shifting 128 bits by a variable takes eight instructions.
    const MASKS: [u128; SHORT + 1] = {
        let mut masks = [0; SHORT + 1];
        let mut len = 1;
        while len <= SHORT {
            masks[len] = u128::MAX >> (8 * (SHORT - len));
            len += 1;
        }
        masks
    };
    MASKS[len.min(SHORT)]
}

/// Copies the first `len` bytes of `from` to `out[at..]`, and returns where they end. It may overwrite the bytes after them:
/// copying too much is several times as fast as a call of `memcpy` for a few bytes.
#[inline(always)]
pub fn copy(out: &mut [u8], at: usize, from: &[u8], len: usize) -> Option<usize> {
    let to = out.get_mut(at..)?;
    match (to.first_chunk_mut::<{ 2 * SHORT }>(), from.first_chunk()) {
        (Some(to), Some(from)) if len <= 2 * SHORT => *to = *from,
        _ => copy_exactly(to, from, len)?,
    }
    Some(at + len)
}

/// A function of its own, since the compiler would otherwise join both cases of [`copy`] into one call of `memcpy`.
#[inline(never)]
fn copy_exactly(to: &mut [u8], from: &[u8], len: usize) -> Option<()> {
    to.get_mut(..len)?.copy_from_slice(from.get(..len)?);
    Some(())
}

/// Writes bytes to `out[at..]`.
#[inline(always)]
pub fn put<const N: usize>(out: &mut [u8], at: usize, bytes: [u8; N]) -> Option<()> {
    *out.get_mut(at..)?.first_chunk_mut()? = bytes;
    Some(())
}

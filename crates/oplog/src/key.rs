//! Document keys: an encoding of `_id` values. Sorted by bytes, keys have the order of the server's `_id` index, and
//! they are equal exactly if its unique index considers the values equal.
//!
//! ```text
//! key     := class byte, payload                every payload is self-delimiting
//! numbers    see [`number`]
//! text       00 written as 00 FF, end 00 00     string, symbol; code in its own class
//! object     (class, name, 00, payload)* 00     class outranks the name
//! array      (class, payload)* 00
//! binary     length (u32 BE), subtype, bytes
//! date       i64 BE with the sign bit flipped;   timestamp: u64 BE
//! regex      pattern 00 flags 00
//! DBPointer  length (u32 BE), name, id;         code with scope: text, object payload
//! ```
//!
//! Numerically equal values have one key, so a document keeps its key when an update turns `5` into `5.0`; the
//! document itself keeps the exact bytes.

mod decimal;
pub mod hash;
mod number;

use std::fmt;

use bytes::Bytes;
use headwater_model::limits;

pub use self::decimal::{Decimal, floor_double};
use crate::raw::{self, BsonError, kind};

/// The key of a document within its collection. Sorts like the server's `_id` index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentKey(pub Bytes);

impl DocumentKey {
    /// The least bytes after this key, at which a scan can go on.
    pub fn successor(&self) -> DocumentKey {
        DocumentKey([&self.0[..], &[0]].concat().into())
    }

    /// The key of an `_id` with this type and these value bytes.
    pub fn of_id(kind: u8, value: &[u8]) -> Result<Self, BsonError> {
        if kind == kind::OBJECT_ID && value.len() == 12 {
            let mut bytes = [class(kind::OBJECT_ID); 13];
            bytes[1..].copy_from_slice(value);
            return Ok(DocumentKey(Bytes::copy_from_slice(&bytes)));
        }

        let mut out = Vec::with_capacity(usual_length(kind, value));
        write_key(&mut out, kind, value, 0)?;
        Ok(DocumentKey(out.into_boxed_slice().into()))
    }

    /// The key of a document's `_id`, which can be at any position.
    pub fn of_document(document: &[u8]) -> Result<Self, BsonError> {
        let id = raw::id_of(document)?;
        DocumentKey::of_id(id.kind, id.value)
    }

    /// Appends the key of a document, to collect many keys in one buffer. After an error, a part of the key may be there.
    #[inline]
    pub fn append(out: &mut Vec<u8>, document: &[u8]) -> Result<(), BsonError> {
        // Most documents begin with an ObjectId as `_id`. This fast path pays, since an initial sync needs each key twice.
        if let Some([_, _, _, _, kind::OBJECT_ID, b'_', b'i', b'd', 0, id @ .., _]) = document.first_chunk::<22>() {
            out.push(class(kind::OBJECT_ID));
            out.extend_from_slice(id);
            return Ok(());
        }

        // UUIDs come next: binary data of 16 bytes after a subtype.
        if let Some([_, _, _, _, kind::BINARY, b'_', b'i', b'd', 0, 16, 0, 0, 0, id @ .., _]) =
            document.first_chunk::<31>()
        {
            out.extend_from_slice(&[class(kind::BINARY), 0, 0, 0, 16]);
            out.extend_from_slice(id);
            return Ok(());
        }

        let id = raw::id_of(document)?;
        write_key(out, id.kind, id.value, 0)
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for DocumentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DocumentKey(")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(")")
    }
}

/// The usual length of a key. If the buffer has exactly the right size, the key is stored without another copy.
fn usual_length(kind: u8, value: &[u8]) -> usize {
    match kind {
        kind::DOUBLE | kind::INT32 | kind::INT64 => 11,
        kind::STRING => value.len().saturating_sub(2),
        _ => value.len() + 1,
    }
}

/// The rank of a type in the sort order. All numeric types have the same, and so do string and symbol.
pub const fn class(kind: u8) -> u8 {
    match kind {
        kind::MIN_KEY => 10,
        kind::UNDEFINED => 15,
        kind::NULL => 20,
        kind::DOUBLE | kind::INT32 | kind::INT64 | kind::DECIMAL128 => 30,
        kind::STRING | kind::SYMBOL => 60,
        kind::DOCUMENT => 70,
        kind::ARRAY => 80,
        kind::BINARY => 90,
        kind::OBJECT_ID => 100,
        kind::BOOL => 110,
        kind::DATE => 120,
        kind::TIMESTAMP => 130,
        kind::REGEX => 140,
        kind::DB_POINTER => 150,
        kind::CODE => 160,
        kind::CODE_WITH_SCOPE => 170,
        _ => 240,
    }
}

fn write_key(out: &mut Vec<u8>, kind: u8, value: &[u8], depth: usize) -> Result<(), BsonError> {
    // The length of the value is checked here once, so the functions below can rely on it.
    if raw::value_length(kind, value)? != value.len() {
        return Err(BsonError::Truncated);
    }
    out.push(class(kind));
    write_payload(out, kind, value, depth)
}

fn write_payload(out: &mut Vec<u8>, kind: u8, value: &[u8], depth: usize) -> Result<(), BsonError> {
    match kind {
        kind::DOUBLE | kind::INT32 | kind::INT64 | kind::DECIMAL128 => number::write_payload(out, kind, value)?,
        kind::STRING | kind::SYMBOL | kind::CODE => write_text(out, &value[4..value.len() - 1]),
        kind::DOCUMENT => write_members(out, value, true, depth)?,
        kind::ARRAY => write_members(out, value, false, depth)?,
        kind::BINARY => {
            // BSON has a length of four bytes, which counts neither itself nor the subtype.
            out.extend_from_slice(&(value.len() as u32 - 5).to_be_bytes());
            out.extend_from_slice(&value[4..]);
        }
        kind::DATE => {
            let millis = i64::from_le_bytes(fixed(value)?);
            out.extend_from_slice(&((millis as u64) ^ (1 << 63)).to_be_bytes());
        }
        kind::TIMESTAMP => out.extend_from_slice(&u64::from_le_bytes(fixed(value)?).to_be_bytes()),
        kind::DB_POINTER => {
            // BSON has a length of four bytes, the name, and an id of twelve bytes.
            out.extend_from_slice(&(value.len() as u32 - 16).to_be_bytes());
            out.extend_from_slice(&value[4..]);
        }
        kind::CODE_WITH_SCOPE => {
            // BSON has the total length and the length of the code, four bytes each, then the code with a zero, then the scope.
            let code = usize::try_from(raw::length_at(value, 4)?).map_err(|_| BsonError::Truncated)?;
            let end = code.checked_add(8).ok_or(BsonError::Truncated)?;
            write_text(out, value.get(8..end.saturating_sub(1)).ok_or(BsonError::Truncated)?);
            write_members(out, value.get(end..).ok_or(BsonError::Truncated)?, true, depth)?;
        }
        // For ObjectId, bool and regex the value bytes sort correctly; minKey, undefined, null and maxKey have no value.
        _ => out.extend_from_slice(value),
    }
    Ok(())
}

fn write_members(out: &mut Vec<u8>, value: &[u8], has_names: bool, depth: usize) -> Result<(), BsonError> {
    if depth >= limits::BSON_MAX_DEPTH {
        return Err(BsonError::TooDeep);
    }
    for element in raw::elements(value) {
        let element = element?;
        out.push(class(element.kind));
        if has_names {
            out.extend_from_slice(element.name);
            out.push(0);
        }
        write_payload(out, element.kind, element.value, depth + 1)?;
    }
    out.push(0);
    Ok(())
}

fn write_text(out: &mut Vec<u8>, bytes: &[u8]) {
    for &byte in bytes {
        out.push(byte);
        if byte == 0 {
            out.push(0xFF);
        }
    }
    out.extend_from_slice(&[0, 0]);
}

fn fixed<const N: usize>(value: &[u8]) -> Result<[u8; N], BsonError> {
    value.try_into().map_err(|_| BsonError::Truncated)
}

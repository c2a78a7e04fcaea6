//! Reads raw BSON, without copies, recursion or allocation; and writes it ([`Writer`]).
//!
//! A document is given as all its bytes, from the length to the final zero. A value is the bytes after the element's
//! name, as BSON stores them (for example, a string with its length and final zero).

mod write;

use headwater_model::limits;

pub(crate) use write::decimal;
pub use write::{EMPTY_DOCUMENT, Writer, element, filtered, index, name};

/// The type bytes of BSON.
pub mod kind {
    #![allow(missing_docs)]
    pub const DOUBLE: u8 = 0x01;
    pub const STRING: u8 = 0x02;
    pub const DOCUMENT: u8 = 0x03;
    pub const ARRAY: u8 = 0x04;
    pub const BINARY: u8 = 0x05;
    pub const UNDEFINED: u8 = 0x06;
    pub const OBJECT_ID: u8 = 0x07;
    pub const BOOL: u8 = 0x08;
    pub const DATE: u8 = 0x09;
    pub const NULL: u8 = 0x0A;
    pub const REGEX: u8 = 0x0B;
    pub const DB_POINTER: u8 = 0x0C;
    pub const CODE: u8 = 0x0D;
    pub const SYMBOL: u8 = 0x0E;
    pub const CODE_WITH_SCOPE: u8 = 0x0F;
    pub const INT32: u8 = 0x10;
    pub const TIMESTAMP: u8 = 0x11;
    pub const INT64: u8 = 0x12;
    pub const DECIMAL128: u8 = 0x13;
    pub const MIN_KEY: u8 = 0xFF;
    pub const MAX_KEY: u8 = 0x7F;
}

/// Why bytes are not a BSON document. The data are damaged, so they must be copied from the source again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BsonError {
    /// The bytes end before the document does.
    #[error("BSON ends too early")]
    Truncated,
    /// A length that does not fit the bytes around it.
    #[error("BSON length {0} does not match the data")]
    Length(i32),
    /// A type byte that does not exist.
    #[error("BSON type {0:#04x} does not exist")]
    Kind(u8),
    /// A document, string or name that does not end with a zero byte.
    #[error("BSON is not terminated")]
    Unterminated,
    /// Deeper than [`limits::BSON_MAX_DEPTH`].
    #[error("BSON is nested deeper than {} levels", limits::BSON_MAX_DEPTH)]
    TooDeep,
    /// Larger than [`limits::BSON_MAX_BYTES`].
    #[error("BSON of {0} bytes is longer than {max} bytes", max = limits::BSON_MAX_BYTES)]
    TooLarge(usize),
    /// A boolean that is neither 0 nor 1.
    #[error("BSON boolean {0:#04x} is neither 0 nor 1")]
    Bool(u8),
    /// Text that is not UTF-8 where it must be.
    #[error("BSON text is not UTF-8")]
    Text,
    /// A document lacks a required field.
    #[error("the document has no {0:?}")]
    NoField(&'static str),
}

/// One field of a document, or one element of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    /// The type byte, see [`kind`].
    pub kind: u8,
    /// The name without its final zero.
    pub name: &'a [u8],
    /// The bytes of the value.
    pub value: &'a [u8],
}

impl<'a> Element<'a> {
    /// The value, if it is a document (not an array).
    pub fn document(&self) -> Option<&'a [u8]> {
        (self.kind == kind::DOCUMENT).then_some(self.value)
    }

    /// The value, if it is an array.
    pub fn array(&self) -> Option<&'a [u8]> {
        (self.kind == kind::ARRAY).then_some(self.value)
    }

    /// The bytes of the text, if the value is a string.
    pub fn text(&self) -> Option<&'a [u8]> {
        if self.kind != kind::STRING {
            return None;
        }
        self.value.get(4..self.value.len().saturating_sub(1))
    }

    /// The text, if the value is a string in UTF-8.
    pub fn str(&self) -> Option<&'a str> {
        std::str::from_utf8(self.text()?).ok()
    }

    /// The value of a boolean.
    pub fn bool(&self) -> Option<bool> {
        (self.kind == kind::BOOL).then(|| self.value.first() != Some(&0))
    }

    /// Whether the server takes the value for true: every number but 0, and `true`; nothing else.
    pub fn is_true(&self) -> bool {
        self.bool().or_else(|| self.number().map(|n| n != 0)).unwrap_or(false)
    }

    /// The number of an int32, an int64 or a double; the fraction of a double is dropped.
    pub fn number(&self) -> Option<i64> {
        match self.kind {
            kind::INT32 => Some(i64::from(i32::from_le_bytes(self.value.try_into().ok()?))),
            kind::INT64 => Some(i64::from_le_bytes(self.value.try_into().ok()?)),
            kind::DOUBLE => Some(f64::from_le_bytes(self.value.try_into().ok()?) as i64),
            _ => None,
        }
    }

    /// Seconds and increment of a timestamp as one number.
    pub fn timestamp(&self) -> Option<u64> {
        if self.kind != kind::TIMESTAMP {
            return None;
        }
        self.value.try_into().ok().map(u64::from_le_bytes)
    }

    /// The 16 bytes of a UUID (binary of subtype 4).
    pub fn uuid(&self) -> Option<[u8; 16]> {
        match self.value.split_first_chunk::<5>() {
            Some(([16, 0, 0, 0, 4], bytes)) if self.kind == kind::BINARY => bytes.try_into().ok(),
            _ => None,
        }
    }
}

/// Iterates over the elements of a document. Ends after an error.
#[derive(Clone, Debug)]
pub struct Elements<'a> {
    rest: &'a [u8],
    error: Option<BsonError>,
}

/// The elements of a document or array, which is given as all its bytes.
#[inline]
pub fn elements(document: &[u8]) -> Elements<'_> {
    match body(document) {
        Ok(rest) => Elements { rest, error: None },
        Err(error) => Elements {
            rest: &[],
            error: Some(error),
        },
    }
}

#[inline]
fn body(document: &[u8]) -> Result<&[u8], BsonError> {
    let length = length_at(document, 0)?;
    if document.len() < 5 || usize::try_from(length) != Ok(document.len()) {
        return Err(BsonError::Length(length));
    }
    match document.split_last() {
        Some((0, front)) => Ok(&front[4..]),
        _ => Err(BsonError::Unterminated),
    }
}

impl<'a> Elements<'a> {
    // Inlined at every call: returning an element through memory takes longer than finding it.
    #[inline(always)]
    fn step(&mut self) -> Result<Element<'a>, BsonError> {
        let (&kind, rest) = self.rest.split_first().ok_or(BsonError::Truncated)?;
        let end = zero_in(rest).ok_or(BsonError::Unterminated)?;
        let name = &rest[..end];
        let rest = &rest[end + 1..];

        let length = value_length(kind, rest)?;
        if length > rest.len() {
            return Err(BsonError::Truncated);
        }
        let (value, rest) = rest.split_at(length);
        self.rest = rest;
        Ok(Element { kind, name, value })
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Result<Element<'a>, BsonError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.error.take() {
            self.rest = &[];
            return Some(Err(error));
        }
        if self.rest.is_empty() {
            return None;
        }
        let step = self.step();
        if step.is_err() {
            self.rest = &[];
        }
        Some(step)
    }
}

/// The position of the first zero byte. It checks eight bytes at a time, because most names are shorter than that.
#[inline]
fn zero_in(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::MAX / 0xFF;
    let mut at = 0;
    while let Some(chunk) = bytes.get(at..).and_then(|rest| rest.first_chunk::<8>()) {
        let chunk = u64::from_le_bytes(*chunk);
        // The lowest bit that is set in `zeros` is the high bit of the first zero byte.
        let zeros = chunk.wrapping_sub(ONES) & !chunk & (ONES << 7);
        if zeros != 0 {
            return Some(at + zeros.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    bytes[at..].iter().position(|&byte| byte == 0).map(|more| at + more)
}

/// How many bytes a value of this type takes at the beginning of `bytes`. This may be more than there are.
#[inline(always)]
pub(crate) fn value_length(kind: u8, bytes: &[u8]) -> Result<usize, BsonError> {
    // For values that begin with a length of at least `least`, which does not count `extra` of their bytes.
    let length_prefixed = |least: i32, extra: usize| {
        let length = length_at(bytes, 0)?;
        if length < least {
            Err(BsonError::Length(length))
        } else {
            Ok(length as usize + extra)
        }
    };
    match kind {
        kind::DOUBLE | kind::DATE | kind::TIMESTAMP | kind::INT64 => Ok(8),
        kind::STRING | kind::CODE | kind::SYMBOL => length_prefixed(1, 4),
        kind::DOCUMENT | kind::ARRAY => length_prefixed(5, 0),
        kind::CODE_WITH_SCOPE => length_prefixed(14, 0),
        kind::BINARY => length_prefixed(0, 5),
        kind::UNDEFINED | kind::NULL | kind::MIN_KEY | kind::MAX_KEY => Ok(0),
        kind::OBJECT_ID => Ok(12),
        kind::BOOL => Ok(1),
        kind::REGEX => {
            let mut zeros = bytes.iter().enumerate().filter(|(_, b)| **b == 0).map(|(at, _)| at);
            zeros.nth(1).map(|at| at + 1).ok_or(BsonError::Unterminated)
        }
        kind::DB_POINTER => length_prefixed(1, 16),
        kind::INT32 => Ok(4),
        kind::DECIMAL128 => Ok(16),
        other => Err(BsonError::Kind(other)),
    }
}

#[inline]
pub(crate) fn length_at(bytes: &[u8], at: usize) -> Result<i32, BsonError> {
    let four = bytes
        .get(at..at + 4)
        .and_then(|b| b.try_into().ok())
        .ok_or(BsonError::Truncated)?;
    Ok(i32::from_le_bytes(four))
}

/// The first element with this name.
pub fn find<'a>(document: &'a [u8], name: &str) -> Result<Option<Element<'a>>, BsonError> {
    for element in elements(document) {
        let element = element?;
        if element.name == name.as_bytes() {
            return Ok(Some(element));
        }
    }
    Ok(None)
}

/// The `_id` of a document, at any position.
pub fn id_of(document: &[u8]) -> Result<Element<'_>, BsonError> {
    find(document, "_id")?.ok_or(BsonError::NoField("_id"))
}

/// Splits the first document from the documents that follow it, as they are stored in a slice.
#[inline]
pub fn split_document(bytes: &[u8]) -> Result<(&[u8], &[u8]), BsonError> {
    let length = length_at(bytes, 0)?;
    match usize::try_from(length) {
        Ok(n) if n >= 5 => bytes.split_at_checked(n).ok_or(BsonError::Truncated),
        _ => Err(BsonError::Length(length)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_walked_without_copies() {
        let document = bson::doc! {"a": 1, "b": "text", "c": {"d": true}};
        let raw = bson::RawDocumentBuf::try_from(&document).unwrap();
        let seen: Vec<_> = elements(raw.as_bytes()).map(|e| e.unwrap().name.to_vec()).collect();
        assert_eq!(seen, [b"a", b"b", b"c"]);
        let text = find(raw.as_bytes(), "b").unwrap().unwrap();
        assert_eq!(text.str(), Some("text"));
    }

    #[test]
    fn what_is_no_document_ends_the_walk_with_a_fault() {
        for wrong in [
            &b""[..],
            b"\x05\0\0\0",
            b"\x05\0\0\0\x01",
            b"\x06\0\0\0\0",
            b"\x08\0\0\0\x10a\0\0",
        ] {
            let faults: Vec<_> = elements(wrong).collect();
            assert!(matches!(faults.last(), Some(Err(_))), "{wrong:?}");
        }
        assert!(elements(&EMPTY_DOCUMENT).next().is_none());
    }
}

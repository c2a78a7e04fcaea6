//! KeyString, version 1: the bytes by which a server sorts values in an index. Pure.
//!
//! Equal values have equal bytes, such as `1` and `1.0`. The *type bits* keep the difference for queries that an index covers.

use bytes::BufMut;
use headwater_model::limits;
use headwater_oplog::key::class;
use headwater_oplog::raw::{self, kind};

use super::IndexKeyError;

/// A key that is being built.
#[derive(Default)]
pub struct KeyString {
    pub bytes: Vec<u8>,
    /// Each byte is filled from its lowest bit.
    type_bits: Vec<u8>,
    bit_count: usize,
    is_collated: bool,
}

pub(super) fn first_bytes<const N: usize>(value: &[u8]) -> Result<[u8; N], IndexKeyError> {
    value.first_chunk().copied().ok_or(IndexKeyError::Malformed)
}

impl KeyString {
    pub fn new(is_collated: bool) -> KeyString {
        KeyString {
            is_collated,
            ..KeyString::default()
        }
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.type_bits.clear();
        self.bit_count = 0;
    }

    /// Appends a value of a BSON element.
    pub fn push(&mut self, kind: u8, value: &[u8]) -> Result<(), IndexKeyError> {
        self.push_value(kind, value, 0)
    }

    /// Reverses the order of what was appended from this byte on.
    pub fn invert_from(&mut self, start: usize) {
        self.bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }

    /// Appends the lowest bits of a number to the type bits, the highest of them first.
    pub(super) fn push_type_bits(&mut self, number: u32, count: u32) {
        for bit in (0..count).rev() {
            if self.bit_count.is_multiple_of(8) {
                self.type_bits.push(0);
            }
            self.type_bits[self.bit_count / 8] |= ((number >> bit & 1) as u8) << (self.bit_count % 8);
            self.bit_count += 1;
        }
    }

    /// Appends the type bits as an index stores them.
    pub fn write_type_bits(&self, out: &mut Vec<u8>) {
        // Nothing is stored if all bits are zero. A single byte below 0x80 stands for itself, and anything else follows its
        // length.
        match self.type_bits[..] {
            ref bits if bits.iter().all(|byte| *byte == 0) => return,
            [..0x80] => {}
            ref bits if bits.len() < 0x80 => out.push(0x80 + bits.len() as u8),
            ref bits => {
                out.push(0x80);
                out.put_u32_le(bits.len() as u32);
            }
        }
        out.extend_from_slice(&self.type_bits);
    }

    fn push_value(&mut self, kind: u8, value: &[u8], depth: usize) -> Result<(), IndexKeyError> {
        if matches!(kind, kind::INT32 | kind::INT64 | kind::DOUBLE | kind::DECIMAL128) {
            return self.push_number(kind, value);
        }

        // A boolean has no payload: the type byte of `true` follows that of `false`.
        self.bytes
            .push(class(kind) + u8::from(kind == kind::BOOL && value != [0]));
        match kind {
            kind::STRING | kind::SYMBOL if self.is_collated => return Err(IndexKeyError::Collation),
            kind::STRING | kind::SYMBOL => {
                self.push_type_bits((kind == kind::SYMBOL).into(), 1);
                self.push_text(value)?;
            }
            kind::CODE => _ = self.push_text(value)?,
            kind::CODE_WITH_SCOPE => {
                let scope = self.push_text(&value[4..])?;
                self.push_members(scope, true, depth)?;
            }
            kind::DOCUMENT | kind::ARRAY => self.push_members(value, kind == kind::DOCUMENT, depth)?,
            kind::BINARY => {
                let length = u32::from_le_bytes(first_bytes(value)?);
                self.bytes.push(length.min(0xff) as u8);
                if length >= 0xff {
                    self.bytes.put_u32(length);
                }
                self.bytes.extend_from_slice(&value[4..]);
            }
            kind::DATE => self.bytes.put_u64(u64::from_le_bytes(first_bytes(value)?) ^ (1 << 63)),
            kind::TIMESTAMP => self.bytes.put_u64(u64::from_le_bytes(first_bytes(value)?)),
            kind::DB_POINTER => {
                let (name, id) = split_string(value)?;
                self.bytes.put_u32(name.len() as u32);
                self.bytes.extend(name.iter().chain(id));
            }
            kind::OBJECT_ID | kind::REGEX => self.bytes.extend_from_slice(value),
            _ => {}
        }
        Ok(())
    }

    /// Appends the string at the start of a value, and returns what follows it.
    fn push_text<'a>(&mut self, value: &'a [u8]) -> Result<&'a [u8], IndexKeyError> {
        let (text, rest) = split_string(value)?;
        for part in text.split_inclusive(|byte| *byte == 0) {
            self.bytes.extend_from_slice(part);
            if part.ends_with(&[0]) {
                self.bytes.push(0xff);
            }
        }
        self.bytes.push(0);
        Ok(rest)
    }

    fn push_members(&mut self, document: &[u8], are_named: bool, depth: usize) -> Result<(), IndexKeyError> {
        if depth >= limits::BSON_MAX_DEPTH {
            return Err(IndexKeyError::Malformed);
        }
        for member in raw::elements(document) {
            let member = member?;
            if are_named {
                raw::name(&mut self.bytes, class(member.kind), member.name);
            }
            self.push_value(member.kind, member.value, depth + 1)?;
        }
        self.bytes.push(0);
        Ok(())
    }
}

/// Splits a value into the text of its leading string and the rest.
fn split_string(value: &[u8]) -> Result<(&[u8], &[u8]), IndexKeyError> {
    let length = u32::from_le_bytes(first_bytes(value)?) as usize;
    match value[4..].split_at_checked(length) {
        Some(([text @ .., 0], rest)) => Ok((text, rest)),
        _ => Err(IndexKeyError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: &str, is_collated: bool) -> Result<String, IndexKeyError> {
        let document = headwater_query::parse_document(&format!("{{_id: {value}}}")).unwrap();
        let value = raw::id_of(document.as_bytes()).unwrap();
        let (mut key, mut bits) = (KeyString::new(is_collated), Vec::new());
        key.push(value.kind, value.value)?;
        key.write_type_bits(&mut bits);
        Ok(format!("{} {}", hex::encode(key.bytes), hex::encode(bits)))
    }

    #[test]
    fn values_have_the_keys_and_type_bits_of_mongodb_8_0() {
        for (value, expected) in [
            ("1", "2b02 "),
            ("-1", "27fd "),
            ("Long(300)", "2c0258 02"),
            ("2.0", "2b04 01"),
            ("-1.5", "27fc7fffffffffffff 01"),
            ("0.1", "2afee6666666666668 01"),
            ("-0.0", "29 03"),
            ("9223372036854775808.0", "3307c0000000000000 01"),
            ("5e-324", "2a59a0000000000000 01"),
            ("Decimal128('19.99')", "2b27fd70a3d70a3d02 7b"),
            ("Decimal128('1.50')", "2b0380000000000000 7b"),
            ("Decimal128('0')", "29 833b0800"),
            (r"'a\0b'", "3c6100ff6200 "),
            ("{a: 1.0}", "461e61002b0200 01"),
            ("ISODate('2026-01-01T00:00:00Z')", "788000019b76daa800 "),
        ] {
            assert_eq!(encoded(value, false).unwrap(), expected, "{value}");
        }
    }

    #[test]
    fn uncertain_keys_are_not_guessed() {
        for decimal in ["0.1234567890123456", "1E+30", "1E-100", "1E+400", "9007199254740993"] {
            assert_eq!(
                encoded(&format!("Decimal128('{decimal}')"), false),
                Err(IndexKeyError::Decimal)
            );
        }
        assert_eq!(encoded("{a: ['text']}", true), Err(IndexKeyError::Collation));
        assert_eq!(encoded("{a: 1.0}", true), encoded("{a: 1.0}", false));
    }
}

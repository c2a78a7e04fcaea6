//! From a document key back to an `_id` that the source considers equal, so that a missing document can be fetched by
//! it.
//!
//! A key does not distinguish 5 from 5.0, nor a string from a symbol, but neither does the source's `_id` index.

use bytes::Bytes;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, Writer, kind};

/// The byte with which `headwater_oplog::key` begins a value. Types that compare with each other share a class.
mod class {
    pub const MIN_KEY: u8 = 10;
    pub const UNDEFINED: u8 = 15;
    pub const NULL: u8 = 20;
    pub const NUMBER: u8 = 30;
    pub const STRING: u8 = 60;
    pub const DOCUMENT: u8 = 70;
    pub const ARRAY: u8 = 80;
    pub const BINARY: u8 = 90;
    pub const OBJECT_ID: u8 = 100;
    pub const BOOL: u8 = 110;
    pub const DATE: u8 = 120;
    pub const TIMESTAMP: u8 = 130;
    pub const REGEX: u8 = 140;
    pub const DB_POINTER: u8 = 150;
    pub const CODE: u8 = 160;
    pub const MAX_KEY: u8 = 240;
}

/// The byte that follows [`class::NUMBER`].
mod sign {
    pub const NAN: u8 = 0;
    pub const NEGATIVE: u8 = 1;
    pub const ZERO: u8 = 2;
    pub const POSITIVE: u8 = 3;
}

const OBJECT_ID_BYTES: usize = 12;

/// `{_id: …}` with this key. `None` if the key holds a value that no client can query for (code with scope).
pub(crate) fn of_key(key: &DocumentKey) -> Option<Bytes> {
    let mut reader = Reader { rest: &key.0 };
    let mut out = Vec::new();
    let document = Writer::begin(&mut out);
    let class = reader.byte()?;
    write_element(&mut out, &mut reader, class, b"_id", 0)?;
    document.end(&mut out).ok()?;

    // Encoding the result again guards against any difference between this decoder and the encoder.
    let same = DocumentKey::of_document(&out).is_ok_and(|found| found == *key);
    same.then(|| out.into())
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// Reads up to a zero byte, and skips that.
    fn name(&mut self) -> Option<&'a [u8]> {
        let end = self.rest.iter().position(|byte| *byte == 0)?;
        let name = self.take(end)?;
        self.byte()?;
        Some(name)
    }

    /// Reads up to two zero bytes. A zero byte within the text is followed by FF.
    fn text(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        loop {
            match self.byte()? {
                0 => match self.byte()? {
                    0 => return Some(text),
                    _ => text.push(0),
                },
                byte => text.push(byte),
            }
        }
    }
}

/// Writes one element, whose type class was read already.
fn write_element(out: &mut Vec<u8>, reader: &mut Reader<'_>, class: u8, name: &[u8], depth: usize) -> Option<()> {
    if depth > headwater_model::limits::BSON_MAX_DEPTH {
        return None;
    }

    let simple = |out: &mut Vec<u8>, kind, value: &[u8]| {
        raw::name(out, kind, name);
        out.extend_from_slice(value);
    };
    match class {
        class::MIN_KEY => simple(out, kind::MIN_KEY, &[]),
        class::UNDEFINED => simple(out, kind::UNDEFINED, &[]),
        class::NULL => simple(out, kind::NULL, &[]),
        class::NUMBER => {
            let (kind, value) = number(reader)?;
            simple(out, kind, &value);
        }
        class::STRING | class::CODE => {
            let text = reader.text()?;
            let len = i32::try_from(text.len() + 1).ok()?.to_le_bytes();
            let kind = if class == class::STRING {
                kind::STRING
            } else {
                kind::CODE
            };
            simple(out, kind, &[&len[..], &text, &[0]].concat());
        }
        class::DOCUMENT | class::ARRAY => {
            let is_array = class == class::ARRAY;
            raw::name(out, if is_array { kind::ARRAY } else { kind::DOCUMENT }, name);
            write_children(out, reader, is_array, depth + 1)?;
        }
        class::BINARY => {
            let len = u32::from_be_bytes(reader.array()?);
            // The subtype takes one more byte.
            let bytes = reader.take(usize::try_from(len).ok()?.checked_add(1)?)?;
            simple(out, kind::BINARY, &[&len.to_le_bytes()[..], bytes].concat());
        }
        class::OBJECT_ID => simple(out, kind::OBJECT_ID, reader.take(OBJECT_ID_BYTES)?),
        class::BOOL => simple(out, kind::BOOL, reader.take(1)?),
        class::DATE => {
            // A key has the sign bit flipped, so that negative dates sort first.
            let millis = u64::from_be_bytes(reader.array()?) ^ (1 << 63);
            simple(out, kind::DATE, &millis.to_le_bytes());
        }
        class::TIMESTAMP => simple(out, kind::TIMESTAMP, &u64::from_be_bytes(reader.array()?).to_le_bytes()),
        class::REGEX => {
            let pattern = reader.name()?;
            let flags = reader.name()?;
            simple(out, kind::REGEX, &[pattern, &[0], flags, &[0]].concat());
        }
        class::DB_POINTER => {
            let len = u32::from_be_bytes(reader.array()?);
            let bytes = reader.take(usize::try_from(len).ok()?.checked_add(OBJECT_ID_BYTES)?)?;
            simple(out, kind::DB_POINTER, &[&len.to_le_bytes()[..], bytes].concat());
        }
        class::MAX_KEY => simple(out, kind::MAX_KEY, &[]),
        _ => return None,
    }
    Some(())
}

/// Writes a document or an array. In a key, a zero byte ends either, and the elements of an array have no names.
fn write_children(out: &mut Vec<u8>, reader: &mut Reader<'_>, is_array: bool, depth: usize) -> Option<()> {
    let document = Writer::begin(out);
    for index in 0u32.. {
        let class = reader.byte()?;
        if class == 0 {
            break;
        }
        if is_array {
            write_element(out, reader, class, index.to_string().as_bytes(), depth)?;
        } else {
            let name = reader.name()?;
            write_element(out, reader, class, name, depth)?;
        }
    }
    document.end(out).ok()?;
    Some(())
}

/// Type and value of a number, from the encoding in `headwater_oplog::key`.
fn number(reader: &mut Reader<'_>) -> Option<(u8, Vec<u8>)> {
    let double = |x: f64| Some((kind::DOUBLE, x.to_le_bytes().to_vec()));
    let negative = match reader.byte()? {
        sign::NAN => return double(f64::NAN),
        sign::NEGATIVE => true,
        sign::ZERO => return double(0.0),
        sign::POSITIVE => false,
        _ => return None,
    };

    // The bytes of a negative number are inverted. First comes a double, and then a flag for whether that is inexact.
    let mask = if negative { 0xFF } else { 0 };
    let floor = f64::from_bits(u64::from_be_bytes(reader.array::<8>()?.map(|byte| byte ^ mask)));
    if reader.byte()? ^ mask == 0 {
        return double(if negative { -floor } else { floor });
    }

    // An inexact one is followed by the exponent of its first decimal digit, and by each digit plus 1.
    let first_exponent = i32::from(u16::from_be_bytes(reader.array::<2>()?.map(|byte| byte ^ mask))) - 0x8000;
    let mut coefficient = 0u128;
    let mut digits = 0;
    loop {
        match reader.byte()? ^ mask {
            0 => break,
            digit @ 1..=10 => {
                coefficient = coefficient.checked_mul(10)?.checked_add(u128::from(digit) - 1)?;
                digits += 1;
            }
            _ => return None,
        }
    }
    whole_or_decimal(negative, coefficient, first_exponent + 1 - digits)
}

/// `±coefficient × 10^exponent`, if the exponent is not negative and the result fits.
fn to_i64(negative: bool, coefficient: u128, exponent: i32) -> Option<i64> {
    let scale = 10i128.checked_pow(u32::try_from(exponent).ok()?)?;
    let magnitude = i128::try_from(coefficient).ok()?.checked_mul(scale)?;
    i64::try_from(if negative { -magnitude } else { magnitude }).ok()
}

/// An int64 if the number fits, else a decimal.
fn whole_or_decimal(negative: bool, mut coefficient: u128, mut exponent: i32) -> Option<(u8, Vec<u8>)> {
    const BIAS: i32 = 6176;
    const EXPONENT_MAX: i32 = 6111;

    if let Some(whole) = to_i64(negative, coefficient, exponent) {
        return Some((kind::INT64, whole.to_le_bytes().to_vec()));
    }

    while exponent > EXPONENT_MAX {
        coefficient = coefficient.checked_mul(10)?;
        exponent -= 1;
    }
    let biased = u128::try_from(exponent + BIAS).ok()?;
    let sign = u128::from(negative) << 127;
    Some((
        kind::DECIMAL128,
        (sign | (biased << 113) | coefficient).to_le_bytes().to_vec(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::raw;
    use bson::{Bson, doc};

    #[test]
    fn every_id_a_document_may_have_comes_back_as_one_the_source_takes_for_equal() {
        let binary = |subtype, bytes: &[u8]| {
            Bson::Binary(bson::Binary {
                subtype,
                bytes: bytes.to_vec(),
            })
        };
        let decimal = |text: &str| Bson::Decimal128(text.parse().unwrap());
        let ids: Vec<Bson> = vec![
            Bson::MinKey,
            Bson::Null,
            5.into(),
            (-5i64).into(),
            5.5.into(),
            (-0.0).into(),
            f64::NAN.into(),
            f64::NEG_INFINITY.into(),
            f64::MIN_POSITIVE.into(),
            i64::MAX.into(),
            i64::MIN.into(),
            ((1i64 << 53) + 1).into(),
            (-(1i64 << 53) - 1).into(),
            decimal("0.1"),
            decimal("-0.1"),
            decimal("9223372036854775807.9"),
            decimal("9.999999999999999999999999999999999E+6144"),
            decimal("-1E-6176"),
            decimal("1E+6144"),
            decimal("5E-324"),
            "".into(),
            "a\0b".into(),
            "text".into(),
            Bson::Symbol("sym".into()),
            doc! { "a": 1, "b": { "c": "x" }, "d": [1, "y", [true, { "e": 2.5 }]] }.into(),
            doc! {}.into(),
            doc! { "r": bson::Regex { pattern: "^a".try_into().unwrap(), options: "i".try_into().unwrap() } }.into(),
            binary(bson::spec::BinarySubtype::Uuid, &[7; 16]),
            binary(bson::spec::BinarySubtype::Generic, &[]),
            bson::oid::ObjectId::from_bytes([9; 12]).into(),
            true.into(),
            false.into(),
            Bson::DateTime(bson::DateTime::from_millis(-1)),
            Bson::Timestamp(bson::Timestamp { time: 7, increment: 8 }),
            Bson::JavaScriptCode("f()".into()),
            Bson::MaxKey,
        ];
        for id in ids {
            let key = DocumentKey::of_document(&raw(&doc! { "_id": id.clone() })).unwrap();
            let back = of_key(&key).unwrap_or_else(|| panic!("{id:?} does not come back"));
            assert_eq!(DocumentKey::of_document(&back).unwrap(), key, "{id:?}");
        }
    }

    #[test]
    fn common_ids_come_back_exactly() {
        for id in [
            Bson::from(bson::oid::ObjectId::from_bytes([9; 12])),
            "text".into(),
            ((1i64 << 53) + 1).into(),
            doc! { "a": "x", "b": true }.into(),
        ] {
            let document = raw(&doc! { "_id": id });
            assert_eq!(of_key(&DocumentKey::of_document(&document).unwrap()), Some(document));
        }
    }

    #[test]
    fn bytes_that_are_no_key_give_nothing() {
        for wrong in [
            &b""[..],
            b"\x07",
            b"\x3cabc",
            b"\x64short",
            b"\x46\x3cname",
            b"\x1e\x03\x00",
            b"\x64123456789012more",
        ] {
            assert_eq!(of_key(&DocumentKey(Bytes::copy_from_slice(wrong))), None, "{wrong:?}");
        }
    }
}

//! The hash of hashed indexes and shard keys: the first 64 bits of an MD5 over the value, least significant byte first.
//!
//! ```text
//! input   := seed (0, i32), value
//! value   := rank of the type (i32), payload;  in an object: rank, name with closing zero, payload
//! payload of numbers:            as i64: decimals rounded, half to even; doubles truncated; limited to the range; 0 for NaN
//!         of objects and arrays: values, 0 (i32)
//!         of code with scope:    text with closing zero, values of the scope, 0 (i32)
//!         of all else:           the bytes of BSON
//! ```
//! Verified against `mongod` 6.0 by reading keys back from a hashed index (`crates/restore/tests/load.rs`).

use bson::Decimal128;
use headwater_model::limits;
use md5::{Digest, Md5};

use super::fixed;
use crate::raw::{self, BsonError, kind};

/// The hash of a value with this type and these bytes.
pub fn of(kind: u8, value: &[u8]) -> Result<i64, BsonError> {
    let mut md5 = Md5::new();
    md5.update(0_i32.to_le_bytes());
    hash_element(&mut md5, kind, None, value, 0)?;
    let digest: [u8; 16] = md5.finalize().into();
    let (first, _) = digest.split_first_chunk::<8>().ok_or(BsonError::Truncated)?;
    Ok(i64::from_le_bytes(*first))
}

/// The rank of a type in the server's order of types.
fn rank(kind: u8) -> i32 {
    match kind {
        kind::MIN_KEY => -1,
        kind::UNDEFINED => 0,
        kind::NULL => 5,
        kind::DOUBLE | kind::INT32 | kind::INT64 | kind::DECIMAL128 => 10,
        kind::STRING | kind::SYMBOL => 15,
        kind::DOCUMENT => 20,
        kind::ARRAY => 25,
        kind::BINARY => 30,
        kind::OBJECT_ID => 35,
        kind::BOOL => 40,
        kind::DATE => 45,
        kind::TIMESTAMP => 47,
        kind::REGEX => 50,
        kind::DB_POINTER => 55,
        kind::CODE => 60,
        kind::CODE_WITH_SCOPE => 65,
        _ => 127,
    }
}

fn hash_element(md5: &mut Md5, kind: u8, name: Option<&[u8]>, value: &[u8], depth: usize) -> Result<(), BsonError> {
    if depth > limits::BSON_MAX_DEPTH {
        return Err(BsonError::TooDeep);
    }

    md5.update(rank(kind).to_le_bytes());
    if let Some(name) = name {
        md5.update(name);
        md5.update([0]);
    }

    match kind {
        kind::DOUBLE | kind::INT32 | kind::INT64 | kind::DECIMAL128 => {
            md5.update(to_integer(kind, value)?.to_le_bytes())
        }
        kind::DOCUMENT | kind::ARRAY => hash_members(md5, value, depth)?,
        kind::CODE_WITH_SCOPE => {
            let length = usize::try_from(raw::length_at(value, 4)?).map_err(|_| BsonError::Truncated)?;
            let text_and_scope = value.get(8..).and_then(|rest| rest.split_at_checked(length));
            let (text, scope) = text_and_scope.ok_or(BsonError::Truncated)?;
            md5.update(text);
            hash_members(md5, scope, depth)?;
        }
        _ => md5.update(value),
    }
    Ok(())
}

fn hash_members(md5: &mut Md5, document: &[u8], depth: usize) -> Result<(), BsonError> {
    for element in raw::elements(document) {
        let element = element?;
        hash_element(md5, element.kind, Some(element.name), element.value, depth + 1)?;
    }
    md5.update(0_i32.to_le_bytes());
    Ok(())
}

/// Converts a number to an integer.
fn to_integer(kind: u8, value: &[u8]) -> Result<i64, BsonError> {
    match kind {
        kind::INT32 => Ok(i64::from(i32::from_le_bytes(fixed(value)?))),
        kind::INT64 => Ok(i64::from_le_bytes(fixed(value)?)),
        kind::DOUBLE => {
            let number = f64::from_le_bytes(fixed(value)?);
            // 2^63 is the first number out of range. Servers once cast it without a check, and keep the result so that old hashes
            // stay valid.
            let beyond = number == 9_223_372_036_854_775_808.0;
            // The cast limits all others to the range, and turns NaN into 0.
            Ok(if beyond { i64::MIN } else { number as i64 })
        }
        _ => Ok(round_decimal(&Decimal128::from_bytes(fixed(value)?).to_string())),
    }
}

/// The integer nearest to a decimal in text, such as `-12.5`, `1E+3`, `Infinity`. A half is rounded to the even neighbour.
fn round_decimal(text: &str) -> i64 {
    let (negative, text) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let saturated = if negative { i64::MIN } else { i64::MAX };
    if text.starts_with("Inf") {
        return saturated;
    }

    let (digits, exponent) = text.split_once('E').unwrap_or((text, "0"));
    let (before, after) = digits.split_once('.').unwrap_or((digits, ""));
    let Ok(exponent) = exponent.parse::<i64>() else {
        return 0;
    };
    let digits: Vec<u8> = before.bytes().chain(after.bytes()).collect();
    if !digits.iter().all(u8::is_ascii_digit) {
        return 0;
    }

    // How many digits are before the decimal point. If there are fewer, zeros follow.
    let places = before.len() as i64 + exponent;
    let split = usize::try_from(places).unwrap_or(0).min(digits.len());
    let (whole, rest) = digits.split_at(split);
    let mut number = whole.iter().fold(0_i128, |n, digit| n * 10 + i128::from(digit - b'0'));
    for _ in digits.len() as i64..places {
        if number == 0 || number > i128::from(u64::MAX) {
            break;
        }
        number *= 10;
    }

    // With a negative number of places, the first digit after the point is a zero, so nothing is rounded up.
    if places >= 0 {
        let rounds_up = match rest.split_first() {
            Some((b'5', more)) if more.iter().all(|digit| *digit == b'0') => number % 2 == 1,
            Some((first, _)) => *first >= b'5',
            None => false,
        };
        number += i128::from(rounds_up);
    }

    let number = if negative { -number } else { number };
    i64::try_from(number).unwrap_or(saturated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_are_rounded_to_whole_numbers_within_range() {
        for (text, number) in [
            ("0", 0),
            ("7", 7),
            ("-7.9", -8),
            ("7.5", 8),
            ("8.5", 8),
            ("8.5001", 9),
            ("0.5", 0),
            ("0.05", 0),
            ("5E-2", 0),
            ("1E+3", 1000),
            ("12345E-3", 12),
            ("0E+6000", 0),
            ("1E-6000", 0),
            ("9223372036854775807", i64::MAX),
            ("9223372036854775808", i64::MAX),
            ("-1E+40", i64::MIN),
            ("Infinity", i64::MAX),
            ("-Infinity", i64::MIN),
            ("NaN", 0),
        ] {
            assert_eq!(round_decimal(text), number, "{text}");
        }
    }
}

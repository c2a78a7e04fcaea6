//! Encodes numbers of all four types so that they sort together.
//!
//! ```text
//! NaN        00
//! negative   01, the payload of |x| after its first byte, inverted
//! zero       02
//! positive   03, B, rest
//!   B     bits of the largest finite double d <= |x| (u64 BE); for infinity its own bits; below the smallest double 0
//!   rest  00 if d equals |x|, else 01, DEC(|x|)
//!   DEC   exponent of the first decimal digit + 0x8000 (u16 BE), each significant digit plus one, 00
//! ```

use super::decimal::{self, Decimal};
use super::fixed;
use crate::raw::{BsonError, kind};

const NAN: u8 = 0;
const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;

/// Writes the payload of a number of any type.
pub fn write_payload(out: &mut Vec<u8>, kind: u8, value: &[u8]) -> Result<(), BsonError> {
    match kind {
        kind::DOUBLE => write_double(out, f64::from_le_bytes(fixed(value)?)),
        kind::INT32 => write_double(out, f64::from(i32::from_le_bytes(fixed(value)?))),
        kind::INT64 => write_integer(out, i64::from_le_bytes(fixed(value)?)),
        _ => match Decimal::decode(fixed(value)?) {
            Decimal::Nan => out.push(NAN),
            Decimal::Infinite { negative } => {
                write_double(out, if negative { f64::NEG_INFINITY } else { f64::INFINITY })
            }
            Decimal::Finite {
                negative,
                coefficient,
                exponent,
            } => write_finite_decimal(out, negative, coefficient, exponent),
        },
    }
    Ok(())
}

fn write_double(out: &mut Vec<u8>, x: f64) {
    if x.is_nan() {
        out.push(NAN);
    } else {
        write_signed(out, x < 0.0, x.abs(), None);
    }
}

fn write_integer(out: &mut Vec<u8>, x: i64) {
    let magnitude = x.unsigned_abs();
    let nearest = magnitude as f64;
    // As u128, since rounding may reach 2^64.
    let floor = if nearest as u128 > u128::from(magnitude) {
        nearest.next_down()
    } else {
        nearest
    };
    let exact = floor as u128 == u128::from(magnitude);
    write_signed(out, x < 0, floor, (!exact).then_some((u128::from(magnitude), 0)));
}

fn write_finite_decimal(out: &mut Vec<u8>, negative: bool, coefficient: u128, exponent: i32) {
    if coefficient == 0 {
        out.push(ZERO);
        return;
    }
    let (floor, exact) = decimal::floor_double(coefficient, exponent);
    write_signed(out, negative, floor, (!exact).then_some((coefficient, exponent)));
}

/// Writes sign, `B` and rest. `rest` has the coefficient and the exponent of a magnitude that differs from `floor`.
fn write_signed(out: &mut Vec<u8>, negative: bool, floor: f64, rest: Option<(u128, i32)>) {
    if floor == 0.0 && rest.is_none() {
        out.push(ZERO);
        return;
    }

    out.push(if negative { NEGATIVE } else { POSITIVE });
    let start = out.len();
    out.extend_from_slice(&floor.to_bits().to_be_bytes());
    match rest {
        None => out.push(0),
        Some((coefficient, exponent)) => {
            out.push(1);
            write_decimal_digits(out, coefficient, exponent);
        }
    }

    if negative {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

fn write_decimal_digits(out: &mut Vec<u8>, coefficient: u128, exponent: i32) {
    let text = coefficient.to_string();
    let first = exponent + text.len() as i32 - 1;
    out.extend_from_slice(&((first + 0x8000) as u16).to_be_bytes());
    out.extend(text.trim_end_matches('0').bytes().map(|digit| digit - b'0' + 1));
    out.push(0);
}

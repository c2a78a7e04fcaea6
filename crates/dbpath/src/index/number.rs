//! Numbers in a KeyString. Pure.
//!
//! The magnitude gives a rank and a body. The first byte is [`ZERO`] plus the rank; a negative number subtracts the rank, and
//! inverts the body.
//!
//! Magnitudes below 1 have rank 1, and those from 2^63 on rank 10. In between, the body begins with twice the integer part, whose
//! lowest bit says that a fraction follows, and the rank is 1 plus the bytes that this takes. So 5 is `2b 0a`, and -5 is `27 f5`.
//!
//! Equal numbers of different types have the same key. The *type bits*, which are stored beside the key, tell them apart.

use bytes::BufMut;
use headwater_oplog::key::{Decimal, floor_double};
use headwater_oplog::raw::kind;

use super::IndexKeyError;
use super::key_string::{KeyString, first_bytes};

const NAN: u8 = 0x1e;
const ZERO: u8 = 0x29;
const RANK_BELOW_ONE: u8 = 1;
const RANK_LARGE: u8 = 10;
/// The lowest bits of a body whose decimal is its double, rounded up to 15 digits.
const ROUNDED_UP: u64 = 2;
const EXPONENT_BIAS: i32 = 6176;

const fn power_of_two(exponent: i32) -> f64 {
    f64::from_bits(((1023 + exponent) as u64) << 52)
}

/// The bytes that twice a positive number takes.
fn doubled_length(whole: u64) -> usize {
    (whole << 1).ilog2() as usize / 8 + 1
}

impl KeyString {
    /// Appends a number. Its type bits begin with 00 for an int, 01 for a long, 10 for a double, and 11 for a decimal or -0.0.
    pub(super) fn push_number(&mut self, kind: u8, value: &[u8]) -> Result<(), IndexKeyError> {
        match kind {
            kind::INT32 => {
                self.push_type_bits(0b00, 2);
                self.push_integer(i32::from_le_bytes(first_bytes(value)?).into());
            }
            kind::INT64 => {
                self.push_type_bits(0b01, 2);
                self.push_integer(i64::from_le_bytes(first_bytes(value)?));
            }
            kind::DOUBLE => {
                let double = f64::from_le_bytes(first_bytes(value)?);
                if double == 0.0 && double.is_sign_negative() {
                    self.push_type_bits(0b11000, 5)
                } else {
                    self.push_type_bits(0b10, 2)
                }
                self.push_double(double < 0.0, double.abs(), 0);
            }
            _ => self.push_decimal(first_bytes(value)?)?,
        }
        Ok(())
    }

    fn push_ranked(&mut self, is_negative: bool, rank: u8, body: u64, length: usize) {
        self.bytes.push(if is_negative { ZERO - rank } else { ZERO + rank });
        self.bytes.put_uint(if is_negative { !body } else { body }, length);
    }

    fn push_integer(&mut self, number: i64) {
        match number {
            0 => self.bytes.push(ZERO),
            i64::MIN => self.push_double(true, power_of_two(63), 0),
            _ => {
                let length = doubled_length(number.unsigned_abs());
                self.push_ranked(number < 0, 1 + length as u8, number.unsigned_abs() << 1, length);
            }
        }
    }

    /// Appends a double. `mark` is [`ROUNDED_UP`] if it stands for a slightly larger decimal, and otherwise 0.
    fn push_double(&mut self, is_negative: bool, magnitude: f64, mark: u64) {
        let bits = magnitude.to_bits();
        let whole = magnitude as i64;
        let (rank, body) = if magnitude.is_nan() {
            return self.bytes.push(NAN);
        } else if magnitude.is_infinite() {
            (RANK_LARGE, u64::MAX)
        } else if magnitude >= power_of_two(63) {
            // Drops the sign and the top bit of the exponent, which are the same for all these magnitudes.
            (RANK_LARGE, bits << 2 >> 1)
        } else if whole as f64 == magnitude && mark == 0 {
            return self.push_integer(if is_negative { -whole } else { whole });
        } else if magnitude < power_of_two(-255) {
            (
                RANK_BELOW_ONE,
                ((magnitude * power_of_two(256)).to_bits() << 1) + (1 << 62),
            )
        } else if magnitude < 1.0 {
            (RANK_BELOW_ONE, bits << 2 | mark)
        } else {
            // The body is the integer part, one bit that announces a fraction, and the fraction in the remaining bytes.
            let length = doubled_length(whole as u64);
            let fraction_bits = 64 - 8 * length as i32;
            let fraction = ((magnitude - whole as f64) * power_of_two(fraction_bits)) as u64;
            (
                1 + length as u8,
                (2 * whole as u64 + 1) << fraction_bits | fraction | mark,
            )
        };
        self.push_ranked(is_negative, rank, body, 8);
    }

    fn push_decimal(&mut self, bytes: [u8; 16]) -> Result<(), IndexKeyError> {
        match Decimal::decode(bytes) {
            Decimal::Nan => {
                self.push_type_bits(0b11, 2);
                self.bytes.push(NAN);
            }
            Decimal::Infinite { negative } => {
                self.push_type_bits(0b11, 2);
                self.push_double(negative, f64::INFINITY, 0);
            }
            Decimal::Finite {
                negative,
                coefficient: 0,
                exponent,
            } => {
                // A coefficient beyond 34 digits counts as zero too.
                if u128::from_le_bytes(bytes) << 15 != 0 || bytes[15] & 0x60 == 0x60 {
                    return Err(IndexKeyError::Decimal);
                }

                // All zeros have one key. The type bits keep the sign and the exponent, of which there are 12288.
                let sign_and_exponent = (exponent + EXPONENT_BIAS) as u32 + if negative { 12288 } else { 0 };
                self.push_type_bits(26 + (sign_and_exponent >> 12), 5);
                self.push_type_bits(sign_and_exponent, 12);
                self.bytes.push(ZERO);
            }
            Decimal::Finite {
                negative,
                coefficient,
                exponent,
            } => {
                let (below, is_exact) = floor_double(coefficient, exponent);
                // A decimal is supported if it equals a double, or if it has at most 15 significant digits, so that the double
                // below it identifies it.
                let digits_beyond_15 = (coefficient.ilog10() + 1).saturating_sub(15);
                let is_short = coefficient.is_multiple_of(10_u128.pow(digits_beyond_15));
                let is_in_range = (power_of_two(-255)..power_of_two(53)).contains(&below);
                let has_key_of_double = is_exact || (is_short && is_in_range);
                if !has_key_of_double {
                    return Err(IndexKeyError::Decimal);
                }

                self.push_type_bits(0b11, 2);
                self.push_type_bits((exponent + EXPONENT_BIAS) as u32, 6);
                self.push_double(negative, below, if is_exact { 0 } else { ROUNDED_UP });
            }
        }
        Ok(())
    }
}

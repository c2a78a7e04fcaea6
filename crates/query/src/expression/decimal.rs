//! Arithmetic of finite Decimal128 values. An operation is exact in 128 bits and then rounded as IEEE 754 requires; one that
//! needs more bits is rejected.

use headwater_oplog::key;
use headwater_oplog::raw::kind;

use super::numbers::Rounding;
use crate::QueryError;
use crate::error::{Result, unsupported};
use crate::owned::Value;

/// The precision of Decimal128.
pub const DIGITS: u32 = 34;

/// `coefficient * 10^exponent`, with a sign that a zero can have too.
#[derive(Clone, Copy, Debug, Default)]
pub struct Decimal {
    pub negative: bool,
    pub coefficient: u128,
    exponent: i32,
}

fn out_of_range() -> QueryError {
    unsupported(
        "decimal arithmetic with NaN, infinity or more than 38 digits",
        "use $round or $toDouble",
    )
}

impl Decimal {
    pub fn decode(bytes: [u8; 16]) -> Result<Decimal> {
        match key::Decimal::decode(bytes) {
            key::Decimal::Finite {
                negative,
                coefficient,
                exponent,
            } => Ok(Decimal {
                negative,
                coefficient,
                exponent,
            }),
            _ => Err(out_of_range()),
        }
    }

    pub fn of_integer(number: i128) -> Decimal {
        Decimal {
            negative: number < 0,
            coefficient: number.unsigned_abs(),
            exponent: 0,
        }
    }

    /// A double with exactly so many digits, unless it is zero.
    pub fn of_double(number: f64, digits: u32) -> Result<Decimal> {
        let decimals = if number == 0.0 { 0 } else { digits as usize - 1 };
        Decimal::decode(parse(&format!("{number:.decimals$e}"))?)
    }

    pub fn encode(self) -> Result<Value> {
        Ok(Value::new(kind::DECIMAL128, parse(&self.text())?.to_vec()))
    }

    pub fn to_double(self) -> f64 {
        self.text().parse().unwrap_or(f64::NAN)
    }

    fn text(self) -> String {
        format!(
            "{}{}E{}",
            if self.negative { "-" } else { "" },
            self.coefficient,
            self.exponent
        )
    }

    pub fn with_sign(self, negative: bool) -> Decimal {
        Decimal { negative, ..self }
    }

    pub fn plus(self, other: Decimal) -> Result<Decimal> {
        let exponent = self.exponent.min(other.exponent);
        let left = self.coefficient_at(exponent)?;
        let right = other.coefficient_at(exponent)?;

        let (negative, coefficient) = if self.negative == other.negative {
            (self.negative, left.checked_add(right).ok_or_else(out_of_range)?)
        } else {
            // The operand of greater magnitude gives the sign. Equal magnitudes give a positive zero.
            let greater_is_negative = if left > right { self.negative } else { other.negative };
            (left != right && greater_is_negative, left.abs_diff(right))
        };
        Decimal {
            negative,
            coefficient,
            exponent,
        }
        .round_to_precision()
    }

    pub fn times(self, other: Decimal) -> Result<Decimal> {
        let product = Decimal {
            negative: self.negative != other.negative,
            coefficient: self
                .coefficient
                .checked_mul(other.coefficient)
                .ok_or_else(out_of_range)?,
            exponent: self.exponent + other.exponent,
        };
        product.round_to_precision()
    }

    /// Long division by a divisor other than zero.
    pub fn divided_by(self, divisor: Decimal) -> Result<Decimal> {
        let mut coefficient = self.coefficient / divisor.coefficient;
        let mut remainder = self.coefficient % divisor.coefficient;
        let mut exponent = self.exponent - divisor.exponent;
        while remainder != 0 && coefficient < 10_u128.pow(DIGITS) {
            coefficient = coefficient * 10 + remainder * 10 / divisor.coefficient;
            remainder = remainder * 10 % divisor.coefficient;
            exponent -= 1;
        }

        // One more digit keeps an inexact quotient from looking like a tie.
        if remainder != 0 {
            coefficient = coefficient * 10 + 1;
            exponent -= 1;
        }
        Decimal {
            negative: self.negative != divisor.negative,
            coefficient,
            exponent,
        }
        .round_to_precision()
    }

    /// The nearest value with this exponent.
    pub fn quantize(self, exponent: i32, rounding: Rounding) -> Result<Decimal> {
        if exponent <= self.exponent {
            let coefficient = self.coefficient_at(exponent)?;
            if coefficient >= 10_u128.pow(DIGITS) {
                return Err(out_of_range());
            }
            return Ok(Decimal {
                coefficient,
                exponent,
                ..self
            });
        }

        let unit = 10_u128.saturating_pow(exponent.abs_diff(self.exponent));
        let whole = self.coefficient / unit;
        let fraction = self.coefficient % unit;
        let rounds_away_from_zero = match rounding {
            Rounding::HalfEven => fraction > unit / 2 || (fraction == unit / 2 && whole % 2 == 1),
            Rounding::Up => fraction != 0 && !self.negative,
            Rounding::Down => fraction != 0 && self.negative,
            Rounding::ToZero => false,
        };
        Ok(Decimal {
            coefficient: whole + u128::from(rounds_away_from_zero),
            exponent,
            ..self
        })
    }

    /// The coefficient that this value has when it is written with `exponent`, which must not exceed its own.
    fn coefficient_at(self, exponent: i32) -> Result<u128> {
        let unit = 10_u128.checked_pow(exponent.abs_diff(self.exponent));
        unit.and_then(|unit| self.coefficient.checked_mul(unit))
            .ok_or_else(out_of_range)
    }

    /// This value, rounded to the digits that a Decimal128 has.
    fn round_to_precision(self) -> Result<Decimal> {
        let digits = self.coefficient.checked_ilog10().unwrap_or(0) + 1;
        match digits.saturating_sub(DIGITS) {
            0 => Ok(self),
            excess => self
                .quantize(self.exponent + excess as i32, Rounding::HalfEven)?
                .round_to_precision(),
        }
    }
}

fn parse(text: &str) -> Result<[u8; 16]> {
    Ok(text.parse::<bson::Decimal128>().map_err(|_| out_of_range())?.bytes())
}

//! Arithmetic. A result has the widest type of its operands, and an integer that overflows takes the next wider type.

use headwater_oplog::raw::kind;

use super::decimal::{self, Decimal};
use crate::error::{Result, invalid, unsupported};
use crate::owned::Value;
use crate::{Context, value};

/// The digits of a double that the server keeps when it makes a decimal of it.
const DOUBLE_DIGITS: u32 = 15;

/// The numeric types of BSON, from the narrowest to the widest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Width {
    #[default]
    Int,
    Long,
    Double,
    Decimal,
}

#[derive(Clone, Copy)]
pub enum Rounding {
    HalfEven,
    ToZero,
    Up,
    Down,
}

fn width(number: &Value) -> Result<Width> {
    match number.kind {
        kind::INT32 => Ok(Width::Int),
        kind::INT64 => Ok(Width::Long),
        kind::DOUBLE => Ok(Width::Double),
        kind::DECIMAL128 => Ok(Width::Decimal),
        _ => Err(number.type_error("a number")),
    }
}

fn widest(left: &Value, right: &Value) -> Result<Width> {
    Ok(width(left)?.max(width(right)?))
}

/// The value of an int or a long.
fn integer(number: &Value) -> i128 {
    number.element().number().unwrap_or_default().into()
}

/// The value of an int, a long or a double.
pub fn double(number: &Value) -> f64 {
    value::double(number.element()).unwrap_or_else(|| integer(number) as f64)
}

/// The value of any number.
pub fn decimal(number: &Value) -> Result<Decimal> {
    match (number.kind, number.bytes.first_chunk()) {
        (kind::DECIMAL128, Some(bytes)) => Decimal::decode(*bytes),
        (kind::DOUBLE, _) => Decimal::of_double(double(number), DOUBLE_DIGITS),
        _ => Ok(Decimal::of_integer(integer(number))),
    }
}

fn of_integer(number: i128, min_width: Width) -> Value {
    match i64::try_from(number) {
        Ok(number) if min_width == Width::Int => Value::narrowest(number),
        Ok(number) => number.into(),
        Err(_) => (number as f64).into(),
    }
}

/// A sum. As in the server, doubles are added with a second double for the rounding errors.
#[derive(Clone, Debug, Default)]
pub struct Sum {
    width: Width,
    integers: i128,
    doubles: Option<CompensatedSum>,
    decimals: Decimal,
    count: i64,
}

impl Sum {
    pub fn push(&mut self, number: &Value) -> Result<()> {
        let width = width(number)?;
        match width {
            Width::Int | Width::Long => self.integers += integer(number),
            Width::Double => self.doubles = Some(self.doubles.unwrap_or_default().plus(double(number))),
            Width::Decimal => self.decimals = self.decimals.plus(decimal(number)?)?,
        }
        self.width = self.width.max(width);
        self.count += 1;
        Ok(())
    }

    pub fn total(&self) -> Result<Value> {
        match self.width {
            Width::Int | Width::Long => Ok(of_integer(self.integers, self.width)),
            Width::Double => {
                // One double cannot hold a large integer exactly, so the integers are added in two parts.
                let high = self.integers as f64;
                let low = (self.integers - high as i128) as f64;
                let CompensatedSum { sum, error } = self.doubles.unwrap_or_default().plus(high).plus(low);
                Ok(if sum.is_finite() { sum + error } else { sum }.into())
            }
            // Versions of the server differ in the digits that they take from the doubles.
            Width::Decimal if self.doubles.is_some() => {
                Err(unsupported("a sum of doubles and decimals", "use $toDecimal"))
            }
            Width::Decimal => self.decimals.plus(Decimal::of_integer(self.integers))?.encode(),
        }
    }

    pub fn average(&self) -> Result<Value> {
        match self.count {
            0 => Ok(Value::null()),
            count => divide(&[self.total()?, count.into()]),
        }
    }
}

/// A sum of doubles, and the rounding error that it has accumulated.
#[derive(Clone, Copy, Debug, Default)]
struct CompensatedSum {
    sum: f64,
    error: f64,
}

impl CompensatedSum {
    /// Adds a term by Knuth's 2Sum, which computes exactly what the addition loses.
    fn plus(self, term: f64) -> CompensatedSum {
        let sum = self.sum + term;
        let rounded_term = sum - self.sum;
        let lost = (self.sum - (sum - rounded_term)) + (term - rounded_term);
        CompensatedSum {
            sum,
            error: self.error + lost,
        }
    }
}

/// `$add`. Unlike [`Sum`], it rounds after each term.
pub fn add(terms: &[Value]) -> Result<Value> {
    let mut sum = Value::from(0);
    let mut min_width = Width::Int;
    let mut date = None;
    for term in terms {
        if date.is_none() && term.kind == kind::DATE {
            date = term.as_date();
            continue;
        }
        min_width = min_width.max(width(term)?);
        sum = match widest(&sum, term)? {
            Width::Decimal => decimal(&sum)?.plus(decimal(term)?)?.encode()?,
            Width::Double => (double(&sum) + double(term)).into(),
            _ => of_integer(integer(&sum) + integer(term), min_width),
        };
    }

    match date {
        Some(date) => shift_date(date, &sum, i64::checked_add),
        None => Ok(sum),
    }
}

fn shift_date(date: i64, by: &Value, shift: fn(i64, i64) -> Option<i64>) -> Result<Value> {
    // This rejects a value that is no number.
    width(by)?;
    let shifted = value::integer(by.element()).and_then(|milliseconds| shift(date, milliseconds));
    shifted.map(Value::date).ok_or_else(|| {
        unsupported(
            "a date with a fraction of a millisecond or beyond 64 bits",
            "use $round",
        )
    })
}

pub fn subtract(pair: &[Value]) -> Result<Value> {
    let left = &pair[0];
    let right = &pair[1];
    match (left.as_date(), right.as_date()) {
        (Some(later), Some(earlier)) => Ok(later.wrapping_sub(earlier).into()),
        (Some(date), None) => shift_date(date, right, i64::checked_sub),
        _ => match widest(left, right)? {
            Width::Double => Ok((double(left) - double(right)).into()),
            Width::Decimal => {
                let right = decimal(right)?;
                decimal(left)?.plus(right.with_sign(!right.negative))?.encode()
            }
            width => Ok(of_integer(integer(left) - integer(right), width)),
        },
    }
}

pub fn multiply(factors: &[Value]) -> Result<Value> {
    let mut product = Value::from(1);
    let mut min_width = Width::Int;
    for factor in factors {
        min_width = min_width.max(width(factor)?);
        product = match widest(&product, factor)? {
            Width::Decimal => decimal(&product)?.times(decimal(factor)?)?.encode()?,
            Width::Int | Width::Long if i64::try_from(integer(&product) * integer(factor)).is_ok() => {
                of_integer(integer(&product) * integer(factor), min_width)
            }
            _ => (double(&product) * double(factor)).into(),
        };
    }
    Ok(product)
}

/// The width of a division. Fails if the divisor is zero.
fn division_width(pair: &[Value]) -> Result<Width> {
    let width = widest(&pair[0], &pair[1])?;
    if !pair[1].is_truthy() {
        return Err(invalid("the divisor is zero"));
    }
    Ok(width)
}

pub fn divide(pair: &[Value]) -> Result<Value> {
    match division_width(pair)? {
        Width::Decimal => decimal(&pair[0])?.divided_by(decimal(&pair[1])?)?.encode(),
        _ => Ok((double(&pair[0]) / double(&pair[1])).into()),
    }
}

pub fn remainder(pair: &[Value], context: &Context) -> Result<Value> {
    match division_width(pair)? {
        Width::Decimal => Err(unsupported("$mod of a decimal", "use $toLong or $toDouble")),
        // Before 8.0, the server takes a whole divisor for an integer.
        Width::Double
            if !context.is_version_at_least(8, 0)
                && pair[0].kind != kind::DOUBLE
                && pair[1].small_integer().is_ok() =>
        {
            remainder(&[pair[0].clone(), Value::narrowest(pair[1].small_integer()?)], context)
        }
        Width::Double => Ok((double(&pair[0]) % double(&pair[1])).into()),
        width => Ok(of_integer(integer(&pair[0]) % integer(&pair[1]), width)),
    }
}

pub fn absolute(arguments: &[Value]) -> Result<Value> {
    let number = &arguments[0];
    match width(number)? {
        Width::Decimal => decimal(number)?.with_sign(false).encode(),
        Width::Double => Ok(double(number).abs().into()),
        _ if integer(number) == i64::MIN.into() => Err(invalid("the result exceeds 64 bits")),
        width => Ok(of_integer(integer(number).abs(), width)),
    }
}

pub fn square_root(arguments: &[Value]) -> Result<Value> {
    match (width(&arguments[0])?, double(&arguments[0])) {
        (Width::Decimal, _) => Err(unsupported("$sqrt of a decimal", "use $toDouble")),
        (_, ..0.0) => Err(invalid("the number is negative")),
        (_, number) => Ok(number.sqrt().into()),
    }
}

pub fn round(arguments: &[Value], rounding: Rounding) -> Result<Value> {
    let number = &arguments[0];
    let exponent = match arguments.get(1).map_or(Ok(0), Value::small_integer)? {
        places @ -20..=100 => -places as i32,
        _ => return Err(invalid("the number of places must be from -20 to 100")),
    };

    match width(number)? {
        Width::Decimal => decimal(number)?.quantize(exponent, rounding)?.encode(),
        Width::Double => {
            let rounded = Decimal::of_double(double(number), decimal::DIGITS)
                .and_then(|exact| exact.quantize(exponent, rounding));
            // Rounding fails for a double that has no digit at that decimal place, and such a double stays as it is.
            Ok(rounded.map_or_else(|_| number.clone(), |rounded| rounded.to_double().into()))
        }
        width => {
            let rounded = decimal(number)?.quantize(exponent.max(0), rounding)?.encode()?;
            let rounded = value::integer(rounded.element()).ok_or_else(|| invalid("the result exceeds 64 bits"))?;
            Ok(of_integer(rounded.into(), width))
        }
    }
}

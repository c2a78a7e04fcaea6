//! The operators that are functions of their evaluated arguments.

use std::cmp::Ordering;

use headwater_oplog::raw::kind;

use self::Arguments::{Date, Listed, Named};
use super::accumulator::{Method, accumulate};
use super::numbers::Rounding;
use super::{arrays, convert, dates, numbers, strings};
use crate::error::Result;
use crate::owned::Value;
use crate::{Context, value};

/// The implementation of an operator. It gets as many values as its [`Arguments`] allow.
pub type Function = fn(&[Value], &Context) -> Result<Value>;

/// How the arguments of an operator are written.
pub enum Arguments {
    /// In an array, with their least and greatest number.
    Listed(usize, usize),
    /// In a document, with the number of required ones. `onNull` and `onError` arrive as `{value: …}`, since their value
    /// can be missing.
    Named(&'static [&'static str], usize),
    /// A date, or `{date, timezone}`.
    Date,
}

const ONE: Arguments = Listed(1, 1);
const TWO: Arguments = Listed(2, 2);
const ANY: Arguments = Listed(0, usize::MAX);
const TRIM_ARGUMENTS: Arguments = Named(&["input", "chars"], 1);
const REPLACE_ARGUMENTS: Arguments = Named(&["input", "find", "replacement"], 3);

/// The name, the form of arguments and the function of each operator. In the closures, `a` are the arguments and `c` the context.
#[rustfmt::skip]
pub static OPERATORS: &[(&str, Arguments, Function)] = &[
    ("$eq", TWO, |a, c| Ok(compare(a, c)?.is_eq().into())),
    ("$ne", TWO, |a, c| Ok(compare(a, c)?.is_ne().into())),
    ("$lt", TWO, |a, c| Ok(compare(a, c)?.is_lt().into())),
    ("$lte", TWO, |a, c| Ok(compare(a, c)?.is_le().into())),
    ("$gt", TWO, |a, c| Ok(compare(a, c)?.is_gt().into())),
    ("$gte", TWO, |a, c| Ok(compare(a, c)?.is_ge().into())),
    ("$cmp", TWO, |a, c| Ok((compare(a, c)? as i32).into())),
    ("$not", ONE, |a, _| Ok((!a[0].is_truthy()).into())),

    ("$add", ANY, |a, _| unless_null(a, numbers::add)),
    ("$subtract", TWO, |a, _| unless_null(a, numbers::subtract)),
    ("$multiply", ANY, |a, _| unless_null(a, numbers::multiply)),
    ("$divide", TWO, |a, _| unless_null(a, numbers::divide)),
    ("$mod", TWO, |a, c| unless_null(a, |a| numbers::remainder(a, c))),
    ("$abs", ONE, |a, _| unless_null(a, numbers::absolute)),
    ("$sqrt", ONE, |a, _| unless_null(a, numbers::square_root)),
    ("$ceil", ONE, |a, _| unless_null(a, |a| numbers::round(a, Rounding::Up))),
    ("$floor", ONE, |a, _| unless_null(a, |a| numbers::round(a, Rounding::Down))),
    ("$round", Listed(1, 2), |a, _| unless_null(a, |a| numbers::round(a, Rounding::HalfEven))),
    ("$trunc", Listed(1, 2), |a, _| unless_null(a, |a| numbers::round(a, Rounding::ToZero))),
    // A double has 53 significant bits.
    ("$rand", Named(&[], 0), |_, c| Ok(((c.random()? >> 11) as f64 / (1_u64 << 53) as f64).into())),
    ("$sum", ANY, |a, c| accumulate(Method::Sum, a, c)),
    ("$avg", ANY, |a, c| accumulate(Method::Average, a, c)),
    ("$min", ANY, |a, c| accumulate(Method::Min, a, c)),
    ("$max", ANY, |a, c| accumulate(Method::Max, a, c)),
    ("$mergeObjects", ANY, |a, c| accumulate(Method::Merge, a, c)),

    ("$concat", ANY, |a, _| unless_null(a, strings::concat)),
    ("$toLower", ONE, |a, _| Ok(strings::coerce_to_string(&a[0])?.to_ascii_lowercase().as_str().into())),
    ("$toUpper", ONE, |a, _| Ok(strings::coerce_to_string(&a[0])?.to_ascii_uppercase().as_str().into())),
    ("$strLenBytes", ONE, |a, _| Ok((a[0].text()?.len() as i32).into())),
    ("$strLenCP", ONE, |a, _| Ok((a[0].text()?.chars().count() as i32).into())),
    ("$substr", Listed(3, 3), |a, _| strings::substring_by_bytes(a)),
    ("$substrBytes", Listed(3, 3), |a, _| strings::substring_by_bytes(a)),
    ("$substrCP", Listed(3, 3), |a, _| strings::substring_by_characters(a)),
    ("$split", TWO, |a, _| unless_null(a, strings::split)),
    ("$trim", TRIM_ARGUMENTS, |a, _| strings::trim(a, strings::Ends::Both)),
    ("$ltrim", TRIM_ARGUMENTS, |a, _| strings::trim(a, strings::Ends::Start)),
    ("$rtrim", TRIM_ARGUMENTS, |a, _| strings::trim(a, strings::Ends::End)),
    ("$replaceOne", REPLACE_ARGUMENTS, |a, _| unless_null(a, |a| strings::replace(a, 1))),
    ("$replaceAll", REPLACE_ARGUMENTS, |a, _| unless_null(a, |a| strings::replace(a, usize::MAX))),

    ("$size", ONE, |a, _| Ok((a[0].items()?.len() as i32).into())),
    ("$arrayElemAt", TWO, |a, _| unless_null(a, |a| arrays::item(&a[0], a[1].small_integer()?))),
    ("$first", ONE, |a, _| unless_null(a, |a| arrays::item(&a[0], 0))),
    ("$last", ONE, |a, _| unless_null(a, |a| arrays::item(&a[0], -1))),
    ("$slice", Listed(2, 3), |a, _| unless_null(a, arrays::slice)),
    ("$concatArrays", ANY, |a, _| unless_null(a, arrays::concat)),
    ("$reverseArray", ONE, |a, _| unless_null(a, |a| Value::array(a[0].items()?.into_iter().rev()))),
    ("$range", Listed(2, 3), |a, _| arrays::range(a)),
    ("$in", TWO, |a, c| arrays::contains(&a[1], &a[0], c).map(Value::from)),
    ("$anyElementTrue", ONE, |a, _| Ok(a[0].items()?.iter().any(Value::is_truthy).into())),
    ("$allElementsTrue", ONE, |a, _| Ok(a[0].items()?.iter().all(Value::is_truthy).into())),
    ("$setUnion", ANY, |a, c| unless_null(a, |a| Value::array(arrays::set(&arrays::concat(a)?, c)?.into_values()))),
    ("$setIntersection", ANY, |a, c| unless_null(a, |a| arrays::intersection(a, c))),
    ("$setDifference", TWO, |a, c| unless_null(a, |a| Value::array(arrays::difference(a, c)?))),
    ("$setIsSubset", TWO, |a, c| Ok(arrays::difference(a, c)?.is_empty().into())),
    ("$objectToArray", ONE, |a, _| unless_null(a, arrays::from_document)),
    ("$arrayToObject", ONE, |a, _| unless_null(a, arrays::to_document)),
    ("$bsonSize", ONE, |a, _| unless_null(a, |a| a[0].fields().map(|_| (a[0].bytes.len() as i32).into()))),

    ("$year", Date, |a, _| dates::part(a, |time| time.year())),
    ("$month", Date, |a, _| dates::part(a, |time| time.month().into())),
    ("$dayOfMonth", Date, |a, _| dates::part(a, |time| time.day().into())),
    ("$hour", Date, |a, _| dates::part(a, |time| time.hour().into())),
    ("$minute", Date, |a, _| dates::part(a, |time| time.minute().into())),
    ("$second", Date, |a, _| dates::part(a, |time| time.second().into())),
    ("$millisecond", Date, |a, _| dates::part(a, |time| time.millisecond())),
    ("$dayOfYear", Date, |a, _| dates::part(a, |time| time.day_of_year())),
    ("$dayOfWeek", Date, |a, _| dates::part(a, |time| time.weekday().to_sunday_one_offset().into())),
    ("$isoDayOfWeek", Date, |a, _| dates::part(a, |time| time.weekday().to_monday_one_offset().into())),
    ("$isoWeek", Date, |a, _| dates::part(a, |time| time.date().iso_week_date().week().into())),
    ("$dateToString", Named(&["date", "timezone", "format", "onNull"], 1), dates::to_string),
    ("$dateTrunc", Named(&["date", "unit", "timezone", "binSize", "startOfWeek"], 2), |a, _| dates::truncate(a)),

    ("$type", ONE, |a, _| Ok(a[0].type_name().into())),
    ("$isArray", ONE, |a, _| Ok((a[0].kind == kind::ARRAY).into())),
    ("$isNumber", ONE, |a, _| Ok(value::is_number(a[0].element()).into())),
    ("$convert", Named(&["input", "to", "onError", "onNull"], 2), convert::with_options),
    ("$toBool", ONE, |a, c| convert::checked(kind::BOOL, &a[0], c)),
    ("$toInt", ONE, |a, c| convert::checked(kind::INT32, &a[0], c)),
    ("$toLong", ONE, |a, c| convert::checked(kind::INT64, &a[0], c)),
    ("$toDouble", ONE, |a, c| convert::checked(kind::DOUBLE, &a[0], c)),
    ("$toDecimal", ONE, |a, c| convert::checked(kind::DECIMAL128, &a[0], c)),
    ("$toString", ONE, |a, c| convert::checked(kind::STRING, &a[0], c)),
    ("$toDate", ONE, |a, c| convert::checked(kind::DATE, &a[0], c)),
    ("$toObjectId", ONE, |a, c| convert::checked(kind::OBJECT_ID, &a[0], c)),
];

fn compare(pair: &[Value], context: &Context) -> Result<Ordering> {
    pair[0]
        .bounds(&context.collation)?
        .compare(&pair[1].bounds(&context.collation)?)
}

/// Null if any argument is null or missing.
fn unless_null(arguments: &[Value], function: impl FnOnce(&[Value]) -> Result<Value>) -> Result<Value> {
    if arguments.iter().any(Value::is_nullish) {
        return Ok(Value::null());
    }
    function(arguments)
}

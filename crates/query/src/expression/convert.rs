//! Conversions between types.

use bson::Decimal128;
use bson::oid::ObjectId;
use headwater_oplog::raw::kind::{
    ARRAY, BINARY, BOOL, DATE, DECIMAL128, DOCUMENT, DOUBLE, INT32, INT64, OBJECT_ID, STRING, TIMESTAMP,
};
use jiff::Timestamp;

use super::{dates, numbers};
use crate::error::{ON_A_SERVER, Result, invalid, quoted, unsupported};
use crate::owned::Value;
use crate::value::TYPES;
use crate::{Context, QueryError, value};

/// `$convert`. The options `onError` and `onNull` are missing if they were left out, and wrapped as `{value: …}` otherwise.
pub fn with_options(arguments: &[Value], context: &Context) -> Result<Value> {
    let input = &arguments[0];
    let target = &arguments[1];
    let on_error = &arguments[2];
    let on_null = &arguments[3];

    let is_target =
        |(name, kind): &&(&str, u8)| target.text() == Ok(name) || target.small_integer() == Ok(i64::from(*kind));
    let target_type = TYPES.iter().find(is_target);
    if target_type.is_none() && !target.is_nullish() {
        return Err(unknown_target_error(target));
    }

    if input.is_nullish() && !on_null.is_missing() {
        return on_null.field("value");
    }
    let Some((_, target_kind)) = target_type else {
        return Ok(Value::null());
    };

    match checked(*target_kind, input, context) {
        Err(QueryError::Invalid(_)) if !on_error.is_missing() => on_error.field("value"),
        converted => converted,
    }
}

fn unknown_target_error(target: &Value) -> QueryError {
    if target.kind == DOCUMENT {
        unsupported("a document in \"to\" of $convert", "name the type")
    } else if target.text() == Ok("missing") {
        unsupported("a conversion to \"missing\"", "use $$REMOVE")
    } else {
        invalid("\"to\" names no type")
    }
}

/// Like [`to`], but a conversion that only newer servers have is "unsupported" instead of "invalid" if the source is such a
/// server. Otherwise `onError` would replace a result that the server gives.
pub fn checked(target: u8, input: &Value, context: &Context) -> Result<Value> {
    let server_may_convert = match (input.kind, target) {
        (BINARY, _) | (_, BINARY) => context.is_version_at_least(8, 0),
        (_, STRING | ARRAY | DOCUMENT) => context.is_version_at_least(8, 1),
        _ => false,
    };
    match to(target, input) {
        Err(QueryError::Invalid(_)) if server_may_convert => Err(unsupported(
            format!("this conversion of the type {}", input.type_name()),
            ON_A_SERVER,
        )),
        converted => converted,
    }
}

/// Converts a value to the BSON type `target`.
pub fn to(target: u8, input: &Value) -> Result<Value> {
    let integer_or_date = |number: i64| match target {
        INT32 => i32::try_from(number).ok().map(Value::from),
        INT64 => Some(number.into()),
        _ => Some(Value::date(number)),
    };
    let text = |text: String| Some(Value::from(text.as_str()));

    let converted = match (input.kind, target) {
        _ if input.is_nullish() => Some(Value::null()),
        (_, BOOL) => Some(input.is_truthy().into()),
        (DATE | DECIMAL128 | DOUBLE | INT32 | INT64 | OBJECT_ID | STRING, _) if input.kind == target => {
            Some(input.clone())
        }
        (BOOL, INT32 | INT64 | DOUBLE | DECIMAL128) => Some(to(target, &i32::from(input.is_truthy()).into())?),
        (DATE, INT64 | DOUBLE | DECIMAL128) | (OBJECT_ID | TIMESTAMP, DATE) => {
            Some(to(target, &dates::milliseconds(input)?.into())?)
        }
        (INT32, INT64) | (INT64 | DOUBLE | DECIMAL128, INT32 | INT64 | DATE) => {
            value::truncated(input.element()).and_then(integer_or_date)
        }
        (INT32 | INT64, DOUBLE) => Some(numbers::double(input).into()),
        (DECIMAL128, DOUBLE) => Some(to(DOUBLE, &to(STRING, input)?)?),
        (INT32 | INT64 | DOUBLE, DECIMAL128) => Some(numbers::decimal(input)?.encode()?),
        (STRING, INT32 | INT64) => input.text()?.parse().ok().and_then(integer_or_date),
        (STRING, DOUBLE) => {
            // Digits that overflow a double are an error, but the words for infinity and NaN are not.
            let has_digits = input.text()?.bytes().any(|byte| byte.is_ascii_digit());
            let number = input.text()?.parse::<f64>().ok();
            number
                .filter(|number| number.is_finite() || !has_digits)
                .map(Value::from)
        }
        // A text with neither digits nor letters, such as a lone sign or dot, is no number.
        (STRING, DECIMAL128) if !input.text()?.contains(char::is_alphanumeric) => None,
        (STRING, DECIMAL128) => input
            .text()?
            .parse::<Decimal128>()
            .ok()
            .map(|number| Value::new(target, number.bytes().to_vec())),
        (STRING, OBJECT_ID) => ObjectId::parse_str(input.text()?)
            .ok()
            .map(|id| Value::new(target, id.bytes().to_vec())),
        (STRING, DATE) => Some(parse_date(input.text()?)?),
        (BOOL, STRING) => text(input.is_truthy().to_string()),
        (INT32 | INT64, STRING) => input.element().number().and_then(|number| text(number.to_string())),
        (DOUBLE, STRING) => text(double_text(numbers::double(input))),
        (DECIMAL128, STRING) => input
            .bytes
            .first_chunk()
            .and_then(|bytes| text(Decimal128::from_bytes(*bytes).to_string())),
        (OBJECT_ID, STRING) => text(hex::encode(&input.bytes)),
        (DATE, STRING) => Some(dates::format_date(
            &dates::in_time_zone(input, &Value::missing())?,
            dates::ISO_FORMAT,
        )?),
        _ => None,
    };
    converted.ok_or_else(|| input.type_error("convertible; $convert has the option onError"))
}

/// Parses ISO 8601. A time without an offset is in UTC, and a day without a time begins at midnight.
fn parse_date(text: &str) -> Result<Value> {
    let time = ["", "Z", "T00:00Z"]
        .iter()
        .find_map(|end| format!("{text}{end}").parse::<Timestamp>().ok());
    let time = time.ok_or_else(|| unsupported(format!("the date {}", quoted(text)), "only ISO 8601 is converted"))?;
    Ok(Value::date(time.as_millisecond()))
}

/// The shortest text that gives the same double, with an exponent where the server writes one.
fn double_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    if let Some((digits, exponent)) = scientific.split_once('e')
        && let Ok(exponent @ (..-4 | 16..)) = exponent.parse::<i32>()
    {
        return format!("{digits}e{exponent:+03}");
    }
    number.to_string().replace("inf", "Infinity")
}

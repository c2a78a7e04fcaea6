//! Reads BSON values as the query language does.

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::key::{Decimal, class};
use headwater_oplog::raw::{self, Element, kind};
use headwater_oplog::validate;

use crate::error::{Result, check_limit, invalid, quoted};
use crate::path::DBREF_FIELDS;
use crate::{QueryError, interrupt};

/// The BSON types by their names in `$type`.
pub const TYPES: [(&str, u8); 21] = [
    ("double", kind::DOUBLE),
    ("string", kind::STRING),
    ("object", kind::DOCUMENT),
    ("array", kind::ARRAY),
    ("binData", kind::BINARY),
    ("undefined", kind::UNDEFINED),
    ("objectId", kind::OBJECT_ID),
    ("bool", kind::BOOL),
    ("date", kind::DATE),
    ("null", kind::NULL),
    ("regex", kind::REGEX),
    ("dbPointer", kind::DB_POINTER),
    ("javascript", kind::CODE),
    ("symbol", kind::SYMBOL),
    ("javascriptWithScope", kind::CODE_WITH_SCOPE),
    ("int", kind::INT32),
    ("timestamp", kind::TIMESTAMP),
    ("long", kind::INT64),
    ("decimal", kind::DECIMAL128),
    ("minKey", kind::MIN_KEY),
    ("maxKey", kind::MAX_KEY),
];

/// The error for a wrong argument: "`operator` needs `what`".
pub fn argument_error(operator: Element<'_>, what: &str) -> QueryError {
    invalid(format!("{} needs {what}", quoted(operator.name)))
}

/// The items of an argument that must be an array.
pub fn list(operator: Element<'_>) -> Result<Vec<Element<'_>>> {
    members(operator.array().ok_or_else(|| argument_error(operator, "an array"))?)
}

/// The bytes of a filter, projection, sort or collation, if they are valid BSON within the limits.
pub fn validate_query(specification: &RawDocument) -> Result<&[u8]> {
    let bytes = specification.as_bytes();
    check_limit(bytes.len(), limits::FILTER_MAX_BYTES, "bytes in the query")?;
    validate_structure(bytes)
}

/// Like [`validate_query`], without the limit on the size.
pub fn validate_structure(bytes: &[u8]) -> Result<&[u8]> {
    validate::document(bytes)?;
    check_depth(bytes, 1)?;
    Ok(bytes)
}

/// Bytes as a document, of which only the length is checked.
pub fn as_raw_document(document: &[u8]) -> Result<&RawDocument> {
    RawDocument::from_bytes(document).map_err(|error| invalid(error.to_string()))
}

/// The bytes of an argument that must be a document.
pub fn document_argument(argument: Element<'_>) -> Result<&[u8]> {
    argument
        .document()
        .ok_or_else(|| argument_error(argument, "a document"))
}

/// Whether a value is a document that begins with an operator.
pub fn is_operator(value: Element<'_>) -> bool {
    let first = value.document().and_then(|fields| raw::elements(fields).next()?.ok());
    first.is_some_and(|first| first.name.starts_with(b"$") && !DBREF_FIELDS.contains(&first.name))
}

fn check_depth(document: &[u8], depth: usize) -> Result<()> {
    check_limit(depth, limits::FILTER_MAX_DEPTH, "levels of nesting")?;
    for element in raw::elements(document) {
        if let Some(inner) = container(element?) {
            check_depth(inner, depth + 1)?;
        }
    }
    Ok(())
}

/// The elements of a document or array.
pub fn members(document: &[u8]) -> Result<Vec<Element<'_>>> {
    raw::elements(document).map(|element| Ok(element?)).collect()
}

/// The number of elements of an array.
pub fn length(array: &[u8]) -> Result<usize> {
    let mut count = 0;
    for element in raw::elements(array) {
        element?;
        count += 1;
    }
    Ok(count)
}

/// Whether `test` holds for any item. It stops at the first one, or at an error. An item that is not supported is an error
/// only if no other decides.
pub fn any<T>(items: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> Result<bool>) -> Result<bool> {
    let mut first_unsupported = None;
    for item in items {
        interrupt::check()?;
        match test(item) {
            Ok(false) => {}
            Err(error @ QueryError::Unsupported { .. }) => {
                first_unsupported.get_or_insert(error);
            }
            decided => return decided,
        }
    }
    first_unsupported.map_or(Ok(false), Err)
}

/// Whether `test` holds for all items.
pub fn all<T>(items: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> Result<bool>) -> Result<bool> {
    Ok(!any(items, |item| Ok(!test(item)?))?)
}

/// The bytes of a document or an array.
pub fn container(value: Element<'_>) -> Option<&[u8]> {
    value.document().or(value.array())
}

/// The text of a string or a symbol.
pub fn text(value: Element<'_>) -> Option<&[u8]> {
    match value.kind {
        kind::SYMBOL => Element {
            kind: kind::STRING,
            ..value
        }
        .text(),
        _ => value.text(),
    }
}

/// The bytes of binary data, without length and subtype.
pub fn binary(value: Element<'_>) -> Option<&[u8]> {
    if value.kind != kind::BINARY {
        return None;
    }
    value.value.get(5..)
}

/// The pattern and the flags of a regular expression.
pub fn regex(value: Element<'_>) -> Option<(&[u8], &[u8])> {
    if value.kind != kind::REGEX {
        return None;
    }
    let mut parts = value.value.split(|byte| *byte == 0);
    parts.next().zip(parts.next())
}

pub fn is_number(value: Element<'_>) -> bool {
    class(value.kind) == class(kind::INT32)
}

pub fn is_nan(value: Element<'_>) -> bool {
    double(value).is_some_and(f64::is_nan) || decimal(value) == Some(Decimal::Nan)
}

/// Every value counts as true except `false`, zero, null and undefined.
pub fn is_truthy(value: Element<'_>) -> bool {
    !matches!(value.kind, kind::NULL | kind::UNDEFINED) && value.bool() != Some(false) && integer(value) != Some(0)
}

/// A number of any type, if it is a 64-bit integer.
pub fn integer(value: Element<'_>) -> Option<i64> {
    integer_part(value).and_then(|(part, exact)| exact.then_some(part))
}

/// A number of any type without its fraction, if that is a 64-bit integer.
pub fn truncated(value: Element<'_>) -> Option<i64> {
    integer_part(value).map(|(part, _)| part)
}

/// The integer part of a number, and whether it equals the number.
fn integer_part(value: Element<'_>) -> Option<(i64, bool)> {
    if let Some(number) = double(value) {
        // The range is -2^63..2^63. Its end is written with `i64::MIN`, since a double cannot hold `i64::MAX` exactly.
        let fits = (i64::MIN as f64..-(i64::MIN as f64)).contains(&number);
        return fits.then(|| (number as i64, number.fract() == 0.0));
    }

    let Some(Decimal::Finite {
        negative,
        coefficient,
        exponent,
    }) = decimal(value)
    else {
        return value.number().map(|number| (number, true));
    };

    let scale = 10u128.saturating_pow(exponent.unsigned_abs());
    let (magnitude, exact) = if exponent < 0 {
        (coefficient / scale, coefficient.is_multiple_of(scale))
    } else {
        (coefficient.checked_mul(scale)?, true)
    };
    let magnitude = i128::try_from(magnitude).ok()?;
    let signed = if negative { -magnitude } else { magnitude };
    Some((i64::try_from(signed).ok()?, exact))
}

pub fn double(value: Element<'_>) -> Option<f64> {
    let bytes = value.value.try_into().ok()?;
    (value.kind == kind::DOUBLE).then(|| f64::from_le_bytes(bytes))
}

fn decimal(value: Element<'_>) -> Option<Decimal> {
    let bytes = value.value.try_into().ok()?;
    (value.kind == kind::DECIMAL128).then(|| Decimal::decode(bytes))
}

//! The constants and constructors of mongosh, and the type wrappers of Extended JSON. An error is the text of a message.

use std::str::FromStr;

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Document, Regex, Timestamp, Uuid, doc};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::error::quoted;

const WRAPPERS: [&str; 16] = [
    "$oid",
    "$date",
    "$numberInt",
    "$numberLong",
    "$numberDouble",
    "$numberDecimal",
    "$binary",
    "$uuid",
    "$timestamp",
    "$regularExpression",
    "$minKey",
    "$maxKey",
    "$undefined",
    "$symbol",
    "$code",
    "$dbPointer",
];

pub fn constant(name: &str) -> Result<Bson, String> {
    Ok(match name {
        "true" => Bson::Boolean(true),
        "false" => Bson::Boolean(false),
        "null" => Bson::Null,
        "undefined" => Bson::Undefined,
        "NaN" => Bson::Double(f64::NAN),
        "Infinity" => Bson::Double(f64::INFINITY),
        "MinKey" => Bson::MinKey,
        "MaxKey" => Bson::MaxKey,
        _ => return Err(format!("{} is not a value: put a string in quotes", quoted(name))),
    })
}

pub fn call(name: &str, arguments: &[Bson]) -> Result<Bson, String> {
    let only = if arguments.len() == 1 { arguments.first() } else { None };
    let text = only.and_then(Bson::as_str);

    let (value, expected) = match name {
        "ObjectId" | "ObjectID" => (
            text.and_then(|text| text.parse().ok()).map(Bson::ObjectId),
            "24 hexadecimal digits in quotes",
        ),
        "UUID" => (
            text.and_then(|text| Uuid::parse_str(text).ok()).map(Bson::from),
            "32 hexadecimal digits in quotes",
        ),
        "ISODate" => (
            only.and_then(|only| date(only, Some(Offset::UTC))),
            "a date such as '2026-01-31' or '2026-01-31T15:20:00Z'",
        ),
        // JavaScript reads a time without an offset in the local time zone, which is not known here.
        "Date" => (
            only.and_then(|only| date(only, None)),
            "milliseconds, a day, or a time with an offset such as '2026-01-31T15:20:00Z'",
        ),
        "NumberInt" | "Int32" => (only.and_then(number).map(Bson::Int32), "a 32-bit integer"),
        "NumberLong" | "Long" => (only.and_then(number).map(Bson::Int64), "a 64-bit integer"),
        "Double" => (only.and_then(number).map(Bson::Double), "a number"),
        "NumberDecimal" | "Decimal128" => (
            only.and_then(number).map(Bson::Decimal128),
            "a number of at most 34 digits",
        ),
        "Timestamp" => (timestamp(arguments), "seconds and an increment"),
        "BinData" | "HexData" => (binary(name, arguments), "a subtype and the encoded bytes"),
        "Binary.createFromBase64" => (binary(name, arguments), "the encoded bytes and a subtype"),
        "RegExp" | "BSONRegExp" => (regex_call(arguments), "a pattern and optional flags, both in quotes"),
        "DBRef" => (reference(arguments), "a collection, an id and an optional database"),
        "MinKey" | "MaxKey" if arguments.is_empty() => return constant(name),
        "MinKey" | "MaxKey" => (None, "no arguments"),
        _ => {
            return Err(format!(
                "the function {} is not supported: write its result",
                quoted(name)
            ));
        }
    };
    value.ok_or_else(|| format!("{name}() needs {expected}"))
}

/// The value that a type wrapper stands for. Any other document stays as it is.
pub fn extended_json(document: Document) -> Result<Bson, String> {
    let Some(wrapper) = document
        .keys()
        .find_map(|name| WRAPPERS.into_iter().find(|wrapper| wrapper == name))
    else {
        return Ok(Bson::Document(document));
    };

    let only = if document.len() == 1 {
        document.get(wrapper)
    } else {
        None
    };
    let value = match (wrapper, document.get_document("$scope")) {
        ("$date", _) => only.and_then(|only| date(only, None)),
        ("$numberDecimal", _) => only.and_then(number).map(Bson::Decimal128),
        // The values in the scope are read already; as JSON they would lose their types.
        ("$code", Ok(scope)) if document.len() == 2 => document.get_str(wrapper).ok().map(|code| {
            bson::JavaScriptCodeWithScope {
                code: code.to_owned(),
                scope: scope.clone(),
            }
            .into()
        }),
        _ => Bson::try_from(Bson::Document(document).into_relaxed_extjson()).ok(),
    };
    value.ok_or_else(|| format!("this {wrapper} is not valid Extended JSON"))
}

/// BSON stores the flags in alphabetical order, and cannot store a zero byte.
pub fn regex(pattern: &str, flags: &str) -> Option<Bson> {
    let mut flags: Vec<char> = flags.chars().collect();
    flags.sort_unstable();
    Some(Bson::RegularExpression(Regex {
        pattern: pattern.try_into().ok()?,
        options: String::from_iter(flags).try_into().ok()?,
    }))
}

fn regex_call(arguments: &[Bson]) -> Option<Bson> {
    match arguments {
        [Bson::String(pattern)] => regex(pattern, ""),
        [Bson::String(pattern), Bson::String(flags)] => regex(pattern, flags),
        _ => None,
    }
}

/// A number, which may be in quotes.
fn number<T: FromStr>(value: &Bson) -> Option<T> {
    match value {
        Bson::String(text) if text.is_ascii() => text.parse().ok(),
        Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) => value.to_string().parse().ok(),
        _ => None,
    }
}

/// A day begins at midnight UTC. A time without an offset gets `default_offset`.
fn date(value: &Bson, default_offset: Option<Offset>) -> Option<Bson> {
    let Bson::String(text) = value else {
        return number(value).map(|milliseconds| DateTime::from_millis(milliseconds).into());
    };

    let pieces = Pieces::parse(text)
        .ok()
        .filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let offset = match pieces.time() {
        Some(_) => pieces.to_numeric_offset().or(default_offset)?,
        None => Offset::UTC,
    };

    // A `jiff::Timestamp` cannot hold 9999-12-31, which many applications store for "never".
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let since_epoch = local.duration_since(jiff::civil::date(1970, 1, 1).into()) - offset.duration_since(Offset::UTC);
    let milliseconds = since_epoch.as_nanos().div_euclid(1_000_000).try_into().ok()?;
    Some(DateTime::from_millis(milliseconds).into())
}

fn timestamp(arguments: &[Bson]) -> Option<Bson> {
    let (time, increment) = match arguments {
        [time, increment] => (time, increment),
        [Bson::Document(parts)] if parts.len() == 2 => (parts.get("t")?, parts.get("i")?),
        _ => return None,
    };
    Some(Bson::Timestamp(Timestamp {
        time: number(time)?,
        increment: number(increment)?,
    }))
}

fn binary(constructor: &str, arguments: &[Bson]) -> Option<Bson> {
    let (subtype, text) = match arguments {
        [Bson::Int32(subtype), Bson::String(text)] | [Bson::String(text), Bson::Int32(subtype)] => (*subtype, text),
        [Bson::String(text)] => (0, text),
        _ => return None,
    };
    let subtype = BinarySubtype::from(u8::try_from(subtype).ok()?);
    Some(Bson::Binary(match constructor {
        "HexData" => Binary {
            subtype,
            bytes: hex::decode(text).ok()?,
        },
        _ => Binary::from_base64(text, subtype).ok()?,
    }))
}

fn reference(arguments: &[Bson]) -> Option<Bson> {
    match arguments {
        [Bson::String(collection), id] => Some(doc! { "$ref": collection, "$id": id }.into()),
        [Bson::String(collection), id, Bson::String(db)] => {
            Some(doc! { "$ref": collection, "$id": id, "$db": db }.into())
        }
        _ => None,
    }
}

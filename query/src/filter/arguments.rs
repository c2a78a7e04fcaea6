//! Parses the arguments of operators that contain no further conditions.

use headwater_model::limits;
use headwater_oplog::raw::{Element, kind};

use super::predicate::{Bits, Predicate, bit};
use crate::QueryError;
use crate::error::{Result, at_most, invalid, quoted};
use crate::value;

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

/// The error for a wrong argument.
pub fn needs(operator: Element<'_>, what: &str) -> QueryError {
    invalid(format!("{} needs {what}", quoted(operator.name)))
}

pub fn list(operator: Element<'_>) -> Result<Vec<Element<'_>>> {
    value::members(operator.array().ok_or_else(|| needs(operator, "an array"))?)
}

pub fn types(operator: Element<'_>) -> Result<Predicate> {
    let wrong = || {
        needs(
            operator,
            &format!("one or more of: number, {}", TYPES.map(|(name, _)| name).join(", ")),
        )
    };
    let mut kinds = std::collections::BTreeSet::new();
    for given in operator.array().map_or(Ok(vec![operator]), value::members)? {
        if given.str() == Some("number") {
            kinds.extend([kind::DOUBLE, kind::INT32, kind::INT64, kind::DECIMAL128]);
            continue;
        }
        let is_given = |(name, kind): &(&str, u8)| {
            given.str() == Some(name) || value::integer(given) == Some(kind.cast_signed().into())
        };
        kinds.insert(TYPES.into_iter().find(is_given).ok_or_else(wrong)?.1);
    }
    if kinds.is_empty() {
        return Err(wrong());
    }
    Ok(Predicate::Type(kinds))
}

pub fn modulo(operator: Element<'_>) -> Result<Predicate> {
    let numbers: Vec<_> = list(operator)?.into_iter().map(value::truncated).collect();
    match numbers[..] {
        [Some(divisor), Some(remainder)] if divisor != 0 => Ok(Predicate::Modulo { divisor, remainder }),
        _ => Err(needs(operator, "[divisor, remainder] with a divisor other than 0")),
    }
}

pub fn size(operator: Element<'_>) -> Result<Predicate> {
    natural(operator)
        .map(Predicate::Size)
        .ok_or_else(|| needs(operator, "a 32-bit integer that is not negative"))
}

pub fn bits(operator: Element<'_>) -> Result<Bits> {
    // One position more than the limit is enough to refuse a mask.
    let most = limits::FILTER_MAX_CONDITIONS;
    let of_mask = |mask: &[u8]| {
        (0..mask.len() * 8)
            .filter(|at| bit(mask, *at) == Some(true))
            .take(most + 1)
            .collect()
    };
    let positions: Option<Vec<usize>> = match operator.kind {
        kind::ARRAY => list(operator)?.into_iter().map(natural).collect(),
        kind::BINARY => value::binary(operator).map(of_mask),
        _ => value::integer(operator)
            .filter(|mask| *mask >= 0)
            .map(|mask| of_mask(&mask.to_le_bytes())),
    };
    let positions =
        positions.ok_or_else(|| needs(operator, "a mask or an array of positions, none of them negative"))?;
    at_most(positions.len(), most, "bits in a mask")?;
    Ok(Bits {
        positions,
        all: operator.name.starts_with(b"$bitsAll"),
        set: operator.name.ends_with(b"Set"),
    })
}

fn natural(number: Element<'_>) -> Option<usize> {
    i32::try_from(value::integer(number)?).ok()?.try_into().ok()
}

//! Parses the arguments of operators that contain no further conditions.

use headwater_model::limits;
use headwater_oplog::raw::{Element, kind};

use super::predicate::{Bits, Predicate, bit};
use crate::error::{Result, check_limit};
use crate::value::{self, TYPES, argument_error, list};

pub fn types(operator: Element<'_>) -> Result<Predicate> {
    let invalid_type = || {
        argument_error(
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
        kinds.insert(TYPES.into_iter().find(is_given).ok_or_else(invalid_type)?.1);
    }

    if kinds.is_empty() {
        return Err(invalid_type());
    }
    Ok(Predicate::Type(kinds))
}

pub fn modulo(operator: Element<'_>) -> Result<Predicate> {
    let numbers: Vec<_> = list(operator)?.into_iter().map(value::truncated).collect();
    match numbers[..] {
        [Some(divisor), Some(remainder)] if divisor != 0 => Ok(Predicate::Modulo { divisor, remainder }),
        _ => Err(argument_error(
            operator,
            "[divisor, remainder] with a divisor other than 0",
        )),
    }
}

pub fn size(operator: Element<'_>) -> Result<Predicate> {
    non_negative_int32(operator)
        .map(Predicate::Size)
        .ok_or_else(|| argument_error(operator, "a 32-bit integer that is not negative"))
}

pub fn bits(operator: Element<'_>) -> Result<Bits> {
    // One position more than the limit is enough to reject a mask.
    let limit = limits::FILTER_MAX_CONDITIONS;
    let set_positions = |mask: &[u8]| {
        (0..mask.len() * 8)
            .filter(|at| bit(mask, *at) == Some(true))
            .take(limit + 1)
            .collect()
    };

    let positions: Option<Vec<usize>> = match operator.kind {
        kind::ARRAY => list(operator)?.into_iter().map(non_negative_int32).collect(),
        kind::BINARY => value::binary(operator).map(set_positions),
        _ => value::integer(operator)
            .filter(|mask| *mask >= 0)
            .map(|mask| set_positions(&mask.to_le_bytes())),
    };
    let positions =
        positions.ok_or_else(|| argument_error(operator, "a mask or an array of positions, none of them negative"))?;
    check_limit(positions.len(), limit, "bits in a mask")?;

    Ok(Bits {
        positions,
        all: operator.name.starts_with(b"$bitsAll"),
        set: operator.name.ends_with(b"Set"),
    })
}

fn non_negative_int32(number: Element<'_>) -> Option<usize> {
    i32::try_from(value::integer(number)?).ok()?.try_into().ok()
}

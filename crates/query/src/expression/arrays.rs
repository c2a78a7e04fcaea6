//! Operators for arrays, sets and documents.

use std::collections::BTreeMap;

use headwater_model::limits;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::kind;

use crate::Context;
use crate::error::{Result, check_limit, invalid};
use crate::owned::Value;
use crate::value::any;

/// The item of an array at a position. A negative position counts from the end.
pub fn item(array: &Value, position: i64) -> Result<Value> {
    let items = array.items()?;
    let index = if position < 0 {
        items.len() as i64 + position
    } else {
        position
    };
    let item = usize::try_from(index).ok().and_then(|index| items.get(index));
    Ok(item.cloned().unwrap_or_else(Value::missing))
}

/// `$slice`, with the arguments `[array, count]` or `[array, start, count]`.
pub fn slice(arguments: &[Value]) -> Result<Value> {
    let items = arguments[0].items()?;
    let first = arguments[1].small_integer()?;
    let (start, count) = match arguments.get(2).map(Value::small_integer).transpose()? {
        None => (first.min(0), first.abs()),
        Some(count @ 1..) => (first, count),
        Some(_) => return Err(invalid("the count must be above 0")),
    };

    let start = if start < 0 {
        (items.len() as i64 + start).max(0)
    } else {
        start
    };
    Value::array(items.into_iter().skip(start as usize).take(count as usize))
}

pub fn concat(arrays: &[Value]) -> Result<Value> {
    let bytes = arrays.iter().map(|array| array.bytes.len()).sum();
    check_limit(bytes, limits::BSON_MAX_BYTES, "bytes in a computed value")?;

    let items = arrays.iter().map(Value::items).collect::<Result<Vec<_>>>()?;
    Value::array(items.into_iter().flatten())
}

pub fn range(arguments: &[Value]) -> Result<Value> {
    let start = arguments[0].small_integer()?;
    let end = arguments[1].small_integer()?;
    let step = arguments.get(2).map_or(Ok(1), Value::small_integer)?;
    if step == 0 {
        return Err(invalid("the step is zero"));
    }

    let distance = ((end - start) * step.signum()).max(0).unsigned_abs();
    let count = distance.div_ceil(step.unsigned_abs()) as i64;
    // An item of a long array takes 13 bytes with its name.
    check_limit(count as usize, limits::BSON_MAX_BYTES / 13, "numbers in a $range")?;
    Value::array((0..count).map(|index| Value::narrowest(start + index * step)))
}

pub fn contains(array: &Value, wanted: &Value, context: &Context) -> Result<bool> {
    let wanted = wanted.bounds(&context.collation)?;
    any(array.items()?, |item| {
        Ok(item.bounds(&context.collation)?.compare(&wanted)?.is_eq())
    })
}

/// The first of each group of equal items.
pub fn set(array: &Value, context: &Context) -> Result<BTreeMap<DocumentKey, Value>> {
    let mut set = BTreeMap::new();
    for item in array.items()? {
        set.entry(item.key(&context.collation)?).or_insert(item);
    }
    Ok(set)
}

pub fn intersection(arrays: &[Value], context: &Context) -> Result<Value> {
    let mut sets = arrays.iter().map(|array| set(array, context));
    let mut common = sets.next().transpose()?.unwrap_or_default();
    for other in sets {
        let other = other?;
        common.retain(|key, _| other.contains_key(key));
    }
    Value::array(common.into_values())
}

/// The distinct items of the first array that the second lacks, in their order.
pub fn difference(pair: &[Value], context: &Context) -> Result<Vec<Value>> {
    let mut seen = set(&pair[1], context)?;
    let mut kept = Vec::new();
    for item in pair[0].items()? {
        if seen.insert(item.key(&context.collation)?, Value::null()).is_none() {
            kept.push(item);
        }
    }
    Ok(kept)
}

/// `$objectToArray`.
pub fn from_document(arguments: &[Value]) -> Result<Value> {
    let pair = |(name, value)| Value::document([("k", Value::from(&*String::from_utf8_lossy(name))), ("v", value)]);
    let pairs = arguments[0].fields()?.into_iter().map(pair);
    Value::array(pairs.collect::<Result<Vec<_>>>()?)
}

/// `$arrayToObject`.
pub fn to_document(arguments: &[Value]) -> Result<Value> {
    let mut pairs = Vec::new();
    for item in arguments[0].items()? {
        let pair = match item.kind {
            kind::DOCUMENT if item.fields()?.len() == 2 => vec![item.field("k")?, item.field("v")?],
            _ => item.items()?,
        };
        match &pair[..] {
            [name, value] if !value.is_missing() && !name.text()?.contains('\0') => {
                pairs.push((name.text()?.to_owned(), value.clone()))
            }
            _ => return Err(invalid("each item must be [name, value] or {k: name, v: value}")),
        }
    }
    merge_fields(pairs.iter().map(|(name, value)| (name.as_bytes(), value.clone())))
}

/// A document in which each name has its first position and its last value.
pub fn merge_fields<'a>(fields: impl IntoIterator<Item = (&'a [u8], Value)>) -> Result<Value> {
    let mut first_positions = BTreeMap::new();
    let mut merged = BTreeMap::new();
    for (position, (name, value)) in fields.into_iter().enumerate() {
        let first_position = *first_positions.entry(name).or_insert(position);
        merged.insert(first_position, (name, value));
    }
    Value::document(merged.into_values())
}

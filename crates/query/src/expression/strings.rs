//! Operators for strings.

use std::collections::BTreeSet;

use headwater_model::limits;
use headwater_oplog::raw::kind;

use super::convert;
use crate::error::{ON_A_SERVER, Result, check_limit, invalid, unsupported};
use crate::owned::Value;
use crate::value;

/// What `$trim` removes by default.
const SPACES: &str = "\0 \t\n\u{b}\u{c}\r\u{a0}\u{1680}\u{2000}\u{2001}\u{2002}\u{2003}\u{2004}\u{2005}\u{2006}\u{2007}\u{2008}\u{2009}\u{200a}";

/// The text of a value for the older operators, which also take null, numbers and dates.
pub fn coerce_to_string(value: &Value) -> Result<String> {
    match value.kind {
        _ if value.is_nullish() => Ok(String::new()),
        kind::INT32 | kind::INT64 | kind::DECIMAL128 | kind::DATE => {
            Ok(convert::to(kind::STRING, value)?.text()?.to_owned())
        }
        kind::DOUBLE | kind::TIMESTAMP | kind::SYMBOL | kind::CODE => Err(unsupported(
            format!("a {} in the place of a string", value.type_name()),
            "use $toString",
        )),
        _ => Ok(value.text()?.to_owned()),
    }
}

pub fn concat(parts: &[Value]) -> Result<Value> {
    let joined = parts.iter().map(Value::text).collect::<Result<String>>()?;
    Ok(joined.as_str().into())
}

pub fn substring_by_bytes(arguments: &[Value]) -> Result<Value> {
    let text = coerce_to_string(&arguments[0])?;
    let number = |value: &Value| value::truncated(value.element()).ok_or_else(|| value.type_error("a 64-bit number"));
    let start = non_negative(number(&arguments[1])?)?.min(text.len());
    // A negative count means all that follows.
    let count = usize::try_from(number(&arguments[2])?).unwrap_or(usize::MAX);

    let part = text.get(start..start.saturating_add(count).min(text.len()));
    part.map(Value::from)
        .ok_or_else(|| invalid("the range splits a character: use $substrCP"))
}

pub fn substring_by_characters(arguments: &[Value]) -> Result<Value> {
    let start = non_negative(arguments[1].small_integer()?)?;
    let count = non_negative(arguments[2].small_integer()?)?;
    let part: String = coerce_to_string(&arguments[0])?
        .chars()
        .skip(start)
        .take(count)
        .collect();
    Ok(part.as_str().into())
}

fn non_negative(number: i64) -> Result<usize> {
    usize::try_from(number).map_err(|_| invalid(format!("{number} is negative")))
}

/// The text to search for. MongoDB 8.3 also takes a pattern.
fn search_text(value: &Value) -> Result<&str> {
    match value.kind {
        kind::REGEX => Err(unsupported(
            "a regular expression in $split, $replaceOne or $replaceAll",
            ON_A_SERVER,
        )),
        _ => value.text(),
    }
}

pub fn split(pair: &[Value]) -> Result<Value> {
    match search_text(&pair[1])? {
        "" => Err(invalid("the separator is empty")),
        separator => Value::array(pair[0].text()?.split(separator).map(Value::from)),
    }
}

/// The ends of a text that are trimmed.
#[derive(Clone, Copy)]
pub enum Ends {
    Start,
    End,
    Both,
}

/// `$trim`, `$ltrim` and `$rtrim`, whose arguments are the text and the characters to remove.
pub fn trim(pair: &[Value], ends: Ends) -> Result<Value> {
    if pair.iter().any(|value| value.kind == kind::NULL) {
        return Ok(Value::null());
    }

    let characters = if pair[1].is_missing() { SPACES } else { pair[1].text()? };
    let removed: BTreeSet<char> = characters.chars().collect();
    let is_removed = |character: char| removed.contains(&character);

    let text = pair[0].text()?;
    let trimmed = match ends {
        Ends::Start => text.trim_start_matches(is_removed),
        Ends::End => text.trim_end_matches(is_removed),
        Ends::Both => text.trim_matches(is_removed),
    };
    Ok(trimmed.into())
}

pub fn replace(arguments: &[Value], max_count: usize) -> Result<Value> {
    let text = arguments[0].text()?;
    let old = search_text(&arguments[1])?;
    let new = arguments[2].text()?;

    let added = text.matches(old).take(max_count).count().saturating_mul(new.len());
    check_limit(added, limits::BSON_MAX_BYTES, "bytes in a computed value")?;
    Ok(text.replacen(old, new, max_count).as_str().into())
}

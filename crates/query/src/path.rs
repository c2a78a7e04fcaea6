//! Dotted paths. Filters, projections and sorts each have their own rules for arrays on a path.

use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError, Element, kind};

use crate::error::{Result, check_limit, invalid, quoted, unsupported};

/// The fields of a DBRef, which begin with `$` but are no operators.
pub const DBREF_FIELDS: [&[u8]; 3] = [b"$ref", b"$id", b"$db"];

/// The parts of a path in a filter, where any name is allowed.
pub fn parse(path: &[u8]) -> Result<Vec<String>> {
    if path.ends_with(b".") {
        // The server ignores the dot after an array, but not after a document.
        return Err(unsupported(format!("the final dot of {}", quoted(path)), "omit it"));
    }

    let parts = str::from_utf8(path).map_err(|_| BsonError::Text)?.split('.');
    check_limit(parts.clone().count(), limits::FILTER_MAX_DEPTH, "parts in a path")?;
    let positions = parts.clone().filter(|part| part.parse::<u32>().is_ok());
    check_limit(positions.count(), limits::FIELD_PATH_MAX_POSITIONS, "numbers in a path")?;
    Ok(parts.map(str::to_owned).collect())
}

/// The parts of a path in a projection or a sort.
pub fn parse_strictly(path: &[u8]) -> Result<Vec<String>> {
    let parts = parse(path)?;
    let is_operator = |part: &str| part.starts_with('$') && !DBREF_FIELDS.contains(&part.as_bytes());
    if parts
        .iter()
        .any(|part| part.is_empty() || part.contains('\0') || is_operator(part))
    {
        return Err(invalid(format!(
            "no part of the path {} may be empty, have a zero byte or begin with $",
            quoted(path)
        )));
    }
    Ok(parts)
}

/// The name of a field that a query creates.
pub fn field_name(name: &[u8]) -> Result<Vec<u8>> {
    match parse_strictly(name)?.len() {
        1 => Ok(name.to_vec()),
        _ => Err(invalid(format!("the name {} may not have a dot", quoted(name)))),
    }
}

/// A value on a path.
#[derive(Clone, Copy)]
pub struct Reached<'a> {
    pub value: Element<'a>,
    /// The parts of the path after the value. Only an array can have any.
    pub rest: &'a [String],
}

/// Follows a path to its end or to the first array. Returns `None` if the field is missing.
pub fn follow<'a>(mut document: &'a [u8], mut path: &'a [String]) -> Result<Option<Reached<'a>>> {
    while let Some((name, rest)) = path.split_first() {
        match raw::find(document, name)? {
            Some(value) if rest.is_empty() || value.kind == kind::ARRAY => return Ok(Some(Reached { value, rest })),
            Some(value) if value.kind == kind::DOCUMENT => {
                document = value.value;
                path = rest;
            }
            _ => break,
        }
    }
    Ok(None)
}

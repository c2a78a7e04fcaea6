//! The edits of an array.

use headwater_model::limits;

use super::{DiffError, Sub, next_depth};
use crate::raw::{self, BsonError, Element, Writer, kind};

/// The change of one element.
pub enum ArrayEdit<'a> {
    Value(Element<'a>),
    Sub(Sub<'a>),
}

/// The changes of an array, in ascending order of the index.
pub struct ArrayEdits<'a> {
    /// The new length of the array, if the diff sets one.
    length: Option<usize>,
    rest: raw::Elements<'a>,
    peeked: Option<Element<'a>>,
    /// The least index that the next change may have.
    min_index: usize,
}

impl<'a> ArrayEdits<'a> {
    /// Reads the beginning of an array diff.
    pub fn read(diff: &'a [u8]) -> Result<Self, DiffError> {
        let mut rest = raw::elements(diff);
        let head = rest.next().transpose()?;
        if head.and_then(|head| head.bool()) != Some(true) {
            return Err(DiffError::Grammar("an array diff must begin with a: true"));
        }

        let mut peeked = rest.next().transpose()?;
        let mut length = None;
        if let Some(field) = peeked
            && field.name == b"l"
        {
            let number = if field.kind == kind::INT32 {
                field.number()
            } else {
                None
            };
            let natural = number.and_then(|number| usize::try_from(number).ok());
            length = Some(natural.ok_or(DiffError::Grammar("the length of an array must be a natural int32"))?);
            peeked = rest.next().transpose()?;
        }

        Ok(ArrayEdits {
            length,
            rest,
            peeked,
            min_index: 0,
        })
    }

    /// The next change and its index.
    pub fn next(&mut self) -> Result<Option<(usize, ArrayEdit<'a>)>, DiffError> {
        let Some(element) = self.peeked.take() else {
            return Ok(None);
        };
        self.peeked = self.rest.next().transpose()?;

        let (&letter, digits) = element
            .name
            .split_first()
            .ok_or(DiffError::Grammar("an array edit without a name"))?;
        let edit = match letter {
            b'u' => ArrayEdit::Value(element),
            b's' => ArrayEdit::Sub(Sub::read(&element)?),
            _ => return Err(DiffError::Grammar("an unknown array edit")),
        };

        let index = parse_index(digits);
        let index = index.ok_or(DiffError::Grammar("an invalid array index"))?;
        if index < self.min_index || self.length.is_some_and(|length| index >= length) {
            return Err(DiffError::Grammar("array indexes out of order or beyond the length"));
        }
        self.min_index = index + 1;
        Ok(Some((index, edit)))
    }
}

/// Parses digits as the server does here, with leading zeros allowed; `None` from 2^31 on.
fn parse_index(digits: &[u8]) -> Option<usize> {
    let number: i32 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    digits[0].is_ascii_digit().then_some(number as usize)
}

/// Writes the changed array.
pub fn apply(out: &mut Vec<u8>, array: &[u8], diff: &[u8], depth: usize) -> Result<(), DiffError> {
    let inner_depth = next_depth(depth)?;
    let mut edits = ArrayEdits::read(diff)?;
    let length = edits.length;
    let mut edit = edits.next()?;
    let mut old = raw::elements(array);

    let writer = Writer::begin(out);
    for at in 0.. {
        let current = old.next().transpose()?;
        let is_within_array = length.map_or(current.is_some() || edit.is_some(), |length| at < length);
        if !is_within_array {
            break;
        }
        if out.len() > limits::BSON_MAX_BYTES {
            return Err(BsonError::TooLarge(out.len()).into());
        }

        let value = match &edit {
            Some((index, ArrayEdit::Value(value))) if *index == at => Some(*value),
            Some((index, ArrayEdit::Sub(sub))) if *index == at => {
                sub.apply(out, raw::decimal(at, &mut [0; 20]), current, inner_depth)?;
                edit = edits.next()?;
                continue;
            }
            _ => None,
        };
        if value.is_some() {
            edit = edits.next()?;
        }
        match value.or(current) {
            Some(value) => {
                raw::index(out, value.kind, at);
                out.extend_from_slice(value.value);
            }
            None => raw::index(out, kind::NULL, at),
        }
    }
    Ok(writer.end(out)?)
}

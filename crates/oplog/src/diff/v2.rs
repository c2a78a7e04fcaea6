//! `$v: 2` deltas, the update format of servers from 5.0 on (`docs/internals/oplog.md`, "Updates").
//!
//! ```text
//! diff      := { ["d": {name: any, …}], ["u": {name: value, …}], ["i": {name: value, …}], ["b": {name: binary diff, …}],
//!                ("s"+name : subdiff)* }
//! subdiff   := diff | arraydiff                       it is an arraydiff if the first name is "a"
//! arraydiff := { "a": true, ["l": int32], ("u"+index : value | "s"+index : subdiff)* }
//! ```

mod array;
mod document;

use headwater_model::limits;

use super::DiffError;
use crate::raw::{self, BsonError, Element, kind};

use array::{ArrayEdit, ArrayEdits};
use document::{Action, Edits};

/// Applies a delta to a document and returns the new one.
pub fn apply(document: &[u8], diff: &[u8]) -> Result<Vec<u8>, DiffError> {
    let mut out = Vec::with_capacity(document.len() + diff.len());
    Edits::read(diff)?.apply(&mut out, document, 0)?;
    Ok(out)
}

/// Whether the delta is valid. If so, [`apply`] can fail only because of size, a damaged document, or a change of `_id`.
pub fn check(diff: &[u8]) -> Result<(), DiffError> {
    check_document(diff, 0)
}

fn check_document(diff: &[u8], depth: usize) -> Result<(), DiffError> {
    let depth = next_depth(depth)?;
    for edit in &Edits::read(diff)?.all {
        match edit.action {
            Action::Sub(Sub::Document(inner)) => check_document(inner, depth)?,
            Action::Sub(Sub::Array(inner)) => check_array(inner, depth)?,
            _ => {}
        }
    }
    Ok(())
}

fn check_array(diff: &[u8], depth: usize) -> Result<(), DiffError> {
    let depth = next_depth(depth)?;
    let mut steps = ArrayEdits::read(diff)?;
    while let Some((_, edit)) = steps.next()? {
        match edit {
            ArrayEdit::Sub(Sub::Document(inner)) => check_document(inner, depth)?,
            ArrayEdit::Sub(Sub::Array(inner)) => check_array(inner, depth)?,
            ArrayEdit::Value(_) => {}
        }
    }
    Ok(())
}

fn next_depth(depth: usize) -> Result<usize, BsonError> {
    if depth >= limits::BSON_MAX_DEPTH {
        Err(BsonError::TooDeep)
    } else {
        Ok(depth + 1)
    }
}

/// A sub-diff; its first name shows of which kind it is.
#[derive(Clone, Copy)]
enum Sub<'a> {
    Document(&'a [u8]),
    Array(&'a [u8]),
}

impl<'a> Sub<'a> {
    fn read(element: &Element<'a>) -> Result<Self, DiffError> {
        let inner = element
            .document()
            .ok_or(DiffError::Grammar("a sub-diff is not an object"))?;
        let first = raw::elements(inner)
            .next()
            .ok_or(DiffError::Grammar("an empty sub-diff"))??;
        Ok(if first.name == b"a" {
            Sub::Array(inner)
        } else {
            Sub::Document(inner)
        })
    }

    /// Writes the element with its new value, or null if the old one does not exist or has another type.
    fn apply(self, out: &mut Vec<u8>, name: &[u8], old: Option<Element<'_>>, depth: usize) -> Result<(), DiffError> {
        match (self, old.map(|old| (old.kind, old.value))) {
            (Sub::Document(diff), Some((kind::DOCUMENT, value))) => {
                raw::name(out, kind::DOCUMENT, name);
                Edits::read(diff)?.apply(out, value, depth)
            }
            (Sub::Array(diff), Some((kind::ARRAY, value))) => {
                raw::name(out, kind::ARRAY, name);
                array::apply(out, value, diff, depth)
            }
            _ => {
                raw::name(out, kind::NULL, name);
                Ok(())
            }
        }
    }
}

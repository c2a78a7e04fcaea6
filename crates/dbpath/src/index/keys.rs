//! The entries that documents have in an index. Pure.
//!
//! | index | key | value |
//! |---|---|---|
//! | on `_id` | KeyString, `04` | record id, type bits |
//! | any other | KeyString of each field, `04`, record id | type bits |
//!
//! A *row* has, for each field of the index, what its path has reached. A row without an array gives one entry, and a row with
//! one gives a new row for each element. With the index `{"a.x": 1, b: 1}`, the document `{a: [{x: 1}, {x: 2}], b: 3}` has
//! the row (array `a`, 3), which expands to (1, 3) and (2, 3).

use headwater_oplog::key::hash;
use headwater_oplog::raw::{self, kind};

use super::sort::Entries;
use super::spec::{Field, Opaque, Order, UNKNOWN_FILTER};
use super::{IndexKeyError, KeyString, Multikey, Pattern};

const END: u8 = 4;

/// The entries of some documents.
pub struct Keys {
    pub entries: Entries,
    pub multikey: Multikey,
}

/// How far a path has led.
#[derive(Clone, Copy)]
enum Reached<'a> {
    Missing,
    /// The end of the path: a BSON type and the bytes of the value.
    Value(u8, &'a [u8]),
    /// An array, and the component of the path that names it.
    Array(&'a [u8], usize),
}

/// Follows a path through objects, from one of its components on.
#[inline]
fn follow<'a>(path: &[String], from: usize, mut kind: u8, mut value: &'a [u8]) -> Result<Reached<'a>, IndexKeyError> {
    for (component, name) in path.iter().enumerate().skip(from) {
        let found = if kind == kind::DOCUMENT {
            raw::find(value, name)?
        } else {
            None
        };
        match found {
            None => return Ok(Reached::Missing),
            Some(array) if array.kind == kind::ARRAY => return Ok(Reached::Array(array.value, component)),
            Some(next) => {
                kind = next.kind;
                value = next.value;
            }
        }
    }
    Ok(Reached::Value(kind, value))
}

/// Like [`follow`], and into each array that has the position that the path names next. A server treats an array without that
/// position as any other.
#[inline]
fn follow_positions<'a>(path: &[String], from: usize, kind: u8, value: &'a [u8]) -> Result<Reached<'a>, IndexKeyError> {
    let mut reached = follow(path, from, kind, value)?;
    while let Reached::Array(array, component) = reached
        && let Some(position) = path.get(component + 1)
        && position.bytes().all(|byte| byte.is_ascii_digit())
        && let Some(member) = raw::find(array, position)?
    {
        if member.kind == kind::ARRAY {
            return Err(IndexKeyError::Definition(
                "a position at which an array holds another array",
            ));
        }
        for other in raw::elements(array) {
            // If a member has a field with the name of the position, the path is ambiguous.
            if let Some(document) = other?.document()
                && raw::find(document, position)?.is_some()
            {
                return Err(IndexKeyError::Malformed);
            }
        }
        reached = follow(path, component + 2, member.kind, member.value)?;
    }
    Ok(reached)
}

/// Collects the entries of one index.
pub struct Generator<'a> {
    pattern: &'a Pattern,
    /// The most memory of the entries.
    budget: usize,
    /// One row of all fields for the document, and one for each array that is being walked.
    reached: Vec<Reached<'a>>,
    key: KeyString,
    value: Vec<u8>,
    pub keys: Keys,
}

impl<'a> Generator<'a> {
    pub fn new(pattern: &'a Pattern, budget: usize) -> Self {
        Generator {
            pattern,
            budget,
            reached: Vec::new(),
            key: KeyString::new(pattern.is_collated),
            value: Vec::new(),
            keys: Keys {
                entries: Entries::default(),
                multikey: pattern.fields.iter().map(|field| vec![0; field.path.len()]).collect(),
            },
        }
    }

    /// Adds the entries of one document. Equal elements of an array give a single entry.
    pub fn add(&mut self, document: &'a [u8], record_id: &[u8]) -> Result<(), IndexKeyError> {
        for path in &self.pattern.null_paths {
            if let Reached::Array(..) | Reached::Value(kind::UNDEFINED, _) = follow(path, 0, kind::DOCUMENT, document)?
            {
                return Err(UNKNOWN_FILTER);
            }
        }
        if let Some(filter) = &self.pattern.filter
            && !filter.matches(document).map_err(|_| UNKNOWN_FILTER)?
        {
            return Ok(());
        }
        if let Some(opaque) = &self.pattern.opaque {
            return self.require_no_key(opaque, document);
        }

        self.reached.clear();
        for field in &self.pattern.fields {
            self.reached
                .push(follow_positions(&field.path, 0, kind::DOCUMENT, document)?);
        }

        let first = self.keys.entries.count();
        self.expand(0, record_id)?;
        self.keys.entries.remove_repeats_from(first);
        Ok(())
    }

    /// Fails unless the document certainly has no key in an index whose keys only a server can compute.
    /// A server may mark an index as multikey for a document without a key, so no field may meet an array either.
    fn require_no_key(&self, opaque: &Opaque, document: &[u8]) -> Result<(), IndexKeyError> {
        let reached = |path: &[String]| follow(path, 0, kind::DOCUMENT, document);
        let is_missing = |path: &Vec<String>| matches!(reached(path), Ok(Reached::Missing));
        let is_flat = |field: &Field| matches!(reached(&field.path), Ok(Reached::Missing | Reached::Value(..)));
        let has_no_key = opaque
            .sources
            .as_ref()
            .is_some_and(|sources| sources.iter().all(is_missing));
        if has_no_key && self.pattern.fields.iter().all(is_flat) {
            Ok(())
        } else {
            Err(opaque.error.clone())
        }
    }

    /// Adds an entry for the row that begins at `row`, or for each member of the array in it. Paths through the same array
    /// advance together.
    fn expand(&mut self, row: usize, record_id: &[u8]) -> Result<(), IndexKeyError> {
        let array = self.reached[row..].iter().find_map(|reached| match reached {
            Reached::Array(array, _) => Some(*array),
            _ => None,
        });
        let Some(array) = array else {
            return self.emit(row, record_id);
        };

        let fields = &self.pattern.fields;
        let next_row = self.reached.len();
        if self.pattern.is_on_id || fields.iter().any(|field| field.order == Order::Hashed) {
            return Err(IndexKeyError::Malformed);
        }

        let members = raw::elements(array).map(|member| member.map(|member| (member.kind, member.value)));
        // An empty array has one key, `undefined`.
        let placeholder = (array == raw::EMPTY_DOCUMENT).then_some(Ok((kind::UNDEFINED, &[][..])));
        for member in members.chain(placeholder) {
            let (kind, value) = member?;
            for (number, field) in fields.iter().enumerate() {
                let next = match self.reached[row + number] {
                    // Two fields lead into different arrays, which MongoDB cannot index.
                    Reached::Array(other, _) if !std::ptr::eq(other, array) => return Err(IndexKeyError::Malformed),
                    Reached::Array(_, component) => {
                        self.keys.multikey[number][component] = 1;
                        follow_positions(&field.path, component + 1, kind, value)?
                    }
                    ended => ended,
                };
                self.reached.push(next);
            }
            self.expand(next_row, record_id)?;
            self.reached.truncate(next_row);
        }
        Ok(())
    }

    /// Encodes the entry for a row without arrays. A missing field counts as null.
    fn emit(&mut self, row: usize, record_id: &[u8]) -> Result<(), IndexKeyError> {
        let pattern = self.pattern;
        let row = &self.reached[row..];
        let key = &mut self.key;
        if pattern.is_sparse && row.iter().all(|reached| matches!(reached, Reached::Missing)) {
            return Ok(());
        }

        key.clear();
        for (field, reached) in pattern.fields.iter().zip(row) {
            let (kind, value) = match *reached {
                Reached::Value(kind, value) => (kind, value),
                _ => (kind::NULL, &[][..]),
            };
            let start = key.bytes.len();
            match field.order {
                Order::Hashed if pattern.is_collated => return Err(IndexKeyError::Collation),
                Order::Hashed => key.push(kind::INT64, &hash::of(kind, value)?.to_le_bytes())?,
                _ => key.push(kind, value)?,
            }
            if field.order == Order::Descending {
                key.invert_from(start);
            }
        }
        key.bytes.push(END);

        self.value.clear();
        if pattern.is_on_id {
            self.value.extend_from_slice(record_id);
        } else {
            key.bytes.extend_from_slice(record_id);
        }
        key.write_type_bits(&mut self.value);

        let entries = &mut self.keys.entries;
        entries.push(&key.bytes, &self.value).ok_or(IndexKeyError::Size)?;
        if entries.memory() > self.budget {
            return Err(IndexKeyError::Size);
        }
        Ok(())
    }
}

//! The changes on one level of a document.
//!
//! A diff has *sections*: `d` deletes fields, `u` updates them in place, `i` inserts them at the end, `b` patches binary values,
//! and `s` followed by the name of a field has the diff for the document or array in that field.
//!
//! ```text
//! document  {a: 1, b: 2, c: {x: 3}}
//! diff      {d: {a: false}, u: {b: 5}, i: {e: 6}, sc: {u: {x: 4}}}
//! result    {b: 5, c: {x: 4}, e: 6}
//! ```

use std::cell::Cell;

use super::{DiffError, Sub, next_depth};
use crate::key::DocumentKey;
use crate::raw::{self, Element, Writer, kind};

/// What to do with one field.
#[derive(Clone, Copy)]
pub enum Action<'a> {
    Delete,
    Update(Element<'a>),
    Insert(Element<'a>),
    Binary(Binary<'a>),
    Sub(Sub<'a>),
}

/// The change of one field.
pub struct Edit<'a> {
    name: &'a [u8],
    pub action: Action<'a>,
    /// Set when an update has found its field. An update that finds none is appended.
    found: Cell<bool>,
}

/// The changes on one level, in the order of the diff.
pub struct Edits<'a> {
    pub all: Vec<Edit<'a>>,
    /// Positions in `all`, sorted by name. Empty if there are so few changes that a linear search is faster.
    by_name: Vec<u32>,
}

/// Up to this many changes, a linear search is faster than a binary one.
const LINEAR_SEARCH_MAX: usize = 12;

/// The sections of a diff, in the order in which they must come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Delete,
    Update,
    Insert,
    Binary,
    /// The only section that may repeat.
    Sub,
}

impl<'a> Edits<'a> {
    /// Reads one level. Of sub-diffs, only the kind is determined.
    pub fn read(diff: &'a [u8]) -> Result<Self, DiffError> {
        let mut edits = Edits {
            all: Vec::new(),
            by_name: Vec::new(),
        };

        let mut previous: Option<Section> = None;
        for section in raw::elements(diff) {
            let section = section?;
            let current = match section.name {
                b"d" => Section::Delete,
                b"u" => Section::Update,
                b"i" => Section::Insert,
                b"b" => Section::Binary,
                [b's', ..] => Section::Sub,
                _ => return Err(DiffError::Grammar("an unknown section")),
            };
            if current != Section::Sub && previous.is_some_and(|previous| current <= previous) {
                return Err(DiffError::Grammar("sections out of order"));
            }
            previous = Some(current);

            if current == Section::Sub {
                edits.add(&section.name[1..], Action::Sub(Sub::read(&section)?));
                continue;
            }

            let fields = section
                .document()
                .ok_or(DiffError::Grammar("a section is not an object"))?;
            for field in raw::elements(fields) {
                let field = field?;
                let action = match current {
                    Section::Delete => Action::Delete,
                    Section::Update => Action::Update(field),
                    Section::Insert => Action::Insert(field),
                    _ => Action::Binary(Binary::read(field)?),
                };
                edits.add(field.name, action);
            }
        }

        if previous.is_none() {
            return Err(DiffError::Grammar("no section"));
        }
        edits.build_index()
    }

    fn add(&mut self, name: &'a [u8], action: Action<'a>) {
        self.all.push(Edit {
            name,
            action,
            found: Cell::new(false),
        });
    }

    /// Fills `by_name` if there are many changes, and rejects a name that occurs twice.
    fn build_index(mut self) -> Result<Self, DiffError> {
        let has_duplicate = if self.all.len() <= LINEAR_SEARCH_MAX {
            let repeats_name =
                |(at, edit): (usize, &Edit<'_>)| self.all[..at].iter().any(|other| other.name == edit.name);
            self.all.iter().enumerate().any(repeats_name)
        } else {
            self.by_name = (0..self.all.len() as u32).collect();
            self.by_name.sort_unstable_by_key(|&at| self.all[at as usize].name);
            self.by_name
                .windows(2)
                .any(|pair| self.all[pair[0] as usize].name == self.all[pair[1] as usize].name)
        };
        if has_duplicate {
            Err(DiffError::Grammar("a name occurs twice"))
        } else {
            Ok(self)
        }
    }

    fn find(&self, name: &[u8]) -> Option<&Edit<'a>> {
        if self.by_name.is_empty() {
            return self.all.iter().find(|edit| edit.name == name);
        }
        let at = self
            .by_name
            .binary_search_by_key(&name, |&at| self.all[at as usize].name)
            .ok()?;
        Some(&self.all[self.by_name[at] as usize])
    }

    /// Writes the changed document.
    pub fn apply(&self, out: &mut Vec<u8>, document: &[u8], depth: usize) -> Result<(), DiffError> {
        let inner_depth = next_depth(depth)?;
        let writer = Writer::begin(out);
        for field in raw::elements(document) {
            let field = field?;
            match self.find(field.name) {
                None => raw::element(out, field),
                Some(edit) => edit.apply(out, field, inner_depth)?,
            }
        }

        for edit in &self.all {
            match edit.action {
                Action::Update(field) if !edit.found.get() => raw::element(out, field),
                Action::Insert(field) => raw::element(out, field),
                _ => {}
            }
        }
        Ok(writer.end(out)?)
    }
}

impl Edit<'_> {
    fn apply(&self, out: &mut Vec<u8>, old: Element<'_>, depth: usize) -> Result<(), DiffError> {
        // The server restores a deleted `_id` and rejects a changed one. Depth 1 is the document itself.
        let is_id = depth == 1 && old.name == b"_id";
        match self.action {
            Action::Delete if is_id => raw::element(out, old),
            // An insert moves an existing field to the end, where `Edits::apply` writes it.
            Action::Delete | Action::Insert(_) => {}
            Action::Update(field) => {
                if is_id && DocumentKey::of_id(field.kind, field.value)? != DocumentKey::of_id(old.kind, old.value)? {
                    return Err(DiffError::Id);
                }
                raw::element(out, field);
                self.found.set(true);
            }
            Action::Binary(binary) => binary.apply(out, old),
            Action::Sub(sub) => sub.apply(out, old.name, Some(old), depth)?,
        }
        Ok(())
    }
}

/// `{o: offset, d: BinData}`: keep the first `o` bytes and append `d`.
#[derive(Clone, Copy)]
pub struct Binary<'a> {
    offset: usize,
    data: &'a [u8],
}

impl<'a> Binary<'a> {
    fn read(field: Element<'a>) -> Result<Self, DiffError> {
        const SHAPE: DiffError = DiffError::Grammar("a binary diff without offset or data");
        let diff = field.document().ok_or(SHAPE)?;
        let offset = raw::find(diff, "o")?.and_then(|offset| offset.number());
        let offset = offset.and_then(|offset| usize::try_from(offset).ok()).ok_or(SHAPE)?;
        let data = raw::find(diff, "d")?.filter(|data| data.kind == kind::BINARY);
        let data = data.and_then(|data| data.value.get(5..)).ok_or(SHAPE)?;
        Ok(Binary { offset, data })
    }

    /// An old value that does not fit stays as it is. A time-series bucket can be compressed again with fewer bytes, so
    /// an initial sync may apply a delta to a later and shorter value. Since every later delta changes what is there, a
    /// null would lose the column permanently.
    fn apply(self, out: &mut Vec<u8>, old: Element<'_>) {
        // A binary value has four bytes of length and one of subtype before its data.
        let kept = match old.value.split_first_chunk::<5>() {
            Some((head, bytes)) if old.kind == kind::BINARY => bytes.get(..self.offset).map(|kept| (head[4], kept)),
            _ => None,
        };
        let Some((subtype, kept)) = kept else {
            raw::element(out, old);
            return;
        };

        raw::name(out, kind::BINARY, old.name);
        out.extend_from_slice(&((kept.len() + self.data.len()) as u32).to_le_bytes());
        out.push(subtype);
        out.extend_from_slice(kept);
        out.extend_from_slice(self.data);
    }
}

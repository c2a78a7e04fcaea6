//! Rewrites the masked values of a raw document. Pure.
//!
//! The paths of a rule's masks form a tree. A `Pass` walks the document along that tree, copies the fields that it lacks, and
//! rewrites those at its leaves. Arrays do not count in a path: `a.b` also masks each `b` in `{a: [{b: 1}, {b: 2}]}`.

use std::collections::BTreeSet;

use bson::{Bson, RawDocument, rawdoc};
use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError, Element, Writer, kind};
use headwater_protocol::admin::{Mask, MaskKind};

use super::named::type_name;
use super::path::{ANY, names};
use super::pseudonym::Key;

enum Action {
    Remove,
    /// With a document that has the value as its only field.
    Set(Vec<u8>),
    Hash,
    Email,
}

/// A node in the tree of masked paths. The masks `a.b` and `a.c` give the field `a` a `Fields` node with two `Value` leaves.
enum Node {
    /// The whole value is masked, by the mask with this index in `Masks::all`.
    Value(usize, Action),
    /// Some fields inside the value are masked.
    Fields(Fields),
}

type Fields = Vec<(Vec<u8>, Node)>;

/// The masks of one rule.
pub(super) struct Masks {
    fields: Fields,
    key: Key,
    pub all: Vec<Mask>,
}

/// What one mask has met.
#[derive(Clone, Debug, Default)]
pub(super) struct Matches {
    /// Whether any document has its path.
    pub is_found: bool,
    /// The values that it has replaced or removed.
    pub changed: u64,
    /// The types of the values that `set` has replaced, other than null.
    pub replaced: BTreeSet<u8>,
    /// Whether it has given an integer a pseudonym.
    pub has_integers: bool,
    /// The first result, for people.
    pub example: Option<String>,
}

/// Why a document cannot be masked.
pub(super) enum MaskError {
    /// The mask with this number has met a value of this type.
    Type(usize, u8),
    /// Its path leads into a value of this type, which would stay as it is.
    Path(usize, u8),
    Malformed,
}

impl From<BsonError> for MaskError {
    fn from(_: BsonError) -> MaskError {
        MaskError::Malformed
    }
}

/// Adds a mask to the tree of fields. `None` if its path overlaps that of another mask.
fn insert(fields: &mut Fields, path: &[&str], leaf: Node) -> Option<()> {
    let (name, rest) = path.split_first()?;
    let known = fields.iter().position(|(known, _)| known == name.as_bytes());
    // A field takes one branch, so `*` beside a name would miss that field.
    if fields
        .iter()
        .any(|(other, _)| (other == ANY.as_bytes()) != (*name == ANY))
    {
        return None;
    }

    if rest.is_empty() {
        if known.is_some() {
            return None;
        }
        fields.push((name.as_bytes().into(), leaf));
        return Some(());
    }

    let index = known.unwrap_or_else(|| {
        fields.push((name.as_bytes().into(), Node::Fields(Vec::new())));
        fields.len() - 1
    });
    match &mut fields[index].1 {
        Node::Fields(inner) => insert(inner, rest, leaf),
        Node::Value(..) => None,
    }
}

/// The masks of a field. A field name with dots counts as a path too, since its writer may have meant that.
fn find<'a>(fields: &'a Fields, name: &[u8]) -> Option<&'a Node> {
    if let [(only, node)] = &fields[..]
        && only == ANY.as_bytes()
    {
        return Some(node);
    }

    fields
        .iter()
        .find_map(|(known, node)| match (name.strip_prefix(&known[..])?, node) {
            ([], _) | ([b'.', ..], Node::Value(..)) => Some(node),
            ([b'.', rest @ ..], Node::Fields(inner)) => find(inner, rest),
            _ => None,
        })
}

/// The number of the first mask below these fields, for an error message.
fn first_mask(fields: &Fields) -> usize {
    match fields.first() {
        Some((_, Node::Value(number, _))) => *number,
        Some((_, Node::Fields(inner))) => first_mask(inner),
        None => 0,
    }
}

impl Masks {
    pub fn new(all: &[Mask], key: Key) -> Result<Masks, String> {
        let mut fields = Fields::new();
        for (number, Mask { path, with, .. }) in all.iter().enumerate() {
            let action = match with {
                MaskKind::Remove => Action::Remove,
                MaskKind::Hash => Action::Hash,
                MaskKind::Email => Action::Email,
                MaskKind::Set(text) => {
                    let value =
                        headwater_query::parse_value(text).map_err(|error| format!("the value for {path}: {error}"))?;
                    Action::Set(rawdoc! { "": value }.into_bytes())
                }
            };
            insert(&mut fields, &names(path)?, Node::Value(number, action))
                .ok_or_else(|| format!("{path} overlaps the path of another mask; use the wider path, or * in both"))?;
        }
        Ok(Masks {
            fields,
            key,
            all: all.to_vec(),
        })
    }

    /// Appends a masked document. `matches` has an entry for each mask. A spared document gets only the masks of `_id`, so that
    /// masked references still find it.
    pub fn write(
        &self,
        out: &mut Vec<u8>,
        document: &[u8],
        is_spared: bool,
        matches: &mut [Matches],
    ) -> Result<(), MaskError> {
        let mut pass = Pass {
            key: &self.key,
            is_spared,
            out,
            matches,
        };
        pass.write_document(document, &self.fields, 0)
    }

    /// An error for people, without the value.
    pub fn explain(&self, error: &MaskError) -> String {
        match *error {
            MaskError::Type(number, kind) => {
                let (mask, takes) = match self.all[number].with {
                    MaskKind::Email => ("email", "strings"),
                    _ => ("hash", "strings, integers, ObjectIds and UUIDs"),
                };
                let path = &self.all[number].path;
                let kind = type_name(kind);
                format!("{path} has a value of type {kind}, and the mask {mask} takes only {takes}; use set or remove")
            }
            MaskError::Path(number, kind) => format!(
                "the path {} leads into a value of type {}, which would stay unmasked; mask the field that has this value",
                self.all[number].path,
                type_name(kind)
            ),
            MaskError::Malformed => "a document cannot be read; run `headwater verify data NAME`".to_owned(),
        }
    }
}

/// The state of masking one document.
struct Pass<'a> {
    key: &'a Key,
    is_spared: bool,
    out: &'a mut Vec<u8>,
    matches: &'a mut [Matches],
}

impl Pass<'_> {
    fn write_document(&mut self, document: &[u8], fields: &Fields, depth: usize) -> Result<(), MaskError> {
        let writer = Writer::begin(self.out);
        for field in raw::elements(document) {
            let field = field?;
            let is_spared = self.is_spared && depth == 0 && field.name != b"_id";
            match find(fields, field.name) {
                Some(node) if !is_spared => self.write_value(field, node, depth + 1)?,
                _ => raw::element(self.out, field),
            }
        }
        Ok(writer.end(self.out)?)
    }

    /// Writes a field, or an element of an array.
    fn write_value(&mut self, value: Element<'_>, node: &Node, depth: usize) -> Result<(), MaskError> {
        if depth > 2 * limits::BSON_MAX_DEPTH {
            return Err(MaskError::Malformed);
        }
        if let Node::Value(number, _) = node {
            self.matches[*number].is_found = true;
        }

        let start = self.out.len();
        // An arm that masks this very value gives the number of its mask, to be counted below. The others return.
        let number = match (node, value.kind) {
            (Node::Value(number, Action::Remove), _) => number,
            (Node::Value(number, Action::Set(holder)), _) => {
                let new = raw::elements(holder).next().ok_or(MaskError::Malformed)??;
                raw::name(self.out, new.kind, value.name);
                self.out.extend_from_slice(new.value);
                if !matches!(value.kind, kind::NULL | kind::UNDEFINED) {
                    self.matches[*number].replaced.insert(value.kind);
                }
                number
            }
            // These say nothing about a person.
            (_, kind::NULL | kind::UNDEFINED) => {
                raw::element(self.out, value);
                return Ok(());
            }
            (_, kind::ARRAY) => {
                raw::name(self.out, value.kind, value.name);
                let writer = Writer::begin(self.out);
                for element in raw::elements(value.value) {
                    self.write_value(element?, node, depth + 1)?;
                }
                return Ok(writer.end(self.out)?);
            }
            (Node::Fields(fields), kind::DOCUMENT) => {
                raw::name(self.out, value.kind, value.name);
                return self.write_document(value.value, fields, depth);
            }
            (Node::Fields(fields), other) => return Err(MaskError::Path(first_mask(fields), other)),
            (Node::Value(number, action), _) => {
                raw::name(self.out, value.kind, value.name);
                let written = match action {
                    Action::Email => self.key.write_address(self.out, value),
                    _ => self.key.write(self.out, value),
                };
                written.ok_or(MaskError::Type(*number, value.kind))?;
                self.matches[*number].has_integers |= matches!(value.kind, kind::INT32 | kind::INT64 | kind::DOUBLE);
                number
            }
        };

        let matches = &mut self.matches[*number];
        matches.changed += 1;
        matches.example.get_or_insert_with(|| display_value(&self.out[start..]));
        Ok(())
    }
}

/// The value of a field that was just written.
fn display_value(field: &[u8]) -> String {
    // Wrap the field in a document: four bytes of length, the field, and a final zero.
    let holder = [&(field.len() as u32 + 5).to_le_bytes(), field, &[0]].concat();
    let first = RawDocument::from_bytes(&holder)
        .ok()
        .and_then(|holder| holder.iter().next()?.ok());
    let value = first.and_then(|(_, value)| Bson::try_from(value).ok());
    value.map_or_else(|| "removed".to_owned(), |value| value.to_string())
}

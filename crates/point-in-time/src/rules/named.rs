//! The paths that a rule names, the types that it compares them with, and the types that documents have there. Pure.
//!
//! [`Comparisons`] reads a filter, and [`NamedPath::observe`] reads the documents. `doubts` compares the results to find
//! mistakes:
//!
//! ```text
//! filter    {owner: "64f0…"}             owner is compared with String
//! document  {owner: ObjectId("64f0…")}   owner is seen as ObjectId, so the filter can never match
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bson::spec::ElementType;
use headwater_oplog::raw::{self, Element, kind};

use super::path::ANY;

/// The name of a BSON type, for people.
pub(super) fn type_name(kind: u8) -> String {
    ElementType::from(kind).map_or_else(String::new, |kind| format!("{kind:?}"))
}

/// A type as comparisons see it: values of two of these are never equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueType {
    Null,
    Number,
    String,
    Array,
    /// With its subtype, since the UUIDs of old drivers have another one.
    Binary(u8),
    Other(u8),
}

pub(super) type Types = BTreeSet<ValueType>;

impl ValueType {
    fn of(value: Element<'_>) -> ValueType {
        match value.kind {
            kind::NULL | kind::UNDEFINED => ValueType::Null,
            kind::INT32 | kind::INT64 | kind::DOUBLE | kind::DECIMAL128 => ValueType::Number,
            kind::STRING | kind::SYMBOL | kind::REGEX => ValueType::String,
            kind::ARRAY => ValueType::Array,
            // The subtype follows the four bytes of the length.
            kind::BINARY => ValueType::Binary(value.value.get(4).copied().unwrap_or_default()),
            other => ValueType::Other(other),
        }
    }

    /// Null and an array do not show what a field is meant to hold. The elements of an array count by themselves.
    pub fn is_significant(self) -> bool {
        !matches!(self, ValueType::Null | ValueType::Array)
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueType::Binary(4) => f.write_str("UUID"),
            ValueType::Binary(subtype) => write!(f, "BinData({subtype})"),
            ValueType::Other(kind) => f.write_str(&type_name(*kind)),
            plain => write!(f, "{plain:?}"),
        }
    }
}

/// The key of a rule that names a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    /// Selects the documents that are kept.
    Filter,
    /// Selects the documents that are exempt from the masks.
    Spare,
    /// Lists the fields that are kept.
    Only,
    /// Lists the values that are replaced or removed.
    Mask,
}

impl Section {
    pub fn key(self) -> &'static str {
        match self {
            Section::Filter => "filter",
            Section::Spare => "spare",
            Section::Only => "only",
            Section::Mask => "mask",
        }
    }
}

/// A path in a rule.
pub(super) struct NamedPath {
    pub section: Section,
    pub path: String,
    /// The types of the values that it is compared with.
    pub compared: Types,
    pub may_be_absent: bool,
}

impl NamedPath {
    /// Adds the types that a document has at this path, unless `seen` already shows that the path and all compared types exist.
    pub fn observe(&self, document: &[u8], seen: &mut Types) {
        if seen.is_empty() || !self.compared.is_subset(seen) {
            self.search_fields(document, self.path.as_bytes(), seen);
        }
    }

    fn search_fields(&self, document: &[u8], path: &[u8], seen: &mut Types) {
        for field in fields_of(document) {
            if let Some(rest) = self.rest_after(field.name, path) {
                self.search(field, rest, seen);
            }
        }
    }

    /// Adds the types that the remaining `path` leads to within a value.
    fn search(&self, value: Element<'_>, path: &[u8], seen: &mut Types) {
        if path.is_empty() {
            seen.insert(ValueType::of(value));
        } else if let Some(document) = value.document() {
            self.search_fields(document, path, seen);
        }

        let Some(array) = value.array() else { return };
        for element in fields_of(array) {
            self.search(element, path, seen);
        }
        // Only in filters can a number be an index into an array, as in `tags.0`.
        if matches!(self.section, Section::Filter | Section::Spare) {
            self.search_fields(array, path, seen);
        }
    }

    /// What is left of a path behind a field, if it leads there.
    fn rest_after<'a>(&self, name: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
        if self.section != Section::Mask {
            return if name.contains(&b'.') {
                None
            } else {
                strip_path_prefix(path, name)
            };
        }

        // A mask treats a field name with dots as a path. So the mask `a` covers a field named `a.b`.
        if strip_path_prefix(name, path).is_some() {
            return Some(&[]);
        }
        // Otherwise the path must begin with the name, or with the wildcard.
        strip_path_prefix(path, name).or_else(|| strip_path_prefix(path, ANY.as_bytes()))
    }
}

fn strip_path_prefix<'a>(path: &'a [u8], start: &[u8]) -> Option<&'a [u8]> {
    match path.strip_prefix(start)? {
        [] => Some(&[]),
        [b'.', rest @ ..] => Some(rest),
        _ => None,
    }
}

/// The fields of a document. A malformed document ends early here, and fails where it is filtered or written.
fn fields_of(document: &[u8]) -> impl Iterator<Item = Element<'_>> {
    raw::elements(document).flatten()
}

/// The fields of a document or the elements of an array; nothing for other values.
fn children_of(value: Element<'_>) -> impl Iterator<Item = Element<'_>> {
    value.document().or(value.array()).into_iter().flat_map(fields_of)
}

/// The paths of a filter, each with the types that it is compared with.
#[derive(Default)]
pub(super) struct Comparisons(pub BTreeMap<String, Types>);

impl Comparisons {
    /// The filter must be valid.
    pub fn of(filter: &[u8]) -> Comparisons {
        let mut all = Comparisons::default();
        for clause in fields_of(filter) {
            all.add_clause("", clause);
        }
        all
    }

    fn add_path(&mut self, path: &str) {
        self.0.entry(path.to_owned()).or_default();
    }

    /// The types that a path is compared with. Records the path if it is new.
    fn types_at(&mut self, path: &str) -> &mut Types {
        self.0.entry(path.to_owned()).or_default()
    }

    /// A field or an operator that applies to the values at `path`, which is empty for the whole document.
    fn add_clause(&mut self, path: &str, clause: Element<'_>) {
        match clause.name {
            b"$and" | b"$or" | b"$nor" => {
                for inner in children_of(clause).flat_map(children_of) {
                    self.add_clause(path, inner);
                }
            }
            b"$elemMatch" => {
                self.types_at(path).insert(ValueType::Array);
                children_of(clause).for_each(|inner| self.add_clause(path, inner));
            }
            b"$expr" => self.add_expression(clause),
            b"$eq" | b"$ne" | b"$lt" | b"$lte" | b"$gt" | b"$gte" | b"$regex" => self.add_operand(path, clause),
            b"$in" | b"$nin" | b"$all" | b"$mod" => {
                children_of(clause).for_each(|member| self.add_condition(path, member))
            }
            b"$not" => self.add_condition(path, clause),
            b"$size" => _ = self.types_at(path).insert(ValueType::Array),
            name if is_operator(name) => {}
            name => self.add_condition(&join_path(path, name), clause),
        }
    }

    /// Adds what a filter has after a path: operators as in `{$gt: 1}`, or a value that must be equal.
    fn add_condition(&mut self, path: &str, condition: Element<'_>) {
        if has_operators(condition) {
            self.add_path(path);
            children_of(condition).for_each(|operator| self.add_clause(path, operator));
        } else {
            self.add_operand(path, condition);
        }
    }

    /// Adds a constant that `path` is compared with, and the values within it.
    fn add_operand(&mut self, path: &str, value: Element<'_>) {
        let types = self.types_at(path);
        // Null also matches a missing field, and the two bounds compare with every type.
        if !matches!(value.kind, kind::NULL | kind::MIN_KEY | kind::MAX_KEY) {
            types.insert(ValueType::of(value));
        }

        for part in children_of(value) {
            match value.kind {
                kind::ARRAY => self.add_operand(path, part),
                _ => self.add_operand(&join_path(path, part.name), part),
            }
        }
    }

    /// Adds the paths and comparisons of an aggregation expression within `$expr`.
    fn add_expression(&mut self, expression: Element<'_>) {
        if expression.name == b"$literal" {
            return;
        }
        if let Some(path) = field_path(expression) {
            self.add_path(path);
        }

        let arguments = Vec::from_iter(children_of(expression));
        match (expression.name, &arguments[..]) {
            (b"$eq" | b"$ne" | b"$lt" | b"$lte" | b"$gt" | b"$gte" | b"$cmp", &[one, other]) => {
                // Either side may be the path.
                self.compare(one, other);
                self.compare(other, one);
            }
            (b"$in", &[value, list]) if list.kind == kind::ARRAY => {
                children_of(list).for_each(|member| self.compare(value, member));
            }
            // In `{$in: [5, "$tags"]}`, the list is the path and the value is the constant.
            (b"$in", &[value, list]) => self.compare(list, value),
            _ => {}
        }
        for argument in arguments {
            self.add_expression(argument);
        }
    }

    /// Notes a comparison of two expressions, if they are a path and a constant.
    fn compare(&mut self, field: Element<'_>, value: Element<'_>) {
        let is_computed = children_of(value).next().is_some() || value.str().is_some_and(|text| text.starts_with('$'));
        if !is_computed && let Some(path) = field_path(field) {
            self.add_operand(path, value);
        }
    }
}

/// The fields of a DBRef begin with `$` too.
fn is_operator(name: &[u8]) -> bool {
    name.starts_with(b"$") && !matches!(name, b"$ref" | b"$id" | b"$db")
}

fn has_operators(value: Element<'_>) -> bool {
    children_of(value).next().is_some_and(|first| is_operator(first.name))
}

fn join_path(path: &str, name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name);
    if path.is_empty() {
        name.into_owned()
    } else {
        format!("{path}.{name}")
    }
}

/// The path that an expression such as `"$a.b"` reads.
fn field_path(expression: Element<'_>) -> Option<&str> {
    let text = expression.str()?;
    match text.strip_prefix("$$") {
        Some(variable) => variable.strip_prefix("ROOT.").or(variable.strip_prefix("CURRENT.")),
        None => text.strip_prefix('$'),
    }
}

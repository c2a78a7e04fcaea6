//! Looks for excluded people in what a restore keeps. Pure.
//!
//! A list is *excluding* if a filter negates it, as `{user: {$nin: List('erased')}}` does. Its ids are then looked for at every path
//! of every kept document, whatever its rule, and also in another type: a number as text, or an ObjectId as its hexadecimal digits.
//!
//! A number may be a price elsewhere, and some collections keep erased people on purpose. So a *sighting* is only certain at the very
//! path of a filter that excludes without a condition, in a collection that its rule matches.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use bson::{Bson, Decimal128, rawdoc};
use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, kind};
use headwater_protocol::admin::RestoreRules;
use headwater_query::{parse_document_with, parse_value};

use super::path::ANY;
use crate::naming::Pattern;

/// How many uncertain sightings of a collection are kept. Its documents may have any number of fields.
const PATHS_KEPT: usize = 4;
/// No id is longer, so that longer texts need not be copied.
const ID_MAX_BYTES: usize = 320;

/// A list in a filter that leaves its ids out.
struct Exclusion {
    /// The number of its rule.
    rule: usize,
    list: String,
    path: String,
    /// Whether no other condition can keep such a document.
    is_absolute: bool,
}

/// The excluding lists of a file.
#[derive(Default)]
pub(super) struct Excluded {
    exclusions: Vec<Exclusion>,
    /// The comparable forms of the ids, by list.
    ids: BTreeMap<String, BTreeSet<Vec<u8>>>,
}

/// A path at which kept documents have an id of a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sighting {
    list: String,
    path: String,
}

/// What is known of one collection.
#[derive(Clone, Debug, Default)]
pub(super) struct Watch {
    /// The lists and paths at which a sighting is certain.
    forbidden: BTreeSet<Sighting>,
    /// For a time series, the name of `meta`. Its other values are compressed.
    meta_field: Option<String>,
    certain: BTreeSet<Sighting>,
    /// These have only the first name of their path, since a later one may be the key of a map.
    uncertain: BTreeSet<Sighting>,
    /// Whether all its documents were looked at.
    pub is_whole: bool,
}

/// Which paths of a document are looked at.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Paths {
    /// For a document that is written as it is.
    All,
    /// For one before its masks, which hide an id but leave the document of that person.
    Forbidden,
    /// For one after its masks. A pseudonym may equal the id of somebody else.
    Others,
}

impl Excluded {
    /// The rules must be valid.
    pub fn of(rules: &RestoreRules) -> Excluded {
        // Code cannot be compared with, so it marks the place of a list.
        let mark = |function: &str, arguments: &[Bson]| match (function, arguments) {
            ("List", [Bson::String(name)]) => Some(Ok(Bson::JavaScriptCode(name.clone()))),
            ("DaysAgo", _) => Some(Ok(Bson::Null)),
            _ => None,
        };

        let mut excluded = Excluded::default();
        for (rule, text) in rules
            .rules
            .iter()
            .enumerate()
            .filter_map(|(number, rule)| Some((number, rule.filter.as_ref()?)))
        {
            let Ok(filter) = parse_document_with(text, &mark) else {
                continue;
            };
            let place = Place {
                rule,
                path: "",
                is_negated: false,
                is_absolute: true,
            };
            place.search_all(filter.as_bytes(), &mut excluded.exclusions);
        }

        for Exclusion { list, .. } in &excluded.exclusions {
            let ids = || {
                rules
                    .lists
                    .get(list)
                    .into_iter()
                    .flatten()
                    .filter_map(|text| listed_id(text))
                    .collect()
            };
            excluded.ids.entry(list.clone()).or_insert_with(ids);
        }
        excluded
    }

    pub fn is_empty(&self) -> bool {
        self.ids.values().all(BTreeSet::is_empty)
    }

    /// Begins to watch a collection. `patterns` has one for each rule, or is empty if no filter binds the collection.
    pub fn watch(&self, name: &Namespace, meta_field: Option<&str>, patterns: &[Pattern]) -> Watch {
        let binding = self
            .exclusions
            .iter()
            .filter(|one| one.is_absolute && patterns.get(one.rule).is_some_and(|pattern| pattern.matches(name)));
        let sighting = |one: &Exclusion| Sighting {
            list: one.list.clone(),
            path: one.path.clone(),
        };
        Watch {
            forbidden: binding.map(sighting).collect(),
            meta_field: meta_field.map(str::to_owned),
            ..Watch::default()
        }
    }

    /// Notes the ids in a document that is kept.
    pub fn look_at(&self, document: &[u8], paths: Paths, watch: &mut Watch) {
        let meta_field = watch.meta_field.clone();
        let mut search = Search {
            excluded: self,
            paths,
            watch,
            path: Vec::new(),
            buffer: Vec::new(),
        };
        for field in raw::elements(document).flatten() {
            match &meta_field {
                Some(name) if field.name == b"meta" => search.field(name.as_bytes(), field),
                Some(_) => {}
                None => search.field(field.name, field),
            }
        }
    }

    fn lists_with<'a>(&'a self, id: &'a [u8]) -> impl Iterator<Item = &'a String> {
        self.ids
            .iter()
            .filter(move |(_, ids)| ids.contains(id))
            .map(|(list, _)| list)
    }
}

/// A position within a filter.
#[derive(Clone, Copy)]
struct Place<'a> {
    rule: usize,
    path: &'a str,
    is_negated: bool,
    is_absolute: bool,
}

impl Place<'_> {
    /// Searches the clauses of a document, all of which must hold.
    fn search_all(self, clauses: &[u8], found: &mut Vec<Exclusion>) {
        let clauses = Vec::from_iter(raw::elements(clauses).flatten());
        let is_absolute = self.is_absolute && (!self.is_negated || clauses.len() == 1);
        for clause in clauses {
            Place { is_absolute, ..self }.search(clause, found);
        }
    }

    fn search(self, clause: Element<'_>, found: &mut Vec<Exclusion>) {
        let is_negated = self.is_negated != matches!(clause.name, b"$nin" | b"$not" | b"$nor");
        let place = Place { is_negated, ..self };
        let branches = Vec::from_iter(clause.array().into_iter().flat_map(raw::elements).flatten());

        match clause.name {
            b"$in" | b"$nin" => {
                // In `$expr`, the path and the list are the two arguments.
                let path = branches.first().and_then(|first| first.str()?.strip_prefix('$'));
                let list = list_name(*branches.last().unwrap_or(&clause));
                if is_negated && let Some(list) = list {
                    found.push(Exclusion {
                        rule: self.rule,
                        list,
                        path: path.unwrap_or(self.path).to_owned(),
                        is_absolute: self.is_absolute,
                    });
                }
            }
            name if name.starts_with(b"$") => {
                // One failing branch is enough for `$and`, and for an `$or` that is negated.
                let is_decisive = branches.len() < 2 || (name == b"$and") != is_negated;
                let is_logical = matches!(name, b"$and" | b"$or" | b"$nor" | b"$not" | b"$expr");
                let is_absolute = self.is_absolute && is_decisive && is_logical;
                for inner in branches.iter().chain([&clause]).filter_map(|inner| inner.document()) {
                    Place { is_absolute, ..place }.search_all(inner, found);
                }
            }
            name => {
                let name = String::from_utf8_lossy(name);
                let path = if self.path.is_empty() {
                    name.into_owned()
                } else {
                    format!("{}.{name}", self.path)
                };
                if let Some(operators) = clause.document() {
                    Place { path: &path, ..self }.search_all(operators, found);
                }
            }
        }
    }
}

/// The list that a mark stands for.
fn list_name(value: Element<'_>) -> Option<String> {
    let as_text = Element {
        kind: kind::STRING,
        ..value
    };
    if value.kind == kind::CODE {
        as_text.str().map(str::to_owned)
    } else {
        None
    }
}

/// One look through a document.
struct Search<'a, 'd> {
    excluded: &'a Excluded,
    paths: Paths,
    watch: &'a mut Watch,
    path: Vec<&'d [u8]>,
    buffer: Vec<u8>,
}

impl<'d> Search<'_, 'd> {
    fn field(&mut self, name: &'d [u8], value: Element<'d>) {
        // An id may be the key of a map, and a path must not quote it.
        write_text(name, &mut self.buffer);
        let is_id = self.excluded.lists_with(&self.buffer).next().is_some();
        self.path.push(if is_id { ANY.as_bytes() } else { name });
        if is_id {
            self.note();
        }

        self.value(value);
        self.path.pop();
    }

    fn value(&mut self, value: Element<'d>) {
        if let Some(document) = value.document() {
            raw::elements(document)
                .flatten()
                .for_each(|field| self.field(field.name, field));
        } else if let Some(array) = value.array() {
            raw::elements(array).flatten().for_each(|element| self.value(element));
        } else if write_id(value, &mut self.buffer).is_some() {
            self.note();
        }
    }

    /// Notes the present path for each list that has the id in the buffer.
    fn note(&mut self) {
        for list in self.excluded.lists_with(&self.buffer) {
            let sighting = Sighting {
                list: list.clone(),
                path: String::from_utf8_lossy(&self.path.join(&b'.')).into_owned(),
            };
            let watch = &mut *self.watch;
            match (watch.forbidden.contains(&sighting), self.paths) {
                (true, Paths::All | Paths::Forbidden) => _ = watch.certain.insert(sighting),
                (false, Paths::All | Paths::Others) if watch.uncertain.len() < PATHS_KEPT => {
                    let path = sighting.path.split('.').next().unwrap_or_default().to_owned();
                    watch.uncertain.insert(Sighting { path, ..sighting });
                }
                _ => {}
            }
        }
    }
}

fn listed_id(text: &str) -> Option<Vec<u8>> {
    let holder = rawdoc! { "": parse_value(text).ok()? };
    let mut id = Vec::new();
    write_id(raw::elements(holder.as_bytes()).next()?.ok()?, &mut id)?;
    (!id.is_empty()).then_some(id)
}

/// Replaces `out` by the form in which all types of an id are equal; `None` for a value that is no id.
fn write_id(value: Element<'_>, out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    let bytes = value.value;
    match value.kind {
        kind::STRING => write_text(value.str()?.as_bytes(), out),
        kind::OBJECT_ID => out.extend(hex::encode(bytes).bytes()),
        // The length and the subtype precede the bytes of a UUID.
        kind::BINARY => out.extend(hex::encode(bytes.get(5..).filter(|uuid| uuid.len() == 16)?).bytes()),
        kind::INT32 => write!(out, "{}", i32::from_le_bytes(bytes.try_into().ok()?)).ok()?,
        kind::INT64 => write!(out, "{}", i64::from_le_bytes(bytes.try_into().ok()?)).ok()?,
        kind::DOUBLE => write!(out, "{}", f64::from_le_bytes(bytes.try_into().ok()?)).ok()?,
        kind::DECIMAL128 => write!(out, "{}", Decimal128::from_bytes(bytes.try_into().ok()?)).ok()?,
        _ => return None,
    }
    Some(())
}

/// Like [`write_id`] for a text. That of an ObjectId or a UUID loses its dashes and its case.
fn write_text(text: &[u8], out: &mut Vec<u8>) {
    out.clear();
    let is_hexadecimal = matches!(text.len(), 24 | 32 | 36) && text.iter().all(|c| c.is_ascii_hexdigit() || *c == b'-');
    if is_hexadecimal {
        out.extend(text.iter().filter(|c| **c != b'-').map(u8::to_ascii_lowercase));
    } else if text.len() <= ID_MAX_BYTES {
        out.extend_from_slice(text);
    }
}

impl Watch {
    /// Whether a sighting here can be certain.
    pub fn is_bound(&self) -> bool {
        !self.forbidden.is_empty()
    }

    /// The doubts about the sightings at the very paths of excluding filters.
    pub fn certain_doubts(&self, name: &Namespace) -> impl Iterator<Item = String> {
        self.certain.iter().map(move |Sighting { list, path }| {
            format!(
                "{name} keeps documents with an id of the excluding list {list} at {path}; repeat that filter in the first rule \
                 that matches, and list the ids in each type that the documents have"
            )
        })
    }

    /// The doubts about the other sightings.
    pub fn advisory_doubts(&self, name: &Namespace) -> impl Iterator<Item = String> {
        self.uncertain.iter().map(move |Sighting { list, path }| {
            format!("{name} keeps a value of the excluding list {list} in {path}; if it means that person, filter or mask it")
        })
    }
}

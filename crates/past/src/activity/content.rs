//! Extracts what the oplog lacks from a changed document: the ids in it, and what a replacement has altered. Pure.

use std::collections::BTreeSet;

use headwater_oplog::raw::{self, Element, kind};

use crate::hashing::hash;
use crate::kind::{Fingerprints, fingerprint};
use crate::versions::add_differing_paths;

/// The fields by which other documents refer to a document.
const KEYS: [&[u8]; 7] = [b"_id", b"id", b"uuid", b"key", b"slug", b"username", b"email"];
/// A longer value is no id.
const ID_BYTES: usize = 80;
/// So many ids of a document are kept, which take about as much memory as a kind does.
const IDS_KEPT: usize = 64;
/// References lie at most this deep, as in `access.groups.0.id`.
const DEPTH: usize = 5;

/// The ids in a changed document, as hashes.
pub(crate) struct Content {
    /// The ids by which other documents can refer to this one.
    pub keys: Vec<u64>,
    /// The ids that the document contains before or after the change.
    pub references: Vec<u64>,
    /// The ids that the change removed from it.
    pub removed: Vec<u64>,
}

impl Content {
    pub fn of(before: Option<&[u8]>, after: Option<&[u8]>) -> Content {
        let fields = before.or(after).into_iter().flat_map(raw::elements);
        let keys = fields.map_while(Result::ok).filter(|field| KEYS.contains(&field.name));

        let old = references(before);
        let new = references(after);
        let changed_first = old.symmetric_difference(&new).chain(old.intersection(&new));
        Content {
            keys: keys.filter_map(id_hash).collect(),
            references: changed_first.take(IDS_KEPT).copied().collect(),
            removed: old.difference(&new).take(IDS_KEPT).copied().collect(),
        }
    }

    pub fn refers_to(&self, other: &Content) -> bool {
        other.keys.iter().any(|key| self.references.contains(key))
    }
}

/// The hash of a value that can be an id. Applications also store an ObjectId as text.
fn id_hash(field: Element<'_>) -> Option<u64> {
    match field.kind {
        _ if field.value.len() > ID_BYTES => None,
        kind::OBJECT_ID => Some(hash(&[hex::encode(field.value).as_bytes()])),
        kind::BINARY => Some(hash(&[field.value])),
        kind::STRING => {
            let word = field.text().filter(|text| !text.is_empty() && !text.contains(&b' '));
            Some(hash(&[word?]))
        }
        _ => Some(hash(&[&field.number()?.to_be_bytes()])),
    }
}

fn references(document: Option<&[u8]>) -> BTreeSet<u64> {
    let mut found = BTreeSet::new();
    for field in document.into_iter().flat_map(raw::elements).map_while(Result::ok) {
        add_references(field, field.name, DEPTH, &mut found);
    }
    found
}

/// Adds the possible ids in a field to `found`. For an element of an array, `name` is that of the array.
fn add_references(field: Element<'_>, name: &[u8], depth: usize, found: &mut BTreeSet<u64>) {
    if depth > 0
        && let Some(inner) = field.document().or(field.array())
    {
        for child in raw::elements(inner).map_while(Result::ok) {
            let name = if field.kind == kind::ARRAY { name } else { child.name };
            add_references(child, name, depth - 1, found);
        }
    } else if field.number().is_none() || is_foreign_key(name) {
        found.extend(id_hash(field));
    }
}

/// Whether a name such as `userId` says that a number is a reference. Most numbers are amounts.
fn is_foreign_key(name: &[u8]) -> bool {
    let singular = name.strip_suffix(b"s").unwrap_or(name);
    name != b"_id" && (singular.ends_with(b"Id") || singular.ends_with(b"_id"))
}

/// What a replacement has changed.
pub(crate) struct Replaced {
    /// The hash of the paths, which is never 0.
    pub paths: u32,
    /// Hashes of the new values other than dates, each in the slot that the hash of its path selects.
    pub fingerprints: Fingerprints,
}

impl Replaced {
    pub fn of(before: &[u8], after: &[u8]) -> Replaced {
        let mut paths = Vec::new();
        add_differing_paths(before, after, "", &mut paths);

        let mut fingerprints = Fingerprints::default();
        for path in &paths {
            if let Some(field) = at_path(after, path).filter(|field| field.kind != kind::DATE) {
                let slot = hash(&[path.as_bytes()]) as usize % fingerprints.len();
                fingerprints[slot] = fingerprint(field.value);
            }
        }
        Replaced {
            paths: hash(&[paths.join(",").as_bytes()]) as u32 | 1,
            fingerprints,
        }
    }
}

fn at_path<'a>(document: &'a [u8], path: &str) -> Option<Element<'a>> {
    match path.split_once('.') {
        Some((name, rest)) => at_path(raw::find(document, name).ok()??.document()?, rest),
        None => raw::find(document, path).ok()?,
    }
}

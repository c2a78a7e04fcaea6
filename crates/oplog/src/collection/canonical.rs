//! Options and indexes in a form that is the same for equal definitions. An oplog entry has a definition as its user
//! wrote it, and a listing as the server understood it: with fields in another order, numbers of another type, sizes
//! rounded, and defaults added or left out.

use std::collections::BTreeMap;

use crate::collection::index_name;
use crate::raw::{self, Element, kind};

/// Fields that servers set without an entry in the oplog, or that repeat something else.
const IGNORED: [&[u8]; 5] = [
    b"storageEngine",
    b"recordIdsReplicated",
    b"prepareConstraintValidationLevel",
    b"ns",
    b"originalSpec",
];
/// Options that are sets of settings. In all other values the order of fields counts, as that of the keys of an index.
const UNORDERED: [&[u8]; 4] = [
    b"timeseries",
    b"clusteredIndex",
    b"collation",
    b"changeStreamPreAndPostImages",
];
/// Options that only one type of index uses. Servers accept them for other types, and leave them out of listings there.
const OPTIONS_BY_INDEX_TYPE: [(&str, &[&str]); 3] = [
    ("2d", &["bits", "min", "max"]),
    (
        "2dsphere",
        &["2dsphereIndexVersion", "coarsestIndexedLevel", "finestIndexedLevel"],
    ),
    (
        "text",
        &["textIndexVersion", "weights", "default_language", "language_override"],
    ),
];
/// Servers before 6.2 round the size of a capped collection up to a multiple of this.
const CAPPED_STEP: u64 = 256;

/// Each option and each index, by its kind (`option` or `index`) and its name.
#[derive(Debug)]
pub struct Canonical(BTreeMap<(&'static str, Vec<u8>), Vec<u8>>);

impl Canonical {
    /// The form of these options and index specs.
    pub fn of<'a>(options: &[u8], indexes: impl IntoIterator<Item = &'a [u8]>) -> Canonical {
        let mut settings = settings(options);
        if settings.contains_key(&b"timeseries"[..]) {
            // The server derives the validator of buckets, each version in its own way.
            settings.remove(&b"validator"[..]);
        }

        // A clustered index is an option, which a listing repeats as an index with further options of the collection.
        let clustered = raw::find(options, "clusteredIndex").ok().flatten();
        let clustered = clustered.and_then(|option| index_name(option.document()?).ok());
        let named = indexes
            .into_iter()
            .map(|spec| (index_name(spec).unwrap_or_default(), spec));
        let unclustered = named.filter(|(name, _)| Some(*name) != clustered);
        let indexes = unclustered.map(|(name, spec)| (("index", name.to_vec()), index_bytes(spec)));

        let options = settings
            .into_iter()
            .map(|(name, value)| (("option", name.to_vec()), value));
        Canonical(options.chain(indexes).collect())
    }

    /// Each option that does not have its default, by its name.
    pub fn options(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.of_kind("option")
    }

    /// Each index, by its name.
    pub fn indexes(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.of_kind("index")
    }

    fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = (&[u8], &[u8])> {
        let entries = self.0.iter().filter(move |(key, _)| key.0 == kind);
        entries.map(|((_, name), value)| (&name[..], &value[..]))
    }

    /// Which of `options` and `indexes` differ.
    pub fn differing_parts(&self, other: &Canonical) -> Vec<&'static str> {
        let differs = |kind: &str| {
            let mut keys = self.0.keys().chain(other.0.keys());
            keys.any(|key| key.0 == kind && self.0.get(key) != other.0.get(key))
        };
        let parts = [("option", "options"), ("index", "indexes")].into_iter();
        parts.filter(|(kind, _)| differs(kind)).map(|(_, part)| part).collect()
    }

    /// The first thing in which the source differs from this backup, for users.
    pub fn difference(&self, source: &Canonical) -> Option<String> {
        self.0.keys().chain(source.0.keys()).find_map(|key| {
            let what = match (self.0.get(key), source.0.get(key)) {
                (ours, theirs) if ours == theirs => return None,
                (None, _) => "is missing in the backup",
                (_, None) => "does not exist at the source",
                _ => "is different at the source",
            };
            // The name of an index may have any length, so it is shortened.
            Some(format!("the {} {:.60} {what}", key.0, String::from_utf8_lossy(&key.1)))
        })
    }
}

/// The canonical bytes of an index spec.
fn index_bytes(spec: &[u8]) -> Vec<u8> {
    let key = raw::find(spec, "key").ok().flatten().and_then(|key| key.document());
    let types: Vec<&str> = key
        .into_iter()
        .flat_map(raw::elements)
        .filter_map(|field| field.ok()?.str())
        .collect();

    let mut settings = settings(spec);
    for (_, options) in OPTIONS_BY_INDEX_TYPE.iter().filter(|(name, _)| !types.contains(name)) {
        for option in *options {
            settings.remove(option.as_bytes());
        }
    }
    join_fields(settings)
}

/// The fields of options or of an index that do not have their default.
fn settings(document: &[u8]) -> BTreeMap<&[u8], Vec<u8>> {
    let fields = raw::elements(document).flatten();
    fields
        .filter_map(|field| Some((field.name, setting_bytes(field)?)))
        .collect()
}

/// The canonical bytes of one setting; `None` if it is ignored or has its default.
fn setting_bytes(field: Element<'_>) -> Option<Vec<u8>> {
    match (field.name, field.str(), field.number()) {
        (name, ..) if IGNORED.contains(&name) || field.bool() == Some(false) => None,
        (b"locale", Some("simple"), _)
        | (b"validationLevel", Some("strict"), _)
        | (b"validationAction", Some("error"), _) => None,
        // Each of these means a capped collection without a limit on the number of documents.
        (b"max", _, Some(..=0 | 0x7fff_ffff..)) => None,
        (b"size", _, Some(size)) => Some(size.unsigned_abs().div_ceil(CAPPED_STEP).to_le_bytes().to_vec()),
        (b"expireAfterSeconds" | b"bits", _, Some(whole)) => Some(whole.to_le_bytes().to_vec()),
        (b"unique" | b"sparse" | b"background" | b"hidden", ..) => field.is_true().then(|| vec![1]),
        (name, ..) => {
            let bytes = match field.document() {
                Some(inner) if UNORDERED.contains(&name) => join_fields(settings(inner)),
                Some(inner) => ordered_document_bytes(inner),
                None => value_bytes(field),
            };
            if bytes.is_empty() { None } else { Some(bytes) }
        }
    }
}

/// The canonical bytes of a document in which the order of fields matters.
fn ordered_document_bytes(document: &[u8]) -> Vec<u8> {
    join_fields(
        raw::elements(document)
            .flatten()
            .map(|field| (field.name, value_bytes(field))),
    )
}

fn join_fields<'a>(fields: impl IntoIterator<Item = (&'a [u8], Vec<u8>)>) -> Vec<u8> {
    let field = |(name, value): (&[u8], Vec<u8>)| [name, &[0], &value.len().to_le_bytes(), &value].concat();
    fields.into_iter().flat_map(field).collect()
}

/// The canonical bytes of a value. Integers and booleans become doubles, so that their type does not matter.
fn value_bytes(field: Element<'_>) -> Vec<u8> {
    let double = |number: i64| [&[kind::DOUBLE][..], &(number as f64).to_le_bytes()].concat();
    match field.kind {
        kind::INT32 | kind::INT64 => double(field.number().unwrap_or(0)),
        kind::BOOL => double(field.is_true().into()),
        kind::DOCUMENT | kind::ARRAY => [vec![field.kind], ordered_document_bytes(field.value)].concat(),
        other => [&[other], field.value].concat(),
    }
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    #[test]
    fn only_what_a_server_understands_differently_is_a_difference() {
        let of =
            |options: &RawDocumentBuf, index: &RawDocumentBuf| Canonical::of(options.as_bytes(), [index.as_bytes()]);
        let options = rawdoc! { "capped": true, "size": 5000, "max": 0, "validator": {} };
        let index = rawdoc! { "v": 2, "key": { "a": 1, "b": -1 }, "name": "ab", "unique": 2, "sparse": 0, "bits": 9 };
        let logged = of(&options, &index);
        let listed = of(
            &rawdoc! { "size": 5120.0, "storageEngine": { "a": 1 }, "capped": true, "validationLevel": "strict" },
            &rawdoc! { "name": "ab", "key": { "a": 1.0, "b": -1_i64 }, "v": 2, "unique": true, "collation": { "locale": "simple" } },
        );
        assert_eq!(logged.difference(&listed), None);
        let other_order = rawdoc! { "v": 2, "key": { "b": -1, "a": 1 }, "name": "ab", "unique": true };
        for (source, difference) in [
            (of(&options, &other_order), "the index ab is different at the source"),
            (
                Canonical::of(options.as_bytes(), []),
                "the index ab does not exist at the source",
            ),
            (
                of(&rawdoc! { "capped": true, "size": 5121 }, &index),
                "the option size is different at the source",
            ),
            (
                of(&rawdoc! { "capped": true, "size": 5000, "max": 9 }, &index),
                "the option max is missing in the backup",
            ),
        ] {
            assert_eq!(logged.difference(&source).as_deref(), Some(difference));
        }
    }
}

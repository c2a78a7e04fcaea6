//! Compares the definitions that a target lists with the stored ones, in both directions. Pure.

use std::collections::BTreeSet;

use bson::{Bson, Document};
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::timeseries;

use super::create::{number, portable_index, replace_nan_expiry};
use super::features::Features;

/// Fields that say nothing about the data: marks of one server, and options that servers have long ignored.
const IGNORED: [&str; 12] = [
    "ns",
    "background",
    "dropDups",
    "originalSpec",
    "uuid",
    "temp",
    "autoIndexId",
    "flags",
    "safe",
    "w",
    "j",
    "wtimeout",
];
/// Fields that every server fills in by itself if they are missing.
const FILLED_IN: [&str; 4] = ["v", "2dsphereIndexVersion", "textIndexVersion", "recordIdsReplicated"];
/// The options of one type of index. Servers accept them for other types, where they mean nothing, and may not list them.
const OPTIONS_BY_INDEX_TYPE: [(&str, &[&str]); 3] = [
    ("2d", &["bits", "min", "max"]),
    ("2dsphere", &["coarsestIndexedLevel", "finestIndexedLevel"]),
    ("text", &["weights", "default_language", "language_override"]),
];
/// Fields within options that are fitted to the target: the version of a collation, and a promise about buckets.
const FITTED: [&str; 2] = ["version", "fixedBucketing"];
/// Documents of options, to which a newer server adds defaults. In all others every field and their order count.
const OPTION_DOCUMENTS: [&str; 6] = [
    "timeseries",
    "clusteredIndex",
    "encryptedFields",
    "collation",
    "storageEngine",
    "weights",
];

/// How a definition at the target differs from the stored one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Differences {
    /// The fields that it lacks, or has with another value.
    pub changed: Vec<String>,
    /// The fields that only it has, and that mean something.
    pub added: Vec<String>,
}

/// The options that a target should list for an item, and those that it does list, without what users do not see.
pub fn comparable_options(item: &Item, features: Features, listed: Document) -> [Document; 2] {
    let stored = item
        .data
        .as_ref()
        .map(|data| features.options(&data.options, &item.to).0);
    [stored.unwrap_or_default(), listed].map(|options| match item.kind {
        Kind::TimeSeries => {
            let mut seen = timeseries::seen_options(&options);
            // Servers keep the mark of a mixed schema there.
            seen.remove("storageEngine");
            seen
        }
        _ => options,
    })
}

/// A stored index as a target should list it.
pub fn comparable_index(stored: &Document, features: Features) -> Document {
    let mut index = features.index(portable_index(stored));
    replace_nan_expiry(&mut index);
    index
}

/// The fields in which two definitions differ. Neither may have defaults that the other lacks.
pub fn differing_fields(one: &Document, other: &Document) -> BTreeSet<String> {
    let both = [differences(one, other), differences(other, one)];
    both.into_iter()
        .flat_map(|found| found.changed)
        .filter(|name| !FILLED_IN.contains(&name.as_str()) || one.contains_key(name) && other.contains_key(name))
        .collect()
}

/// Compares the options of a collection or view, or an index.
pub(super) fn differences(stored: &Document, found: &Document) -> Differences {
    let mut differences = Differences::default();
    let names = stored
        .keys()
        .chain(found.keys().filter(|name| !stored.contains_key(name)));

    for name in names.filter(|name| !IGNORED.contains(&name.as_str()) && !is_for_other_index_type(name, stored)) {
        let [wanted, actual] = [stored, found].map(|side| side.get(name).filter(|value| !is_default(name, value)));
        match (wanted, actual) {
            (Some(wanted), Some(actual)) if is_equivalent(name, wanted, actual) => {}
            (Some(_), _) => differences.changed.push(name.clone()),
            (None, Some(_)) if !FILLED_IN.contains(&name.as_str()) => differences.added.push(name.clone()),
            (None, _) => {}
        }
    }
    differences
}

/// Whether `definition` is an index, and this an option of another type of index.
fn is_for_other_index_type(name: &str, definition: &Document) -> bool {
    let Some((kind, _)) = OPTIONS_BY_INDEX_TYPE
        .iter()
        .find(|(_, options)| options.contains(&name))
    else {
        return false;
    };

    // A key with a name that is not UTF-8 is no document here, and shows no type.
    let kinds = definition.get_document("key").into_iter().flat_map(Document::values);
    let has_type = kinds
        .filter_map(Bson::as_str)
        .any(|key_type| key_type.trim_end_matches("_bucket") == *kind);
    definition.contains_key("key") && !has_type
}

/// Whether an option means the same as its absence.
fn is_default(name: &str, value: &Bson) -> bool {
    match (name, value) {
        (_, Bson::Boolean(false) | Bson::Null) => true,
        ("unique" | "sparse" | "hidden" | "capped" | "max", value) => number(value) == Some(0),
        ("validator" | "storageEngine" | "indexOptionDefaults", Bson::Document(empty)) => empty.is_empty(),
        ("collation", Bson::Document(collation)) => collation.get_str("locale").is_ok_and(|locale| locale == "simple"),
        ("changeStreamPreAndPostImages", Bson::Document(images)) => {
            images.get_bool("enabled").is_ok_and(|is_on| !is_on)
        }
        ("validationLevel", Bson::String(level)) => level == "strict",
        ("validationAction", Bson::String(action)) => action == "error",
        _ => false,
    }
}

/// Whether the target's value of an option means the same as the stored one.
fn is_equivalent(name: &str, wanted: &Bson, found: &Bson) -> bool {
    let seconds = |value| number(value).map(|seconds| seconds.min(i32::MAX.into()));
    match name {
        // Neither is the default, so both are true, whatever their type.
        "unique" | "sparse" | "hidden" | "capped" => true,
        // Servers before 6.2 round the size of a capped collection up.
        "size" => number(found) >= number(wanted),
        "expireAfterSeconds" => seconds(found) == seconds(wanted),
        _ => is_same(wanted, found, OPTION_DOCUMENTS.contains(&name)),
    }
}

/// Compares values; numbers by their value. `is_options` permits further fields, and those that are fitted.
fn is_same(wanted: &Bson, found: &Bson, is_options: bool) -> bool {
    match (wanted, found) {
        (Bson::Document(wanted), Bson::Document(found)) if is_options => wanted.iter().all(|(name, value)| {
            FITTED.contains(&name.as_str()) || found.get(name).is_some_and(|actual| is_same(value, actual, true))
        }),
        (Bson::Document(wanted), Bson::Document(found)) => {
            let mut pairs = wanted.iter().zip(found);
            wanted.len() == found.len()
                && pairs.all(|((a, value), (b, actual))| a == b && is_same(value, actual, false))
        }
        (Bson::Array(wanted), Bson::Array(found)) => {
            let mut pairs = wanted.iter().zip(found);
            wanted.len() == found.len() && pairs.all(|(value, actual)| is_same(value, actual, is_options))
        }
        (Bson::Double(wanted), Bson::Double(found)) => wanted.total_cmp(found).is_eq(),
        _ => wanted == found || (number(wanted).is_some() && number(wanted) == number(found)),
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn only_differences_of_meaning_are_found() {
        for (stored, found, changed, added) in [
            (
                doc! { "key": { "a": 1.0 }, "unique": 1, "sparse": false, "ns": "d.c" },
                doc! { "v": 2, "unique": true, "key": { "a": 1 } },
                "",
                "",
            ),
            (
                doc! { "collation": { "locale": "de", "version": "1" } },
                doc! { "collation": { "locale": "de", "version": "2" } },
                "",
                "",
            ),
            (
                doc! { "validator": { "a": f64::NAN }, "size": 100 },
                doc! { "validator": { "a": f64::NAN }, "size": 256 },
                "",
                "",
            ),
            (
                doc! { "key": { "a": 1, "b": 1 } },
                doc! { "key": { "b": 1, "a": 1 } },
                "key",
                "",
            ),
            (
                doc! { "validator": { "a": 1 } },
                doc! { "validator": { "a": 1, "b": 2 } },
                "validator",
                "",
            ),
            (
                doc! { "hidden": true, "expireAfterSeconds": 5 },
                doc! { "expireAfterSeconds": 6 },
                "hidden expireAfterSeconds",
                "",
            ),
            (
                doc! { "collation": { "locale": "simple" } },
                doc! { "collation": { "locale": "de" } },
                "",
                "collation",
            ),
        ] {
            let found = differences(&stored, &found);
            assert_eq!(
                (found.changed.join(" "), found.added.join(" ")),
                (changed.to_owned(), added.to_owned()),
                "{stored}"
            );
        }
    }

    #[test]
    fn an_option_counts_only_for_its_type_of_index() {
        let changed = |kind: Bson| {
            let key = doc! { "place": kind };
            differences(&doc! { "key": key.clone(), "bits": 12 }, &doc! { "key": key }).changed
        };
        assert_eq!((changed(1.into()).len(), changed("2d".into()).len()), (0, 1));
    }
}

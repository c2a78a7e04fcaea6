//! Warnings for the agent's log about collections that cannot be backed up, and about types and options that this release does
//! not know. Newer servers bring new kinds of collections, and new options of collections and indexes. Pure.

use std::collections::BTreeMap;

use bson::RawDocument;
use headwater_oplog::raw;

/// The remarks about one listing.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    left_out: Vec<String>,
    /// What is not known, and the first collection that has it. Others may be many.
    unknown: BTreeMap<String, String>,
}

impl Warnings {
    /// Adds something that is not backed up, and why.
    pub fn left_out(&mut self, name: &str, reason: &str) {
        self.left_out.push(format!("{name} is not backed up: {reason}"));
    }

    /// Adds a type of collections that is not known.
    pub fn check_type(&mut self, name: &str, kind: &str) {
        if !TYPES.contains(&kind) {
            self.unknown(format!("the type {kind}"), name);
        }
    }

    /// Adds the options of a collection that are not known.
    pub fn check_options(&mut self, name: &str, options: &RawDocument) {
        for option in names(options).filter(|option| !OPTIONS.contains(&option.as_str())) {
            self.unknown(format!("the option {option}"), name);
        }
    }

    /// Adds the options of an index that are not known.
    pub fn check_index(&mut self, name: &str, index: &RawDocument) {
        for option in names(index).filter(|option| !INDEX_OPTIONS.contains(&option.as_str())) {
            self.unknown(format!("the index option {option}"), name);
        }
    }

    fn unknown(&mut self, what: String, name: &str) {
        self.unknown.entry(what).or_insert_with(|| name.to_owned());
    }

    /// One line for each.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let unknown = self.unknown.iter().map(|(what, name)| {
            format!(
                "collection {name} has {what}, which this release of Headwater does not know: it is backed up, but a \
                 restore may fail or skip it"
            )
        });
        self.left_out.iter().cloned().chain(unknown)
    }
}

/// Types of `listCollections`.
const TYPES: [&str; 3] = ["collection", "view", "timeseries"];

/// Options of collections, in MongoDB 4.2 to 9.0. Servers before 3.0 wrote `create` among them.
const OPTIONS: [&str; 22] = [
    "autoIndexId",
    "capped",
    "changeStreamPreAndPostImages",
    "clusteredIndex",
    "collation",
    "create",
    "encryptedFields",
    "expireAfterSeconds",
    "indexOptionDefaults",
    "max",
    "pipeline",
    "prepareConstraintValidationLevel",
    "recordIdsReplicated",
    "recordPreImages",
    "size",
    "storageEngine",
    "temp",
    "timeseries",
    "validationAction",
    "validationLevel",
    "validator",
    "viewOn",
];

/// Options of indexes, in MongoDB 4.2 to 9.0.
const INDEX_OPTIONS: [&str; 29] = [
    "2dsphereIndexVersion",
    "background",
    "bits",
    "bucketSize",
    "clustered",
    "coarsestIndexedLevel",
    "collation",
    "columnstoreProjection",
    "default_language",
    "dropDups",
    "expireAfterSeconds",
    "finestIndexedLevel",
    "hidden",
    "key",
    "language_override",
    "max",
    "min",
    "name",
    "originalSpec",
    "partialFilterExpression",
    "prepareUnique",
    "safe",
    "sparse",
    "storageEngine",
    "textIndexVersion",
    "unique",
    "v",
    "weights",
    "wildcardProjection",
];

/// The names of all fields. Malformed BSON ends them; reading the document for the backup reports it.
fn names(document: &RawDocument) -> impl Iterator<Item = String> {
    let fields = raw::elements(document.as_bytes()).filter_map(Result::ok);
    fields.map(|field| String::from_utf8_lossy(field.name).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::rawdoc;

    #[test]
    fn what_is_not_known_is_named_once_with_an_example() {
        let mut remarks = Warnings::default();
        for name in ["d.a", "d.b"] {
            remarks.check_options(name, &rawdoc! { "capped": true, "size": 1, "brandNew": 7 });
            remarks.check_index(
                name,
                &rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a_1", "newer": { "x": 1 } },
            );
            remarks.check_type(name, "collection");
            remarks.check_type(name, "graph");
        }
        let lines: Vec<String> = remarks.lines().collect();
        let is_about = |line: &String| {
            line.split(" has ")
                .nth(1)
                .and_then(|rest| rest.split(',').next())
                .map(str::to_owned)
        };
        let about: Vec<Option<String>> = lines.iter().map(is_about).collect();
        let expected = ["the index option newer", "the option brandNew", "the type graph"];
        assert_eq!(about, expected.map(|what| Some(what.to_owned())));
        assert!(lines.iter().all(|line| line.contains("d.a")), "{lines:?}");
    }
}

//! The values that a document holds in unique indexes. Pure.
//!
//! They only decide the order of writes, and the server has the last word. So they are hashes, and ignore collations.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, Element, kind};
use headwater_query::{Collation, Filter};

pub(super) struct UniqueIndex {
    paths: Vec<String>,
    is_sparse: bool,
    partial: Option<Filter>,
}

impl UniqueIndex {
    /// `None` if the index is not unique.
    pub fn of(spec: &[u8]) -> Option<UniqueIndex> {
        let field = |name| raw::find(spec, name).ok().flatten();
        let is_set = |name| field(name).is_some_and(|flag| flag.is_true());
        let paths = raw::elements(field("key")?.document()?).flatten();
        let partial = field("partialFilterExpression").and_then(|filter| RawDocument::from_bytes(filter.value).ok());
        if !is_set("unique") && !is_set("prepareUnique") {
            return None;
        }

        Some(UniqueIndex {
            paths: paths
                .map(|path| String::from_utf8_lossy(path.name).into_owned())
                .collect(),
            is_sparse: is_set("sparse"),
            partial: partial.and_then(|filter| Filter::parse(filter, &Collation::simple()).ok()),
        })
    }

    /// The values of a document. `index` keeps them apart from those of other indexes.
    pub fn values(&self, index: impl Hash, document: &[u8]) -> BTreeSet<u64> {
        if let Some(filter) = &self.partial
            && !filter.matches(document).unwrap_or(true)
        {
            return BTreeSet::new();
        }

        let mut values = BTreeSet::from([hash(index)]);
        let mut is_indexed = !self.is_sparse;
        for path in &self.paths {
            let mut found = Vec::new();
            collect_values(
                crate::json::whole(document),
                &path.split('.').collect::<Vec<_>>(),
                &mut found,
            );
            is_indexed |= !found.is_empty();
            if found.is_empty() {
                found.extend(DocumentKey::of_id(kind::NULL, &[]));
            }

            // A compound index has an entry for each combination of the values of its paths.
            let longer = values
                .iter()
                .flat_map(|prefix| found.iter().map(move |value| hash((prefix, value))));
            values = longer.take(limits::UNIQUE_VALUES_MAX).collect();
        }
        if is_indexed { values } else { BTreeSet::new() }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Adds the values at a path to `found`. As in an index, each element of an array is a value of its own.
fn collect_values(value: Element<'_>, path: &[&str], found: &mut Vec<DocumentKey>) {
    match (value.kind, path) {
        (kind::ARRAY, _) => {
            for element in raw::elements(value.value).flatten() {
                collect_values(element, path, found);
            }
        }
        (_, []) => found.extend(DocumentKey::of_id(value.kind, value.value)),
        (kind::DOCUMENT, [name, rest @ ..]) => {
            if let Ok(Some(field)) = raw::find(value.value, name) {
                collect_values(field, rest, found);
            }
        }
        _ => {}
    }
}

//! Whether a rule can give two documents the same key in a unique index. Pure.
//!
//! Pseudonyms of different values differ. So documents collide only if a key loses a part, or if a partial index comes to include
//! documents that it had skipped. The definitions show both, however large a collection is.

use bson::{Bson, Document, RawDocumentBuf, doc, rawdoc};
use headwater_protocol::admin::{Mask, MaskKind, RestoreRule};
use headwater_query::{Collation, Filter, parse_value};

use super::path::{Kept, covers, overlap};
use crate::definitions;
use crate::source::{PointInTimeCollection, truthy};

/// Rejects a rule that gives all documents one key, and returns the doubts about other collisions.
pub(super) fn check(
    rule: &RestoreRule,
    data: &PointInTimeCollection,
    keeps_empty_strings: bool,
) -> Result<Vec<String>, String> {
    let id = doc! { "name": "_id_", "key": { "_id": 1 }, "unique": true };
    let mut doubts = Vec::new();

    for definition in data.indexes.iter().chain([&id]).filter(|index| truthy(index, "unique")) {
        let name = definition.get_str("name").unwrap_or_default();
        let index = UniqueIndex {
            definition,
            rule,
            keeps_empty_strings,
        };

        for key in index.keys() {
            let message = format!(
                "the unique index {name} needs different values of {key}; keep that field, and mask it with hash or email"
            );
            if index.becomes_constant(key) {
                return Err(message);
            }
            if index.loses_part(key) || index.becomes_constant(&without_positions(key)) {
                doubts.push(message);
            }
        }

        if let Some(path) = index.partial_filter().and_then(|filter| index.admitting_path(filter)) {
            doubts.push(format!(
                "the unique index {name} skips documents by {path}, and the rule can bring them in; give {path} a mask whose \
                 result the index skips"
            ));
        }
    }
    Ok(doubts)
}

/// The masks whose pseudonyms share a unique index with the raw values of spared documents, by number. Each has the doubt that
/// holds if it meets integers, which are few enough to collide.
pub(super) fn collisions_with_spared(rule: &RestoreRule, data: &PointInTimeCollection) -> Vec<(usize, String)> {
    let mut doubts = Vec::new();
    if rule.spare.is_none() {
        return doubts;
    }

    for definition in data.indexes.iter().filter(|index| truthy(index, "unique")) {
        let name = definition.get_str("name").unwrap_or_default();
        let Ok(keys) = definition.get_document("key") else {
            continue;
        };

        for (number, Mask { path, with, .. }) in rule.mask.iter().enumerate() {
            let is_key = keys
                .keys()
                .any(|key| overlap(path, key) || overlap(path, &without_positions(key)));
            if is_key && *with == MaskKind::Hash && !covers("_id", path) {
                let doubt = format!(
                    "a spared integer at {path} can equal a pseudonym in the unique index {name}; remove spare, or that mask"
                );
                doubts.push((number, doubt));
            }
        }
    }
    doubts
}

/// Removes array positions from a path: an index can name them, while a mask applies to all elements.
fn without_positions(path: &str) -> String {
    let names = path.split('.').enumerate();
    let fields = names.filter(|(depth, name)| *depth == 0 || name.parse::<u32>().is_err());
    Vec::from_iter(fields.map(|(_, name)| name)).join(".")
}

struct UniqueIndex<'a> {
    definition: &'a Document,
    rule: &'a RestoreRule,
    keeps_empty_strings: bool,
}

impl UniqueIndex<'_> {
    fn keys(&self) -> impl Iterator<Item = &String> {
        self.definition.get_document("key").into_iter().flat_map(Document::keys)
    }

    fn partial_filter(&self) -> Option<&Document> {
        self.definition.get_document("partialFilterExpression").ok()
    }

    fn masks_at(&self, path: &str) -> impl Iterator<Item = &Mask> {
        self.rule.mask.iter().filter(move |mask| overlap(&mask.path, path))
    }

    /// Whether the rule gives all indexed documents the same value at `key`, by setting it or by removing it.
    fn becomes_constant(&self, key: &str) -> bool {
        let is_sparse = truthy(self.definition, "sparse") && self.keys().count() == 1;
        let skips_missing = is_sparse || self.partial_filter().is_some_and(|filter| filter.contains_key(key));

        let is_set = self.masks_at(key).any(|mask| matches!(mask.with, MaskKind::Set(_)));
        let is_removed =
            Kept::of(key, self.rule) != Kept::All || self.masks_at(key).any(|mask| mask.with == MaskKind::Remove);
        is_set || (is_removed && !skips_missing)
    }

    /// Whether the value at a path stays, but without something that told it from others.
    fn loses_part(&self, path: &str) -> bool {
        let cuts = |mask: &Mask| !covers(&mask.path, path) && matches!(mask.with, MaskKind::Remove | MaskKind::Set(_));
        Kept::of(path, self.rule) == Kept::Part || self.masks_at(path).any(cuts)
    }

    /// A path whose condition can become true for a document. Partial filters have no negation, so nothing else admits one.
    fn admitting_path<'f>(&self, filter: &'f Document) -> Option<&'f str> {
        filter
            .iter()
            .find_map(|(path, condition)| match (path.as_str(), condition) {
                ("$and" | "$or", Bson::Array(clauses)) => {
                    let mut clauses = clauses.iter().filter_map(Bson::as_document);
                    clauses.find_map(|clause| self.admitting_path(clause))
                }
                (path, _) => self.can_become_true(path, condition).then_some(path),
            })
    }

    /// Whether the rule can make a document satisfy one condition of the partial filter that it failed before.
    fn can_become_true(&self, path: &str, condition: &Bson) -> bool {
        let operators = match condition {
            Bson::Document(operators) if operators.keys().any(|name| name.starts_with('$')) => operators.clone(),
            value => doc! { "$eq": value.clone() },
        };
        let has_only = |names: &[&str]| operators.keys().all(|name| names.contains(&name.as_str()));

        // Where the rule removes the field, the question is whether a document without it satisfies the condition.
        if Kept::of(path, self.rule) == Kept::Nothing {
            return self.may_match("", condition, &RawDocumentBuf::new());
        }
        if self.loses_part(path) {
            return !has_only(&["$exists", "$type"]);
        }

        self.masks_at(path).any(|mask| match &mask.with {
            MaskKind::Remove => self.may_match("", condition, &RawDocumentBuf::new()),
            MaskKind::Set(text) => {
                // The rest of the condition's path within the value that is set: `.c` for the mask `a.b` and the path `a.b.c`.
                let below = path.split('.').skip(mask.path.split('.').count());
                let below = String::from_iter(below.flat_map(|name| [".", name]));
                // A value is set only where the field exists.
                let keeps_outcome = below.is_empty() && has_only(&["$exists"]);
                !keeps_outcome
                    && parse_value(text).is_ok_and(|value| self.may_match(&below, condition, &rawdoc! { "v": value }))
            }
            MaskKind::Hash | MaskKind::Email => operators
                .iter()
                .any(|(name, bound)| self.pseudonym_can_cross(name, bound)),
        })
    }

    /// Whether a condition holds for the field `v` of a document, or for a path below it. What cannot be evaluated may hold.
    fn may_match(&self, below: &str, condition: &Bson, document: &RawDocumentBuf) -> bool {
        let evaluate = || {
            let collation = self.definition.get_document("collation").cloned().unwrap_or_default();
            let collation = Collation::parse(&definitions::encode(&collation).ok()?).ok()?;
            let filter = Document::from_iter([(format!("v{below}"), condition.clone())]);
            let filter = Filter::parse(&definitions::encode(&filter).ok()?, &collation).ok()?;
            filter.matches(document.as_bytes()).ok()
        };
        evaluate().unwrap_or(true)
    }

    /// Whether a pseudonym can satisfy a condition that its value did not. It keeps the type of its value,
    /// and an integer also keeps its sign and its width.
    fn pseudonym_can_cross(&self, operator: &str, bound: &Bson) -> bool {
        // The ends of the ranges that the pseudonym of an integer never leaves.
        const LOWEST: [i64; 3] = [0, i32::MIN as i64, i64::MIN];
        const HIGHEST: [i64; 3] = [-1, i32::MAX as i64, i64::MAX];
        let integer = bound.as_i64().or(bound.as_i32().map(i64::from));

        match (operator, bound.as_str()) {
            ("$exists" | "$type" | "$eq" | "$in", _) | ("$gte", Some("")) => false,
            ("$gt", Some("")) => !self.keeps_empty_strings,
            ("$gte" | "$lt", _) => integer.is_none_or(|bound| !LOWEST.contains(&bound)),
            _ => integer.is_none_or(|bound| !HIGHEST.contains(&bound)),
        }
    }
}

//! Derives from a filter the ranges of document keys that a reader must visit.
//!
//! An `_id` is never missing, undefined or an array. So all predicates about it apply to one value, and their ranges can
//! be intersected.

use headwater_oplog::DocumentKey;
use headwater_oplog::key::class;
use headwater_oplog::raw::kind;

use super::predicate::Predicate;
use super::{Clause, Condition};
use crate::Collation;

/// A range of document keys. A bound need not be the key of any value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive lower bound, if there is one.
    pub from: Option<DocumentKey>,
    /// The inclusive upper bound, if there is one.
    pub to: Option<DocumentKey>,
}

impl KeyRange {
    /// The range of all keys.
    pub const ALL: KeyRange = KeyRange { from: None, to: None };

    /// Whether a key is in the range.
    pub fn contains(&self, key: &DocumentKey) -> bool {
        self.from.as_ref().is_none_or(|from| from <= key) && self.reaches(Some(key))
    }

    /// Whether the range ends at or after a lower bound.
    fn reaches(&self, from: Option<&DocumentKey>) -> bool {
        self.to.is_none() || from <= self.to.as_ref()
    }

    fn ends_before(&self, other: &KeyRange) -> bool {
        match (&self.to, &other.to) {
            (Some(end), Some(other_end)) => end < other_end,
            (Some(_), None) => true,
            (None, _) => false,
        }
    }
}

pub fn of_clause(clause: &Clause, collation: &Collation) -> Vec<KeyRange> {
    let ranges = |clause| of_clause(clause, collation);
    match clause {
        Clause::And(clauses) => intersection(clauses.iter().map(ranges)),
        Clause::Or(clauses) => union(clauses.iter().flat_map(ranges)),
        Clause::Field(path, condition, _) if path == &["_id"] => of_condition(condition, collation),
        _ => vec![KeyRange::ALL],
    }
}

fn of_condition(condition: &Condition, collation: &Collation) -> Vec<KeyRange> {
    match condition {
        Condition::And(conditions) => intersection(conditions.iter().map(|inner| of_condition(inner, collation))),
        Condition::Is(Predicate::In(set)) => {
            // A regular expression can match any string.
            let texts = set.patterns.first().map(|_| of_class(class(kind::STRING)));
            let keys = set.keys.iter().chain(set.inexact.iter().map(|bounds| &bounds.low));
            union(keys.map(|key| equal_to(key, collation)).chain(texts))
        }
        Condition::Is(Predicate::Compare(comparison)) if !matches!(comparison.kind, kind::MIN_KEY | kind::MAX_KEY) => {
            let equal = equal_to(&comparison.key.low, collation);
            let class = of_class(class(comparison.kind));
            let (from, to) = if comparison.side.is_lt() {
                (class.from, equal.to)
            } else {
                (equal.from, class.to)
            };
            vec![KeyRange { from, to }]
        }
        _ => vec![KeyRange::ALL],
    }
}

/// The range of the values that equal `key`. Documents are stored without a collation, so if the collation affects the
/// value, equal ones can be anywhere in its class (its group of comparable BSON types).
fn equal_to(key: &DocumentKey, collation: &Collation) -> KeyRange {
    match key.as_bytes().first() {
        Some(&class) if collation.affects(class) => of_class(class),
        _ => KeyRange {
            from: Some(key.clone()),
            to: Some(key.clone()),
        },
    }
}

/// The range of a whole class. Every key begins with its class.
fn of_class(class: u8) -> KeyRange {
    let bound = |byte| DocumentKey(vec![byte].into());
    KeyRange {
        from: Some(bound(class)),
        to: class.checked_add(1).map(bound),
    }
}

fn union(ranges: impl Iterator<Item = KeyRange>) -> Vec<KeyRange> {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_by(|left, right| left.from.cmp(&right.from));
    ranges.dedup_by(|next, kept| {
        let overlaps = kept.reaches(next.from.as_ref());
        if overlaps && kept.ends_before(next) {
            kept.to = next.to.take();
        }
        overlaps
    });
    ranges
}

fn intersection(lists: impl Iterator<Item = Vec<KeyRange>>) -> Vec<KeyRange> {
    // The short lists come first, so that a long one is not copied once for each of them.
    let mut lists: Vec<_> = lists.collect();
    lists.sort_by_key(Vec::len);
    lists
        .into_iter()
        .reduce(|left, right| overlaps(&left, &right))
        .unwrap_or_else(|| vec![KeyRange::ALL])
}

/// The intersection of two sorted lists of disjoint ranges.
fn overlaps(mut left: &[KeyRange], mut right: &[KeyRange]) -> Vec<KeyRange> {
    let mut overlaps = Vec::new();
    while let ([left_range, left_rest @ ..], [right_range, right_rest @ ..]) = (left, right) {
        let from = left_range.from.as_ref().max(right_range.from.as_ref());
        let earlier = if left_range.ends_before(right_range) {
            left = left_rest;
            left_range
        } else {
            right = right_rest;
            right_range
        };
        if earlier.reaches(from) {
            overlaps.push(KeyRange {
                from: from.cloned(),
                to: earlier.to.clone(),
            });
        }
    }
    overlaps
}

//! The shortcuts for readers must not only be right, but also save reading.

use bson::rawdoc;
use headwater_oplog::DocumentKey;
use headwater_query::{Collation, Filter, KeyRange, Projection, Sort, parse_document};

fn ranges(filter: &str) -> Vec<KeyRange> {
    Filter::parse(&parse_document(filter).unwrap(), &Collation::simple())
        .unwrap()
        .id_ranges()
}

fn range(from: i32, to: i32) -> KeyRange {
    let [from, to] = [from, to].map(|id| Some(DocumentKey::of_document(rawdoc! { "_id": id }.as_bytes()).unwrap()));
    KeyRange { from, to }
}

#[test]
fn ranges_are_as_narrow_as_the_filter() {
    assert_eq!(ranges("{_id: 7.0, a: 1}"), [range(7, 7)]);
    assert_eq!(
        ranges("{_id: {$in: [9, 'a', 3, 1, 3], $gt: 2}}"),
        [range(3, 3), range(9, 9)]
    );
    assert_eq!(
        ranges("{$or: [{_id: {$gte: 3, $lte: 8}}, {_id: 2}, {_id: {$gte: 1, $lte: 3}}]}"),
        [range(1, 8)]
    );
    assert_eq!(ranges("{_id: {$gt: 5, $lt: 1}}"), []);
    for unrestricted in ["{}", "{a: 1}", "{_id: {$ne: 1}}", "{$or: [{_id: 1}, {a: 1}]}"] {
        assert_eq!(ranges(unrestricted), [KeyRange::ALL], "{unrestricted}");
    }
}

#[test]
fn only_an_ascending_id_without_a_collation_needs_no_sorting() {
    let is_by_id = |sort, collation| {
        let collation = Collation::parse(&parse_document(collation).unwrap()).unwrap();
        Sort::parse(&parse_document(sort).unwrap(), &collation)
            .unwrap()
            .is_by_id()
    };
    assert!(is_by_id("{_id: 1}", "{}") && is_by_id("{}", "{locale: 'en'}"));
    assert!(
        !is_by_id("{_id: -1}", "{}") && !is_by_id("{a: 1, _id: 1}", "{}") && !is_by_id("{_id: 1}", "{locale: 'en'}")
    );
}

/// Readers evaluate on other threads than they parse on.
const _: Option<&(dyn Send + Sync)> = Some(&std::marker::PhantomData::<(Filter, Projection, Sort)>);

//! Rules of releases that no server at hand has. The expectations are those of MongoDB's compatibility notes.

use headwater_query::{Collation, Context, Filter, parse_document, unknown_rules_warning};

fn matches(version: &str, filter: &str, document: &str) -> bool {
    let context = Context::new(&Collation::simple()).with_version(version);
    let filter = Filter::parse_in(&parse_document(filter).unwrap(), &context).unwrap();
    filter.matches(parse_document(document).unwrap().as_bytes()).unwrap()
}

#[test]
fn from_9_0_on_a_path_that_ends_within_an_array_is_null() {
    for document in ["{a: []}", "{a: [7]}", "{a: [[{b: 1}]]}", "{a: [7, {b: 1}]}"] {
        for (condition, is_for_null) in [
            ("null", true),
            ("{$in: [null]}", true),
            ("{$gte: null}", true),
            ("{$lte: null}", true),
            ("{$ne: null}", false),
            ("{$nin: [null]}", false),
        ] {
            let filter = format!("{{'a.b': {condition}}}");
            let answers = ["8.3.7", "9.0.2"].map(|version| matches(version, &filter, document));
            assert_eq!(answers, [!is_for_null, is_for_null], "{filter} {document}");
        }
    }

    for (filter, document) in [
        ("{'a.b': null}", "{a: [{b: 1}]}"),
        ("{'a.0': null}", "{a: [7, 8]}"),
        ("{a: null}", "{a: []}"),
        ("{'a.b': {$exists: true}}", "{a: [7]}"),
    ] {
        assert!(!matches("9.0.2", filter, document), "{filter} {document}");
    }
}

#[test]
fn only_a_source_beyond_the_known_rules_gets_a_warning() {
    let warned = ["", "8.3.7", "9.0.4", "9.1.0", "10.0.0"].map(|version| unknown_rules_warning(version).is_some());
    assert_eq!(warned, [false, false, false, true, true]);
}

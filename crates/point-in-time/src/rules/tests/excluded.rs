//! Rules are judged by what they keep, and by what they do to indexes.

use super::*;

const HEX: &str = "65a1b2c3d4e5f60718293a4b";
const EXCLUDING: &str = "{user: {$nin: List('erased')}}";

/// The warnings of a plan and of its result, or the error of either.
fn judged(source: &InMemoryCollections, version: u32, rules: &Value, erased: &[&str]) -> Result<String, String> {
    let mut file = file(version, rules);
    if !erased.is_empty() {
        file["lists"] = json!({ "erased": erased });
    }
    let (ruled, view) = plan(source, file)?;
    let result = block_on(ruled.conclude()).map_err(|error| error.to_string())?;
    let warnings = result.into_iter().filter(|line| line.starts_with("warning"));
    Ok(Vec::from_iter(view.trial.unwrap().doubts.into_iter().chain(warnings)).join("\n"))
}

fn excluding(filter: &str) -> Value {
    json!([{ "ns": "shop.orders", "filter": filter }])
}

#[test]
fn a_narrower_rule_that_keeps_an_erased_person_fails_version_2() {
    let source = backup(&[
        ("shop.orders", &["{_id: 1, user: 4711, total: 20}"]),
        ("shop.carts", &["{_id: 1, user: 5}"]),
    ]);
    for first in [
        json!({ "ns": "shop.orders", "filter": "{total: {$gte: 10}}" }),
        json!({ "ns": "shop.orders", "filter": "{total: {$gte: 10}}", "mask": [{ "path": "user", "with": "hash" }] }),
    ] {
        let rules = json!([first, { "ns": "shop.*", "filter": EXCLUDING }]);
        let warning = judged(&source, 1, &rules, &["4711"]).unwrap();
        let error = judged(&source, 2, &rules, &["4711"]).unwrap_err();
        for text in [warning, error] {
            assert!(
                text.contains("shop.orders keeps documents with an id of the excluding list erased at user"),
                "{text}"
            );
            assert!(!text.contains("4711"), "{text}");
        }
        assert_eq!(judged(&source, 2, &rules, &["4712"]), Ok(String::new()));
    }
}

#[test]
fn an_id_is_found_in_any_type_and_behind_any_negation() {
    let object_id = format!("ObjectId('{HEX}')");
    let text = format!("'{}'", HEX.to_uppercase());
    let uuid = "UUID('3b241101-e2bb-4255-8caf-4136c566a962')";
    for (listed, stored) in [
        ("7", "'7'"),
        ("'7'", "Long(7)"),
        ("'7'", "[1, 7.0]"),
        (&object_id[..], &text[..]),
        (&text, &object_id),
        (uuid, "'3B241101-E2BB-4255-8CAF-4136C566A962'"),
    ] {
        let documents = [
            format!("{{_id: 'a', user: {listed}}}"),
            format!("{{_id: 'b', user: {stored}}}"),
        ];
        let source = backup(&[("shop.orders", &[&documents[0], &documents[1]])]);
        for filter in [
            EXCLUDING,
            "{user: {$not: {$in: List('erased')}}}",
            "{$nor: [{user: {$in: List('erased')}}, {_id: 'c'}]}",
            "{$and: [{_id: {$ne: 'c'}}, {user: {$nin: List('erased')}}]}",
            "{$expr: {$not: {$in: ['$user', List('erased')]}}}",
        ] {
            let error = judged(&source, 2, &excluding(filter), &[listed]).unwrap_err();
            assert!(
                error.contains("excluding list erased at user"),
                "{stored} {filter}: {error}"
            );
        }
    }
}

#[test]
fn a_file_that_may_be_right_only_gets_a_warning() {
    let source = backup(&[
        (
            "shop.orders",
            &[
                "{_id: 1, user: 7, held: true}",
                "{_id: 2, user: 8, lines: [{quantity: 7}]}",
            ],
        ),
        ("shop.invoices", &["{_id: 1, user: '7', likes: {'7': true}}"]),
    ]);
    let warnings = judged(&source, 2, &excluding(EXCLUDING), &["7"]).unwrap();
    for (collection, path) in [("orders", "lines"), ("invoices", "user"), ("invoices", "likes")] {
        let doubt = format!("shop.{collection} keeps a value of the excluding list erased in {path};");
        assert!(warnings.contains(&doubt) && !warnings.contains('7'), "{warnings}");
    }

    let unless_held = excluding("{$or: [{held: true}, {user: {$nin: List('erased')}}]}");
    let warnings = judged(&source, 2, &unless_held, &["7"]).unwrap();
    assert!(
        warnings.contains("shop.orders keeps a value of the excluding list erased in user"),
        "{warnings}"
    );
    assert_eq!(
        judged(&source, 2, &excluding("{user: {$in: List('erased')}}"), &["7"]),
        Ok(String::new())
    );
}

#[test]
fn a_deliberate_exception_and_a_pseudonym_that_equals_an_id_are_no_error() {
    let source = backup(&[
        ("shop.orders", &["{_id: 1, user: 7, held: true}"]),
        ("shop.carts", &["{_id: 1, user: 8}"]),
    ]);
    for rules in [
        json!([{ "ns": "shop.orders", "filter": "{}" }, { "ns": "shop.*", "filter": EXCLUDING }]),
        excluding("{$expr: {$cond: {if: '$held', then: true, else: {$not: {$in: ['$user', List('erased')]}}}}}"),
    ] {
        let warnings = judged(&source, 2, &rules, &["7"]).unwrap();
        assert!(warnings.contains("shop.orders keeps a value"), "{warnings}");
    }

    let pseudonym = hashed(&["7"])[0].to_string();
    let masked = json!([{ "ns": "shop.orders", "filter": EXCLUDING, "mask": [{ "path": "user", "with": "hash" }] }]);
    let (ruled, _) = plan(
        &source,
        file(1, &json!([{ "ns": "shop.orders", "mask": masked[0]["mask"] }])),
    )
    .unwrap();
    assert_eq!(
        documents_of(&ruled, "shop.orders")[0].get("user").unwrap().to_string(),
        pseudonym
    );
    assert_eq!(judged(&source, 2, &masked, &[&pseudonym]), Ok(String::new()));
}

#[test]
fn a_mask_that_breaks_an_index_gets_a_warning() {
    let indexes = vec![
        doc! { "name": "near", "key": { "geo": "2dsphere" } },
        doc! { "name": "words", "key": { "_fts": "text", "_ftsx": 1 }, "language_override": "lang" },
        doc! { "name": "spread", "key": { "tag": "hashed" } },
    ];
    let document = "{_id: 1, geo: {type: 'Point', coordinates: [1, 2], name: 'x'}, lang: 'de', tag: [1]}";
    let source = InMemoryCollections::default().with(collection("shop.users", doc! {}, indexes), encoded(&[document]));

    for (rules, index) in [
        (masks(json!({ "geo.coordinates": "remove" })), "2dsphere index near"),
        (masks(json!({ "geo.type": "hash" })), "2dsphere index near"),
        (
            json!([{ "ns": "shop.users", "only": ["geo.type"] }]),
            "2dsphere index near",
        ),
        (masks(json!({ "lang": "hash" })), "text index words"),
        (masks(json!({ "lang": { "set": "'xx'" } })), "text index words"),
        (masks(json!({ "tag": { "set": "[2]" } })), "hashed index spread"),
        (masks(json!({ "geo": "remove", "lang": "remove", "tag": "remove" })), ""),
        (
            masks(json!({ "geo.name": "hash", "geo.coordinates": { "set": "[0, 0]" }, "lang": { "set": "'none'" } })),
            "",
        ),
    ] {
        let warnings = judged(&source, 2, &rules, &[]).unwrap();
        assert!(
            warnings.contains(index) && warnings.is_empty() == index.is_empty(),
            "{rules}: {warnings}"
        );
    }
}

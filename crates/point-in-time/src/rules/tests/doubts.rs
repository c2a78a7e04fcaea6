//! Rules that would silently do nothing, or break the copy.

use proptest::prelude::*;

use super::*;

const ANN: &str = "ObjectId('65a1b2c3d4e5f60718293a4b')";

fn shop() -> InMemoryCollections {
    let user = format!("{{_id: {ANN}, email: 'MARK', born: Date(5), left: null, cards: [{{n: 'MARK'}}]}}");
    let order = format!("{{_id: 1, customer: {ANN}, email: 'MARK'}}");
    backup(&[
        ("shop.users", &[&user]),
        ("shop.orders", &[&order]),
        ("shop.logs", &["{_id: 1, customer: 'MARK'}"]),
    ])
}

/// Requires a warning in the plan and the result of version 1, and an error in the plan of version 2.
fn assert_doubt(source: &InMemoryCollections, rules: &Value, doubt: &str) {
    let (ruled, view) = plan(source, file(1, rules)).unwrap();
    let error = plan(source, file(2, rules)).err().unwrap_or_default();

    for text in [
        view.trial.unwrap().doubts.concat(),
        block_on(ruled.conclude()).unwrap().concat(),
        error,
    ] {
        assert!(text.contains(doubt) && !text.contains("MARK"), "{rules}: {text}");
    }
}

fn assert_no_doubt(source: &InMemoryCollections, rules: &Value) {
    assert_eq!(plan(source, file(2, rules)).err(), None, "{rules}");
}

#[test]
fn a_filter_that_cannot_exclude_anybody_is_a_doubt() {
    let text = "'65a1b2c3d4e5f60718293a4b'";
    for (ns, filter, doubt) in [
        (
            "shop.orders",
            format!("{{customerId: {{$nin: [{ANN}]}}}}"),
            "no document has customerId",
        ),
        (
            "shop.orders",
            format!("{{customer: {{$nin: [{ANN}, {text}]}}}}"),
            "customer with String",
        ),
        (
            "shop.orders",
            format!("{{customer: {{$nin: [[{ANN}]]}}}}"),
            "customer with Array",
        ),
        (
            "shop.orders",
            format!("{{customer: {{$not: {{$elemMatch: {{$in: [{ANN}]}}}}}}}}"),
            "customer with Array",
        ),
        (
            "shop.*",
            format!("{{customer: {{$ne: {ANN}}}}}"),
            "shop.logs: its filter compares customer",
        ),
    ] {
        assert_doubt(&shop(), &json!([{ "ns": ns, "filter": filter }]), doubt);
    }
}

#[test]
fn arrays_in_both_collections_do_not_hide_another_type_of_their_elements() {
    let source = backup(&[("shop.users", &["{of: [1]}"]), ("shop.logs", &["{of: ['MARK']}"])]);
    let rules = json!([{ "ns": "shop.*", "filter": "{of: {$ne: 1, $size: 1}}" }]);
    assert_doubt(&source, &rules, "shop.logs: its filter compares of with Number");
}

#[test]
fn a_wide_rule_is_judged_over_all_its_collections() {
    let wide = |path: &str, optional: bool| json!([{ "ns": "shop.*", "mask": [{ "path": path, "with": "email", "optional": optional }] }]);
    assert_no_doubt(&shop(), &wide("email", true));
    for path in ["emial", "**.email"] {
        assert_doubt(&shop(), &wide(path, true), &format!("no document has {path}"));
    }

    let advises_optional = |path: &str| {
        plan(&shop(), file(1, &wide(path, false)))
            .err()
            .unwrap()
            .contains("optional")
    };
    assert_eq!(["email", "emial"].map(advises_optional), [true, false]);
}

#[test]
fn a_path_may_be_absent_if_the_rule_says_so_but_not_of_another_type() {
    let rule = |filter: &str, path: &str| json!([{ "ns": "shop.users", "filter": filter, "may_be_absent": [path] }]);
    assert_no_doubt(&shop(), &rule("{erased: {$ne: true}}", "erased"));
    assert_no_doubt(&shop(), &rule("{left: {$lt: Date(9)}}", "left"));
    assert_doubt(&shop(), &rule("{born: '1970'}", "born"), "compares born with String");

    let error = plan(&shop(), file(2, &rule("{erasde: true}", "erased"))).err().unwrap();
    assert!(error.contains("spell both alike"), "{error}");
}

#[test]
fn a_doubt_that_the_plan_leaves_open_is_settled_by_the_result() {
    let documents = [vec!["{a: 1}"; 250], vec!["{rare: 1}"]].concat();
    let source = backup(&[("shop.users", &documents)]);

    for (filter, ends_well) in [("{rare: {$ne: 1}}", true), ("{raer: {$ne: 1}}", false)] {
        let rules = file(2, &json!([{ "ns": "*", "filter": filter }]));
        let (ruled, view) = plan_within(&source, rules, &Selection::default(), 0).unwrap();
        let trial = view.trial.unwrap();

        assert_eq!(
            (trial.documents_read, trial.is_complete, trial.open_doubts.len()),
            (100, false, 1)
        );
        assert_eq!(block_on(ruled.conclude()).is_ok(), ends_well);
    }
}

#[test]
fn a_narrow_rule_must_decide_about_the_masks_of_a_wider_one() {
    let mask = json!([{ "path": "email", "with": "email", "optional": true }]);
    let before_wide =
        |key: &str, value: Value| json!([{ "ns": "shop.orders", key: value }, { "ns": "shop.*", "mask": mask }]);

    assert_doubt(
        &shop(),
        &before_wide("filter", json!("{_id: 1}")),
        "switches off the mask of email",
    );
    assert_doubt(
        &shop(),
        &before_wide("unmasked", json!(["emial"])),
        "switches off the mask of email",
    );
    assert_doubt(
        &shop(),
        &json!([{ "ns": "shop.orders" }, { "ns": "*", "only": ["born"] }]),
        "switches off `only`",
    );
    for (key, value) in [
        ("mask", mask.clone()),
        ("only", json!(["customer"])),
        ("unmasked", json!(["email"])),
    ] {
        assert_no_doubt(&shop(), &before_wide(key, value));
    }
}

#[test]
fn a_narrow_rule_must_decide_about_the_filter_of_a_wider_one() {
    let filter = "{email: {$ne: 'MARK'}}";
    let mut rules = json!([{ "ns": "shop.orders" }, { "ns": "shop.*", "filter": filter }]);
    assert_doubt(&shop(), &rules, "switches off the filter");

    for own in [filter, "{}"] {
        rules[0]["filter"] = json!(own);
        assert_no_doubt(&shop(), &rules);
    }

    let series = collection("shop.system.buckets.orders", doc! { "timeseries": {} }, Vec::new());
    assert_eq!(restored(&series, &["{}"], json!([rules[0]])), Ok(vec![doc! {}]));
}

#[test]
fn spared_integers_must_not_share_a_unique_index_with_pseudonyms() {
    let index = doc! { "name": "u", "key": { "n": 1, "name": 1 }, "unique": true };
    let documents = encoded(&["{_id: 1, n: 7, name: 'MARK', age: 1}", "{_id: 2, staff: true}"]);
    let source = InMemoryCollections::default().with(collection("shop.users", doc! {}, vec![index]), documents);
    let sparing = |path: &str| {
        let mut rules = masks(json!({ path: "hash" }));
        rules[0]["spare"] = json!("{staff: true}");
        rules
    };

    assert_doubt(&source, &sparing("n"), "a spared integer at n");
    assert_no_doubt(&source, &masks(json!({ "n": "hash" })));
    for path in ["_id", "name", "age"] {
        assert_no_doubt(&source, &sparing(path));
    }
}

#[test]
fn set_changes_a_type_only_on_request() {
    let set = |value: &str, change_type: bool| json!([{ "ns": "shop.users", "mask": [{ "path": "born", "with": { "set": value }, "change_type": change_type }] }]);
    assert_doubt(
        &shop(),
        &set("'1990-01-01'", false),
        "changes born from DateTime to String",
    );
    for rules in [
        set("'unknown'", true),
        set("ISODate('1990-01-01')", false),
        set("null", false),
    ] {
        assert_no_doubt(&shop(), &rules);
    }
}

#[test]
fn a_mask_must_not_bring_documents_into_a_partial_unique_index() {
    let indexed = |filter: Document| {
        let index = doc! { "name": "u", "key": { "phone": 1 }, "unique": true, "partialFilterExpression": filter };
        let documents = encoded(&["{phone: '', n: 0, left: Date(1), is: {active: false}}"]);
        InMemoryCollections::default().with(collection("shop.users", doc! {}, vec![index]), documents)
    };

    for (filter, mask, collides) in [
        (
            doc! { "is.active": true },
            json!({ "is.active": { "set": "true" } }),
            true,
        ),
        (
            doc! { "is.active": true },
            json!({ "is": { "set": "{active: true}" } }),
            true,
        ),
        (doc! { "is.active": true }, json!({ "is.*": { "set": "false" } }), false),
        (doc! { "is.active": true }, json!({ "is": "remove" }), false),
        (doc! { "$or": [{ "left": null }] }, json!({ "left": "remove" }), true),
        (doc! { "n": { "$gt": 0 } }, json!({ "n": "hash" }), true),
        (doc! { "n": { "$gte": 0 } }, json!({ "n": "hash" }), false),
        (
            doc! { "phone": { "$type": "string" } },
            json!({ "phone": "hash" }),
            false,
        ),
    ] {
        if collides {
            assert_doubt(&indexed(filter), &masks(mask), "the unique index u skips documents");
        } else {
            assert_no_doubt(&indexed(filter), &masks(mask));
        }
    }

    // Only version 1 gives the empty string a pseudonym.
    let source = indexed(doc! { "phone": { "$gt": "" } });
    let doubts = |version| {
        plan(&source, file(version, &masks(json!({ "phone": "hash" }))))
            .unwrap()
            .1
            .trial
            .unwrap()
            .doubts
            .len()
    };
    assert_eq!([1, 2].map(doubts), [1, 0]);
}

/// A right file. Its paths stand between `<` and `>`, and the values that it compares between `«` and `»`.
const RIGHT: &str = r#"[
    {"ns": "shop.users",
     "filter": "{<_id>: {$nin: [«1», «2»]}, $or: [{'<home>.<city>': «'c0'»}, {<cards>: {$elemMatch: {<kind>: {$gt: «0»}}}}]}",
     "spare": "{<staff>: «true»}",
     "only": ["<email>", "<cards>", "<home>.<city>", "<team>"],
     "mask": [{"path": "<email>", "with": "email"}, {"path": "<cards>.<number>", "with": "remove"},
              {"path": "<team>.*.<name>", "with": "hash", "optional": true}]},
    {"ns": "shop.*",
     "filter": "{<at>: {$not: {$lt: «Date(1)»}}, <of>: {$ne: {<id>: «2»}}, $expr: {$ne: ['$<customer>', «1»]}}",
     "mask": [{"path": "<email>", "with": "email", "optional": true}]}
]"#;

/// Every file that differs from the right one by one slip.
fn slips(typo: usize) -> Vec<String> {
    let mut all = Vec::new();
    for (start, mark) in RIGHT.match_indices(['<', '«']) {
        let (right, rest) = RIGHT[start + mark.len()..].split_once(['>', '»']).unwrap();
        let mut wrong = Vec::new();
        if mark == "<" {
            let (before, after) = right.split_at(typo % right.len());
            wrong.extend([
                format!("{before}{}", &after[1..]),
                format!("{before}x{after}"),
                right.to_uppercase(),
            ]);
        } else {
            let type_of = |text: &str| headwater_query::parse_value(text).unwrap().element_type();
            let values = ["1", "'1'", "true", "Date(1)", ANN].into_iter();
            wrong.extend(
                values
                    .filter(|value| type_of(value) != type_of(right))
                    .map(str::to_owned),
            );
        }
        all.extend(wrong.iter().map(|wrong| format!("{}{wrong}{rest}", &RIGHT[..start])));
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_file_with_a_slip_is_rejected_or_gives_the_same_documents(
        values in prop::collection::vec(0..4_u8, 0..130),
        typo in 0..8_usize,
        budget in prop::sample::select(vec![0, u64::MAX]),
    ) {
        let user = |(id, n): (usize, &u8)| format!(
            "{{_id: {id}, email: 'e{id}', home: {{city: 'c{n}'}}, cards: [{{kind: {n}, number: 1}}], team: {{k{n}: {{name: 'n'}}}}, staff: {}}}",
            *n == 3
        );
        let order = |n: &u8| format!("{{at: Date({n}), of: {{id: {n}}}, customer: {n}, email: 'e'}}");
        let users = Vec::from_iter(values.iter().enumerate().map(user));
        let orders = Vec::from_iter(values.iter().chain(&[3]).map(order));
        let source = backup(&[("shop.logs", &["{}"])])
            .with(collection("shop.users", doc! {}, Vec::new()), encoded(&users))
            .with(collection("shop.orders", doc! {}, Vec::new()), encoded(&orders));

        let restore = |text: &str| {
            let rules: Value = serde_json::from_str(&text.replace(['<', '>', '«', '»'], "")).unwrap();
            let (ruled, _) = plan_within(&source, file(2, &rules), &Selection::default(), budget).ok()?;
            block_on(ruled.conclude()).ok()?;
            Some(["shop.users", "shop.orders", "shop.logs"].map(|name| documents_of(&ruled, name)))
        };
        let right = restore(RIGHT).unwrap();
        for slip in slips(typo) {
            prop_assert!(restore(&slip).is_none_or(|found| found == right), "{}", slip);
        }
    }
}

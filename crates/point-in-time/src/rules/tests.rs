mod doubts;
mod excluded;
mod results;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, Document, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::executor::block_on;
use headwater_protocol::admin::{At, Destination, RulesView};
use headwater_query::parse_document;
use serde_json::{Value, json};

use super::*;
use crate::naming::{Selection, choose};
use crate::source::{InMemoryCollections, PointInTimeCollection, Source, all_documents};

const SECRET: &str = "0123456789abcdef";

fn collection(name: &str, options: Document, indexes: Vec<Document>) -> PointInTimeCollection {
    let indexes = indexes.into();
    PointInTimeCollection {
        indexes,
        ..PointInTimeCollection::example(name, options)
    }
}

fn users() -> PointInTimeCollection {
    collection("shop.users", doc! {}, Vec::new())
}

fn masks(all: Value) -> Value {
    let mask = |(path, with): (&String, &Value)| json!({ "path": path, "with": with });
    json!([{ "ns": "shop.users", "mask": Vec::from_iter(all.as_object().unwrap().iter().map(mask)) }])
}

fn encoded(documents: &[impl AsRef<str>]) -> Vec<Bytes> {
    documents
        .iter()
        .map(|text| parse_document(text.as_ref()).unwrap().into_bytes().into())
        .collect()
}

fn backup(collections: &[(&str, &[&str])]) -> InMemoryCollections {
    let mut all = InMemoryCollections::default();
    for (name, documents) in collections {
        all = all.with(collection(name, doc! {}, Vec::new()), encoded(documents));
    }
    all
}

fn file(version: u32, rules: &Value) -> Value {
    json!({ "version": version, "secret": SECRET, "others": "keep", "rules": rules })
}

/// The source with rules, after all checks of a plan for 1 February 1970.
fn plan(source: &InMemoryCollections, file: Value) -> Result<(Ruled, RulesView), String> {
    plan_within(source, file, &Selection::default(), u64::MAX)
}

fn plan_within(
    source: &InMemoryCollections,
    file: Value,
    selection: &Selection,
    budget: u64,
) -> Result<(Ruled, RulesView), String> {
    let rules: RestoreRules = serde_json::from_value(file).unwrap();
    check(&RestoreRequest {
        rules: Some(rules.clone()),
        ..RestoreRequest::everything(At::Latest, Destination::Archive)
    })?;

    let chosen = choose(source.collections(), Vec::new(), selection).unwrap();
    let origin = Origin {
        version: "8.0.0",
        seconds: 31 * 86_400,
    };
    let set = RuleSet::new(&rules, &source.collections(), &chosen, origin)?;
    let mut view = set.view(&rules);
    let ruled = block_on(Ruled::new(Arc::new(source.clone()), set)).map_err(|e| e.to_string())?;
    block_on(ruled.try_for_plan(&mut view, budget)).map_err(|e| e.to_string())?;
    Ok((ruled, view))
}

fn documents_of(ruled: &Ruled, name: &str) -> Vec<Document> {
    let all = block_on(all_documents(ruled, collection(name, doc! {}, Vec::new()).uuid)).unwrap();
    all.iter()
        .map(|bytes| Document::from_reader(&bytes[..]).unwrap())
        .collect()
}

fn restored(of: &PointInTimeCollection, documents: &[&str], rules: Value) -> Result<Vec<Document>, String> {
    let source = InMemoryCollections::default().with(of.clone(), encoded(documents));
    let (ruled, _) = plan(&source, json!({ "secret": SECRET, "rules": rules }))?;
    let all = block_on(all_documents(&ruled, of.uuid)).map_err(|e| e.to_string())?;
    Ok(all
        .iter()
        .map(|bytes| Document::from_reader(&bytes[..]).unwrap())
        .collect())
}

fn hashed(values: &[&str]) -> Vec<Bson> {
    let documents = Vec::from_iter(values.iter().map(|value| format!("{{v: {value}}}")));
    let documents = Vec::from_iter(documents.iter().map(String::as_str));
    let all = restored(&users(), &documents, masks(json!({ "v": "hash" }))).unwrap();
    all.iter().map(|one| one.get("v").unwrap().clone()).collect()
}

#[test]
fn masks_pass_through_arrays_and_leave_the_rest() {
    let document = "{_id: 1, mail: 'MARK', born: 'MARK', n: null, 'cards.number': 'MARK', tags: ['MARK', ['MARK']],
        cards: [{number: 'MARK', kind: 'a'}, [{number: ['MARK']}], null, {}]}";
    let all = json!({ "mail": "email", "born": { "set": "0" }, "cards.number": "remove", "tags": "hash", "n": "hash" });
    let hash = hashed(&["'MARK'"])[0].as_str().unwrap().to_owned();
    let wanted = format!(
        "{{_id: 1, mail: '{hash}@example.invalid', born: 0, n: null, tags: ['{hash}', ['{hash}']], cards: [{{kind: 'a'}}, [{{}}], null, {{}}]}}"
    );
    let found = RawDocumentBuf::try_from(&restored(&users(), &[document], masks(all)).unwrap()[0]).unwrap();
    assert_eq!(found, parse_document(&wanted).unwrap());
}

#[test]
fn pseudonyms_never_change_and_keep_their_type() {
    let uuid = "UUID('00000000-0000-0000-0000-000000000001')";
    let found = hashed(&[
        "'ann'",
        "7",
        "NumberLong(7)",
        "7.0",
        "ObjectId('000000000000000000000001')",
        uuid,
    ]);
    let wanted = "{v: ['35eb534c8c7faf2cc69e97db9e9b0a3b', 64216659, NumberLong(64216659), 64216659.0,
        ObjectId('ed9b981085a3e790f7965956'), UUID('373f4db5-a62d-43c5-89c9-1b7b7af69329')]}";
    assert_eq!(
        doc! { "v": found }.to_vec().unwrap(),
        parse_document(wanted).unwrap().as_bytes()
    );
}

#[test]
fn different_integers_get_different_pseudonyms_that_fit_their_type() {
    let edges = [
        0,
        i64::from(i32::MAX),
        1 << 53,
        i64::MAX - 300,
        i64::from(i32::MIN),
        -1 << 53,
        i64::MIN + 300,
    ];
    let numbers = Vec::from_iter(edges.iter().flat_map(|edge| edge - 300..=edge + 300));
    let texts = Vec::from_iter(numbers.iter().map(|number| format!("NumberLong('{number}')")));
    let found = hashed(&Vec::from_iter(texts.iter().map(String::as_str)));
    let found = Vec::from_iter(found.iter().map(|value| value.as_i64().unwrap()));
    assert_eq!(BTreeSet::from_iter(&found).len(), numbers.len());
    for (number, new) in numbers.iter().zip(&found) {
        let traits = |n: &i64| (*n < 0, i32::try_from(*n).is_ok(), (-1 << 53..1 << 53).contains(n));
        assert!(number != new && traits(number) == traits(new), "{number}: {new}");
    }
}

#[test]
fn what_every_version_rejects_is_an_error_without_a_value() {
    let unique = |more: Document| {
        let mut index = doc! { "name": "u", "key": { "a.b": 1 }, "unique": true };
        index.extend(more);
        collection("shop.users", doc! {}, vec![index])
    };
    let with = |options| collection("shop.users", options, Vec::new());
    let series = collection(
        "shop.system.buckets.users",
        doc! { "timeseries": { "metaField": "m" } },
        Vec::new(),
    );
    let rule = |key: &str, value: Value| json!([{ "ns": "shop.users", key: value }]);
    for (of, rules, error) in [
        (users(), json!([]), "no rule matches shop.users"),
        (
            users(),
            json!([{ "ns": "*" }, { "ns": "shop.user" }]),
            "matches no collection",
        ),
        (
            users(),
            json!([{ "ns": "shop.*" }, { "ns": "shop.users" }]),
            "move it up",
        ),
        (users(), masks(json!({ "nmae": "hash" })), "matches nothing"),
        (
            users(),
            masks(json!({ "list.0": "remove" })),
            "leads into a value of type String",
        ),
        (
            users(),
            masks(json!({ "name.first": "remove" })),
            "leads into a value of type String",
        ),
        (users(), masks(json!({ "a": "hash" })), "type EmbeddedDocument"),
        (users(), masks(json!({ "half": "hash" })), "type Double"),
        (users(), masks(json!({ "_id": "email" })), "takes only strings"),
        (users(), masks(json!({ "a": "remove", "a.b": "hash" })), "overlaps"),
        (users(), masks(json!({ "list.$[]": "hash" })), "is not a path"),
        (users(), masks(json!({ "_id": "remove" })), "unique index _id_"),
        (
            users(),
            rule("filter", json!("{$expr: {$toInt: '$name'}}")),
            "fails on a document",
        ),
        (users(), rule("filter", json!("{name")), "the filter"),
        (unique(doc! {}), masks(json!({ "a": "remove" })), "unique index u"),
        (unique(doc! {}), rule("only", json!(["name"])), "unique index u"),
        (
            unique(doc! { "sparse": true }),
            masks(json!({ "a.b": { "set": "1" } })),
            "unique index u",
        ),
        (unique(doc! { "sparse": true }), masks(json!({ "a.b": "remove" })), ""),
        (
            with(doc! { "clusteredIndex": true }),
            masks(json!({ "_id": "hash" })),
            "clustered",
        ),
        (series.clone(), masks(json!({ "m": "hash" })), "neither mask nor only"),
        (
            series,
            rule("filter", json!("{$or: [{m: 1}, {more: 1}]}")),
            "only by its metaField",
        ),
    ] {
        let document = "{_id: 1, name: 'MARK', list: ['MARK'], a: {b: 'MARK'}, half: 0.5}";
        let found = restored(&of, &[document], rules).err().unwrap_or_default();
        assert!(
            found.contains(error) && found.is_empty() == error.is_empty() && !found.contains("MARK"),
            "{error}: {found}"
        );
    }
}

#[test]
fn a_filter_has_the_collation_of_its_collection_and_sees_the_meta_field_of_a_bucket() {
    let rule = json!([{ "ns": "shop.*", "filter": "{'m.tenant': 'ann'}" }]);
    let collated = collection(
        "shop.users",
        doc! { "collation": { "locale": "en", "strength": 2 } },
        Vec::new(),
    );
    let documents = ["{m: {tenant: 'ANN'}}", "{meta: {tenant: 'ann'}}", "{}"];
    assert_eq!(
        restored(&collated, &documents, rule.clone()).unwrap(),
        [doc! { "m": { "tenant": "ANN" } }]
    );
    let series = collection(
        "shop.system.buckets.users",
        doc! { "timeseries": { "metaField": "m" } },
        Vec::new(),
    );
    assert_eq!(
        restored(&series, &documents, rule).unwrap(),
        [doc! { "meta": { "tenant": "ann" } }]
    );
}

#[test]
fn a_restore_that_resumed_counts_all_documents() {
    let rule = json!([{ "ns": "*", "filter": "{t: 7}", "only": ["a"], "mask": [{ "path": "a", "with": "hash" }] }]);
    let documents = Vec::from_iter((0..300).map(|n| {
        if n % 3 == 0 {
            "{t: 7, a: [1, 2], b: 1}"
        } else {
            "{t: 8}"
        }
    }));
    let source = backup(&[("shop.users", &documents)]);
    let (ruled, _) = plan_within(&source, file(1, &rule), &Selection::default(), 0).unwrap();
    let rest = block_on(async {
        let first = ruled
            .rows(users().uuid, None)
            .await
            .unwrap()
            .next_batch()
            .await
            .unwrap();
        let mut rows = ruled
            .rows(users().uuid, first.last().map(|row| row.key.clone()))
            .await
            .unwrap();
        let mut count = first.len();
        while let more @ 1.. = rows.next_batch().await.unwrap().len() {
            count += more;
        }
        count
    });
    assert_eq!(rest, 100);
    assert_eq!(
        block_on(ruled.conclude()).unwrap(),
        ["the rules kept 100 of 300 documents, and masked 200 values"]
    );
}

//! Indexes have the bytes that a genuine server writes. `validate` is no proof of that: it misses wrong type bits.

use std::path::Path;

use anyhow::{Result, ensure};
use bson::{Bson, Document, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_tests::replica_set::copy_data;

use super::files::{Files, compare_indexes, tamper};
use super::shop::{after_a_crash, commands, validate, written};
use super::values::{Values, borders};
use crate::setup::case::{Case, says};

/// The collections with their indexes. A server rejects arrays in a hashed index, and parallel arrays in any.
const INDEXES: &str = r#"{
    plain: [{key: {a: 1}}, {key: {a: -0.5, b: 1}}, {key: {a: 'hashed'}}, {key: {b: 'hashed'}, sparse: true},
        {key: {b: -1, 'a.b': 'hashed'}}, {key: {'a.a': 'hashed', b: 1}, sparse: 1}, {key: {b: 1}, hidden: true, expireAfterSeconds: 5},
        {key: {_id: -1, b: 1}, unique: true}],
    nested: [{key: {a: 1}}, {key: {'a.b': -1}}, {key: {'a.a.b': 1}, sparse: true}, {key: {'a.a': 1, 'a.b': -1}},
        {key: {a: 1, 'a.b': 1}}, {key: {'b.a.a': 1, 'b.b': 1, 'b.a': -1}, sparse: true}, {key: {b: 1}, sparse: true},
        {key: {b: -1, _id: 1}, unique: true},
        {key: {b: 1}, partialFilterExpression: {a: {$gt: 5}}}, {key: {b: 1}, partialFilterExpression: {'a.b': {$exists: true}}},
        {key: {b: 1}, partialFilterExpression: {a: {$type: 'string'}}},
        {key: {b: 1}, partialFilterExpression: {$or: [{a: {$in: [1, 'a', true, []]}}, {'a.b': {$lte: 'b'}, b: {$gte: {}}}]}},
        {key: {a: 1}, partialFilterExpression: {'a.a': {$lt: 0}}}],
    positions: [{key: {'a.0': 1}}, {key: {'a.1.b': -1}, sparse: true}, {key: {'a.0': 1, 'a.1': -1}}, {key: {'a.0': 1, 'a.b': 1}},
        {key: {'a.a.0': 1}}, {key: {'a.0.a.1': 1}}, {key: {a: 1, 'a.2': 1}, sparse: true}, {key: {'a.00': 1}}],
    keyless: [{key: {'c.d': '2dsphere', n: 1}}, {key: {c: '2d'}}, {key: {c: 'text', d: 'text'}}, {key: {'c.$**': 1}}],
    nulls: [{key: {b: 1}, partialFilterExpression: {'a.a': null}}, {key: {b: 1}, partialFilterExpression: {a: {$in: [null, 3]}}}],
    ids: [{key: {_id: 'hashed'}}],
    clustered: [{key: {a: -1}}, {key: {b: 1}, unique: true, sparse: true}],
    collated: [{key: {a: 1}}],
}"#;

/// Documents with nests in each collection. A server rejects many of them, which takes far longer than an insert.
const NESTS: usize = 1500;

/// An index on a position is left to the server for these.
fn has_array_in_array(value: &Bson) -> bool {
    match value {
        Bson::Document(fields) => fields.values().any(has_array_in_array),
        Bson::Array(members) => members
            .iter()
            .any(|one| one.as_array().is_some() || has_array_in_array(one)),
        _ => false,
    }
}

/// `flat` further documents have two values that are no nests.
fn documents(collection: &str, flat: usize, values: &mut Values) -> Vec<Document> {
    // These need more than 127 bytes of type bits, and a long cell.
    let long = [Bson::from(doc! { "many": vec![1.0; 600] }), "x".repeat(40_000).into()];
    let fixed = match collection {
        "plain" => [borders(), long.into()].concat(),
        "nulls" => {
            let all = [
                doc! {},
                doc! { "a": null },
                doc! { "a": 3 },
                doc! { "a": {} },
                doc! { "a": { "a": null } },
                doc! { "a": { "a": 1 } },
            ];
            return all.into();
        }
        "collated" => return (0..100).map(|n| doc! { "_id": n, "a": [f64::from(n), 0.5] }).collect(),
        _ => Vec::new(),
    };
    let mut all: Vec<Document> = fixed.into_iter().map(|a| doc! { "a": a }).collect();
    if collection == "plain" {
        all.extend((0..flat).map(|_| doc! { "a": values.scalar(), "b": values.scalar() }));
    }
    all.extend((0..NESTS).map(|n| {
        values.object(if matches!(collection, "nested" | "positions") {
            4
        } else {
            n % 3
        })
    }));
    if collection == "positions" {
        all.retain(|document| !document.values().any(has_array_in_array));
        all.push(doc! { "a": { "0": 1, "1": { "b": [2, 3] } } });
    }
    for (n, document) in (0..).zip(&mut all) {
        document.insert(
            "_id",
            if matches!(collection, "ids" | "clustered") {
                values.nest(1)
            } else {
                Bson::Int32(n)
            },
        );
    }
    all
}

/// The record ids of the source are those of the directory, since it gets its documents in the order of `_id`.
async fn compare(release: &str, flat: usize) -> Result<usize> {
    let (mut case, mut values) = (Case::on(release).await?, Values::new((NESTS + flat) as u64)?);
    let mut later = Vec::new();
    for (name, indexes) in Document::try_from(headwater_query::parse_document(INDEXES)?)? {
        let indexes = indexes
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document)
            .cloned()
            .enumerate();
        let indexes: Vec<Document> = indexes
            .map(|(n, index)| index.into_iter().chain(doc! { "name": format!("i{n}") }).collect())
            .collect();
        let (create, index) = (
            match name.as_str() {
                "clustered" => doc! { "create": &name, "clusteredIndex": { "key": { "_id": 1 }, "unique": true } },
                "collated" => doc! { "create": &name, "collation": { "locale": "de" } },
                _ => doc! { "create": &name },
            },
            doc! { "createIndexes": &name, "indexes": indexes },
        );
        // A first collection drops what the server rejects, and sorts the rest.
        case.run("sieve", create.clone()).await?;
        case.run("sieve", index.clone()).await?;
        let [sieve, keys] = ["sieve", "keys"].map(|db| case.source.client().database(db));
        let generated = documents(&name, flat, &mut values);
        for some in generated.chunks(1000) {
            // Its errors may quote keys that are not UTF-8.
            _ = sieve
                .run_command(doc! { "insert": &name, "documents": some, "ordered": false })
                .await;
        }
        let mut taken: Vec<RawDocumentBuf> = sieve
            .collection(&name)
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?;
        ensure!(
            taken.len() > generated.len() / 4,
            "{name} takes only {} documents",
            taken.len()
        );
        case.run("keys", create).await?;
        let keys = keys.collection::<RawDocumentBuf>(&name);
        later.push((keys.clone(), taken.split_off(taken.len() / 2)));
        keys.insert_many(taken).await?;
        case.run("keys", index).await?;
    }
    case.run("sieve", doc! { "dropDatabase": 1 }).await?;
    case.protect().await?;
    for (collection, documents) in later {
        collection.insert_many(documents).await?;
    }
    let (folder, ended) = written(&case, &[]).await?;
    says(&ended, 0, &[])?;
    case.source.member_mut(0).stop().await?;
    let entries = compare_indexes(&case.source.member(0).data(), &folder.join("data"), "keys")?;
    eprintln!("{entries} entries are equal on {release}");
    validate(after_a_crash(release, &folder).await?.client()).await?;
    Ok(entries)
}

async fn indexes_equal_those_of_the_server(release: &str) -> Result<()> {
    ensure!(compare(release, 0).await? > 100_000);
    Ok(())
}
on_every_release!(indexes_equal_those_of_the_server);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_million_keys_equal_those_of_each_server() -> Result<()> {
    for (release, flat) in [("7.0", 102_001), ("8.0", 102_002), ("8.3", 102_003)] {
        ensure!(compare(release, flat).await? > 1_000_000);
    }
    Ok(())
}

/// Plants the mistakes that a server does not report at its start.
async fn the_checks_find_a_faulty_writer(release: &str) -> Result<()> {
    let mut case = Case::on(release).await?;
    case.protect().await?;
    let shop =
        "{insert: 'c', documents: [{_id: 1, a: [2.0, 3]}]}, {createIndexes: 'c', indexes: [{key: {a: 1}, name: 'a'}]}";
    commands(case.source.client(), "shop", shop).await?;
    let whole = written(&case, &[]).await?.0.join("data");
    case.source.member_mut(0).stop().await?;
    let (ident, _) = &Files::open(&whole)?.indexes("shop")?["c a"];
    let faulty = |plant: &dyn Fn(&Path) -> Result<()>| {
        let folder = case.env.new_folder("faulty")?;
        copy_data(&whole, &folder.join("data"))?;
        plant(&folder.join("data")).map(|()| folder)
    };
    let compared = |folder: &Path| {
        format!(
            "{:?}",
            compare_indexes(&case.source.member(0).data(), &folder.join("data"), "shop")
        )
    };
    assert_eq!(compared(&faulty(&|_| Ok(()))?), "Ok(3)");

    let long_for_double = faulty(&|data| tamper(data, ident, b"\x04\0\x08\x07\x01", b"\x04\0\x08\x07\x02"))?;
    ensure!(compared(&long_for_double).contains("entry 0 of c a"));
    let not_multikey = faulty(&|data| tamper(data, "_mdb_catalog", b"multikey\0\x01", b"multikey\0\0"))?;
    ensure!(compared(&not_multikey).contains("multikey of c a"));

    let generation = |number: u64| [0, number].map(u64::to_le_bytes).concat();
    let equal_generations = faulty(&|data| tamper(data, ident, &generation(2), &generation(3)))?;
    let validated = validate(after_a_crash(release, &equal_generations).await?.client()).await;
    ensure!(
        format!("{validated:?}").contains("shop.c is not valid"),
        "{validated:?}"
    );

    let without_history = faulty(&|data| {
        let text = std::fs::read_to_string(data.join("WiredTiger.backup"))?;
        let kept = text
            .split_inclusive('\n')
            .filter(|line| !line.contains("WiredTigerHS") && !line.contains("IuQQ"));
        std::fs::write(data.join("WiredTiger.backup"), kept.collect::<String>())?;
        Ok(std::fs::remove_file(data.join("WiredTigerHS.wt"))?)
    })?;
    let server = after_a_crash(release, &without_history).await?;
    assert_eq!(crate::setup::case::count(server.client(), "shop", "c").await?, 0);
    Ok(())
}
on_every_release!(the_checks_find_a_faulty_writer);

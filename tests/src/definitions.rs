//! Generates unusual collections, indexes and views that a server accepts, from a seed.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bson::{Bson, DateTime, Document, RawDocumentBuf, doc};
use mongodb::error::ErrorKind;
use mongodb::{Client, Database};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// Which definitions are generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinds {
    /// All that the server accepts.
    All,
    /// Those that a dump in mongodump's format can express, and that mongorestore 100.13.0 supports.
    Dumpable,
}

/// A placeholder for text that is not UTF-8. Commands are sent with bytes `0xFC` in its place, as old drivers without support
/// for encodings did. It has three characters, because a single `~` might be part of a length.
const OTHER_TEXT: &str = "~~~";

/// Encodes a command, and replaces `~~~` by invalid UTF-8.
pub fn in_other_text(command: &Document) -> Result<RawDocumentBuf> {
    let mut bytes = command.to_vec()?;
    while let Some(at) = bytes
        .windows(OTHER_TEXT.len())
        .position(|three| three == OTHER_TEXT.as_bytes())
    {
        bytes[at..at + OTHER_TEXT.len()].fill(0xFC);
    }
    Ok(RawDocumentBuf::from_bytes(bytes)?)
}

/// Creates so many collections and views with documents and indexes in the databases `odd0` to `odd2`. Definitions that the
/// server refuses are replaced by others. `round` is part of the names.
pub async fn define(client: &Client, rng: &mut SmallRng, round: usize, count: usize, kinds: Kinds) -> Result<()> {
    let mut refused = 0;
    for n in 0..count {
        let database = client.database(&format!("odd{}", n % 3));
        let name = format!("{} {round}.{n}", name(rng));
        while let Some(why) = create(&database, rng, &name, kinds).await? {
            refused += 1;
            ensure!(refused < count * 4, "the server refuses nearly everything: {why}");
        }
    }
    Ok(())
}

/// Changes some definitions by `collMod`, and drops others.
pub async fn change(client: &Client, rng: &mut SmallRng) -> Result<()> {
    let mut changed = 0;
    for n in 0..3 {
        let database = client.database(&format!("odd{n}"));
        // Mongod 6.0.27 crashes on some changes of views and of buckets.
        let list = doc! { "listCollections": 1, "nameOnly": true, "filter": { "type": "collection" } };
        let listed = database.run_command(list).await?;
        let collections = listed.get_document("cursor")?.get_array("firstBatch")?;
        let names = collections
            .iter()
            .filter_map(|collection| collection.as_document()?.get_str("name").ok())
            .filter(|name| !name.starts_with("system."));
        // The order of a listing differs from run to run, and a seed must always give the same changes.
        for name in names.collect::<BTreeSet<_>>() {
            let index = |change: Document| {
                let mut index = doc! { "name": "i0" };
                index.extend(change);
                doc! { "collMod": name, "index": index }
            };
            let change = match rng.random_range(0..12) {
                0 => index(doc! { "hidden": true }),
                1 => index(doc! { "hidden": false }),
                2 => index(doc! { "prepareUnique": true }),
                3 => index(doc! { "expireAfterSeconds": rng.random_range(1..i32::MAX) }),
                4 => index(doc! { "forceNonUnique": true }),
                5 => doc! { "collMod": name, "validator": filter(rng), "validationLevel": "off" },
                6 => doc! { "collMod": name, "validator": {} },
                7 => doc! { "collMod": name, "validationAction": "warn" },
                8 => doc! { "collMod": name, "expireAfterSeconds": "off" },
                9 => doc! { "collMod": name, "changeStreamPreAndPostImages": { "enabled": true } },
                10 => doc! { "collMod": name, "cappedSize": rng.random_range(1..100_000) },
                _ => doc! { "dropIndexes": name, "index": "i1" },
            };
            changed += usize::from(refusal(&database, &change).await?.is_none());
        }
    }
    ensure!(changed > 0, "no definition could be changed");
    Ok(())
}

/// Creates a collection or view, or returns why another definition is needed.
async fn create(database: &Database, rng: &mut SmallRng, name: &str, kinds: Kinds) -> Result<Option<String>> {
    let all = kinds == Kinds::All;
    let mut create = doc! { "create": name };
    let kind = rng.random_range(0..if all { 10 } else { 7 });
    match kind {
        0 => {
            let mut others = database.list_collection_names().await?;
            others.sort();
            let on = others.choose(rng).cloned().unwrap_or_else(|| "nothing".to_owned());
            create.extend(doc! { "viewOn": on, "pipeline": [{ "$match": filter(rng) }, { "$addFields": { "x": { "$literal": value(rng) } } }] });
        }
        1 | 2 => {
            create.extend(doc! { "capped": true, "size": rng.random_range(1..50_000), "max": rng.random_range(1..60) })
        }
        7 => {
            let clustered = doc! { "key": { "_id": 1 }, "unique": true, "name": *["by key", "~~~id", "cl"].choose(rng).unwrap_or(&"cl") };
            create.extend(doc! { "clusteredIndex": clustered, "expireAfterSeconds": rng.random_range(i64::from(i32::MAX) / 2..i64::from(i32::MAX)) });
        }
        8 => {
            let granularity = *["seconds", "minutes", "hours"].choose(rng).unwrap_or(&"hours");
            create.insert(
                "timeseries",
                doc! { "timeField": "t", "metaField": "m", "granularity": granularity },
            );
        }
        _ => {}
    }
    if kind != 8 && rng.random_bool(0.4) {
        create.insert("collation", collation(rng));
    }
    if !matches!(kind, 0 | 8) && rng.random_bool(0.4) {
        create.insert("validator", filter(rng));
        create.insert(
            "validationLevel",
            *["off", "strict", "moderate"].choose(rng).unwrap_or(&"off"),
        );
        // Mongorestore's inserts do not bypass validation.
        let action = if all && rng.random_bool(0.5) { "error" } else { "warn" };
        create.insert("validationAction", action);
    }
    if all && matches!(kind, 3 | 4) && rng.random_bool(0.3) {
        create.insert("changeStreamPreAndPostImages", doc! { "enabled": true });
    }
    if all && matches!(kind, 5 | 6) && rng.random_bool(0.3) {
        let engine = doc! { "wiredTiger": { "configString": "block_compressor=zlib" } };
        create.insert("storageEngine", engine);
    }
    if !all && is_beyond_dumps(&create) {
        return Ok(Some("no dump can express it".to_owned()));
    }
    let refused = refusal(database, &create).await?;
    if kind == 0 || refused.is_some() {
        return Ok(refused);
    }
    let mut documents: Vec<Document> = (0..rng.random_range(0..40)).map(|n| document(rng, n, kind)).collect();
    if !all && create.contains_key("capped") {
        // Mongorestore inserts these before all others, but a capped collection has an order.
        documents.retain(|document| !has_inner_timestamp(document));
    }
    if !documents.is_empty() {
        let insert =
            doc! { "insert": name, "documents": documents, "ordered": false, "bypassDocumentValidation": true };
        // Some collections refuse some of these documents.
        if let Some(why) = refusal(database, &insert).await? {
            eprintln!("no documents: {why}");
        }
    }
    for n in 0..rng.random_range(0..5) {
        let index = index(rng, n, kind == 8);
        if all || !is_beyond_dumps(&index) {
            // Some indexes conflict with others, or with the documents.
            refusal(database, &doc! { "createIndexes": name, "indexes": [index] }).await?;
        }
    }
    Ok(None)
}

fn has_inner_timestamp(document: &Document) -> bool {
    let inner = document.values().filter_map(Bson::as_document);
    inner
        .flat_map(Document::values)
        .any(|value| value.as_timestamp().is_some())
}

/// Whether a dump cannot express it: it contains invalid UTF-8, or names that mean a type in extended JSON.
fn is_beyond_dumps(definition: &Document) -> bool {
    let text = format!("{definition:?}");
    [OTHER_TEXT, "$date", "$numberLong", "$oid"]
        .iter()
        .any(|part| text.contains(part))
}

/// Sends a command, and returns why the server refused it, if it did. Fails if the server is gone: each further command
/// would wait a minute for it.
async fn refusal(database: &Database, command: &Document) -> Result<Option<String>> {
    match database.run_raw_command(in_other_text(command)?).await {
        Ok(_) => Ok(None),
        Err(error) if matches!(*error.kind, ErrorKind::Io(_) | ErrorKind::ServerSelection { .. }) => {
            Err(error).with_context(|| format!("the server is gone after {command}"))
        }
        Err(error) => Ok(Some(format!("{command}: {error}"))),
    }
}

fn name(rng: &mut SmallRng) -> String {
    let names = [
        "plain",
        "mit Lücke",
        "日本 🗾",
        "dots..in.it",
        "a/b\\c",
        "%41",
        "\"quoted\"",
        "UPPER",
        "-dash",
        "x_",
    ];
    let name = names.choose(rng).copied().unwrap_or("plain");
    if rng.random_bool(0.1) {
        name.repeat(150 / name.len())
    } else {
        name.to_owned()
    }
}

fn collation(rng: &mut SmallRng) -> Document {
    let locale = *["en", "de", "fr_CA", "sv", "zh", "simple"].choose(rng).unwrap_or(&"en");
    match locale {
        "simple" => doc! { "locale": locale },
        _ => doc! { "locale": locale, "strength": rng.random_range(1..4), "numericOrdering": rng.random_bool(0.5) },
    }
}

/// A value for a definition, such as one that looks like extended JSON, or text of old drivers.
fn value(rng: &mut SmallRng) -> Bson {
    match rng.random_range(0..14) {
        0 => Bson::Document(doc! { "$date": "2020-01-01" }),
        1 => Bson::Document(doc! { "$numberLong": "5" }),
        2 => Bson::Document(doc! { "$oid": "507f1f77bcf86cd799439011" }),
        3 => Bson::String("M~~~nchen".to_owned()),
        4 => Bson::DateTime(DateTime::from_millis(rng.random_range(-1_000_000..1_000_000))),
        5 => Bson::Int64(rng.random_range(-9..9)),
        6 => Bson::Double(rng.random_range(-9.0..9.0)),
        7 => Bson::MinKey,
        8 => Bson::Null,
        9 => Bson::Array(vec![Bson::Int32(1), Bson::String("zwei".to_owned())]),
        10 => Bson::Boolean(rng.random_bool(0.5)),
        11 => Bson::Timestamp(bson::Timestamp { time: 0, increment: 0 }),
        12 => Bson::Binary(bson::Binary {
            subtype: bson::spec::BinarySubtype::UserDefined(0xF7),
            bytes: vec![2, 0xFC],
        }),
        _ => Bson::String("text".to_owned()),
    }
}

fn filter(rng: &mut SmallRng) -> Document {
    let field = *["a", "b.c", "n~~~me", "größe", "t"].choose(rng).unwrap_or(&"a");
    match rng.random_range(0..5) {
        0 => doc! { field: { "$gt": value(rng) } },
        1 => doc! { field: { "$ne": value(rng) } },
        2 => doc! { "$or": [{ field: value(rng) }, { "a": { "$exists": true } }] },
        3 => {
            doc! { "$jsonSchema": { "properties": { "a": { "bsonType": ["int", "string"], "description": "M~~~nchen" } } } }
        }
        _ => doc! { field: value(rng) },
    }
}

fn index(rng: &mut SmallRng, n: usize, is_series: bool) -> Document {
    let meta = if is_series { "m" } else { "a" };
    let key = match rng.random_range(0..9) {
        0 => doc! { meta: "hashed" },
        1 => doc! { "text": "text" },
        2 => doc! { "place": "2dsphere" },
        3 => doc! { "place": "2d" },
        4 => doc! { "$**": 1 },
        5 => doc! { meta: 1, "t": -1 },
        6 => doc! { "b.c": -1, meta: 1 },
        _ => doc! { *["a", "b", "größe", "n~~~me"].choose(rng).unwrap_or(&"a"): *[1, -1].choose(rng).unwrap_or(&1) },
    };
    // Mongod 6.0.27 aborts when `collMod` gives a wildcard index an expiry, which `change` does to `i0`.
    let prefix = if n == 0 && key.contains_key("$**") { "w" } else { "i" };
    let mut index = doc! { "key": key, "name": format!("{prefix}{n}") };
    let options = [
        doc! { "unique": true },
        doc! { "sparse": true },
        doc! { "hidden": true },
        doc! { "expireAfterSeconds": i32::MAX },
        doc! { "partialFilterExpression": { "a": { "$gt": value(rng) } } },
        doc! { "collation": collation(rng) },
        doc! { "collation": { "locale": "simple" } },
        doc! { "weights": { "text": 3 }, "default_language": "german" },
        doc! { "bits": 12, "min": -10, "max": 10 },
    ];
    for option in options {
        if rng.random_bool(0.15) {
            index.extend(option);
        }
    }
    index
}

fn document(rng: &mut SmallRng, n: i32, kind: i32) -> Document {
    if kind == 8 {
        return doc! { "t": DateTime::from_millis(i64::from(n) * 1_000_000), "m": { "s": n % 3 }, "a": n };
    }
    let mut document =
        doc! { "_id": n, "a": n % 50, "text": format!("Wort {n}"), "place": [n % 9, n % 7], "größe": value(rng) };
    if rng.random_bool(0.5) {
        document.insert("b", doc! { "c": value(rng) });
    }
    document
}

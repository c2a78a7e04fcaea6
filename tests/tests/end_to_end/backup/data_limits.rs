//! Data at the limits of what MongoDB accepts: thousands of collections, the largest documents, ids of every type, unusual
//! names.

use anyhow::{Context, Result, ensure};
use bson::{Bson, DateTime, Document, doc};
use futures::{StreamExt, TryStreamExt, stream};
use headwater_tests::definitions::in_other_text;
use headwater_tests::verification::{comes_back, compare, restore_into, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, is_long_run, usage};
use mongodb::{Client, Collection, Database};
use tokio::time::Instant;

const MIB: usize = 1 << 20;

/// Number of collections: ten thousand in the long run (`HEADWATER_LONG=1`), otherwise as many as take a minute.
fn many() -> usize {
    if is_long_run() { 10_000 } else { 300 }
}

async fn backed_up(env: &TestEnvironment, source: &ReplicaSet) -> Result<Headwater> {
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    Ok(headwater)
}

async fn source(env: &TestEnvironment) -> Result<ReplicaSet> {
    env.replica_set(ReplicaSetSpec::single().not_replayable()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_collections_come_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut spec = ReplicaSetSpec::single().not_replayable();
    // The server closes files only after a checkpoint has written their changes. Each collection has two files.
    spec.mongod.arguments.extend(["--syncdelay", "5"].map(str::to_owned));
    let source = env.replica_set(spec.clone()).await?;
    let make = |n: usize| {
        let collection = source.client().database(&format!("many{}", n % 10));
        let collection: Collection<Document> =
            collection.collection(&format!("collection {n} with a name of some length"));
        async move {
            collection
                .insert_one(doc! { "_id": n as i64, "text": "a little" })
                .await?;
            Ok::<_, anyhow::Error>(())
        }
    };
    stream::iter((0..many()).map(make))
        .buffer_unordered(8)
        .try_collect::<Vec<()>>()
        .await?;
    let began = Instant::now();
    let mut headwater = backed_up(&env, &source).await?;
    eprintln!("{} collections: initial sync in {:.1?}", many(), began.elapsed());
    let began = Instant::now();
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;
    let target = env.replica_set(spec).await?;
    restore_into(&headwater, &target.uri(), &end.to_string()).await?;
    compare(source.client(), target.client(), "the end").await?;
    eprintln!(
        "{} collections: stored, restored and compared in {:.1?}",
        many(),
        began.elapsed()
    );
    let daemon = headwater.daemon()?.id();
    eprintln!(
        "{} collections: daemon and agent had at most {} MiB",
        many(),
        usage::memory_kib(daemon, "VmHWM")? / 1024
    );
    Ok(())
}

/// Fills a collection of `shop` with 48 MB or more, which an agent does not sort in memory.
async fn fill(source: &ReplicaSet, name: &str, ids: impl Iterator<Item = i32>, text_bytes: usize) -> Result<()> {
    let document = |id: i32| doc! { "_id": id, "token": bson::Uuid::new(), "text": "x".repeat(text_bytes) };
    let collection = source.client().database("shop").collection(name);
    collection.insert_many(ids.map(document)).await?;
    Ok(())
}

/// The bytes that a groom would remove, as a share of those that it would keep.
async fn dead_share(headwater: &Headwater) -> Result<f64> {
    let groom = headwater.json(&["groom", "run", "default", "--dry-run"]).await?;
    let bytes = |name: &str| {
        groom[0]["last"][name]
            .as_f64()
            .with_context(|| format!("no {name} in {groom}"))
    };
    Ok(bytes("dead_bytes")? / bytes("living_bytes")?)
}

#[tokio::test(flavor = "multi_thread")]
async fn nearly_sorted_and_large_documents_are_stored_once() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    fill(&source, "nearly ascending", (0..16_384).map(|n| n ^ 1023), 3000).await?;
    fill(&source, "scattered", (0..12_000).map(i32::reverse_bits), 4200).await?;

    let headwater = backed_up(&env, &source).await?;
    let share = dead_share(&headwater).await?;
    ensure!(share < 0.25, "{share}");
    comes_back(&env, &headwater, &source).await.map(drop)
}

/// The agent spares the source the index of `_id`, so the daemon merges these documents.
#[tokio::test(flavor = "multi_thread")]
async fn small_documents_with_scattered_ids_are_stored_twice_until_a_groom() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    fill(&source, "scattered", (0..16_384).map(i32::reverse_bits), 3000).await?;

    let headwater = backed_up(&env, &source).await?;
    let before = dead_share(&headwater).await?;
    ensure!(before < 1.5, "{before}");

    headwater.json(&["groom", "run", "default"]).await?;
    let after = dead_share(&headwater).await?;
    ensure!(after < 0.25, "{after}");
    comes_back(&env, &headwater, &source).await.map(drop)
}

/// A document of exactly the maximum size.
fn largest(id: i32) -> Document {
    let empty = doc! { "_id": id, "text": "" };
    let rest = 16 * MIB - bson::serialize_to_vec(&empty).map_or(0, |bytes| bytes.len());
    doc! { "_id": id, "text": format!("{id}").repeat(rest)[..rest].to_owned() }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_documents_come_back_from_scan_oplog_and_transaction() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut roomy = ReplicaSetSpec::single().not_replayable();
    roomy.mongod.cache_mib = 1024;
    let source = env.replica_set(roomy).await?;
    let large: Collection<Document> = source.client().database("large").collection("documents");
    for id in 0..3 {
        large.insert_one(largest(id)).await?;
    }
    let headwater = backed_up(&env, &source).await?;
    large.insert_one(largest(10)).await?;
    // Changes it by a diff and by a replacement, with the same size.
    let half = 8 * MIB;
    let change = doc! { "$set": { "text": "x".repeat(half), "more": "y".repeat(half - 100) } };
    large.update_one(doc! { "_id": 0 }, change).await?;
    let mut other = largest(11);
    other.insert("_id", 1);
    other.insert("text", "z".repeat(16 * MIB - 200));
    large.replace_one(doc! { "_id": 1 }, other).await?;
    // A transaction that needs more than one oplog entry.
    let mut session = source.client().start_session().await?;
    session.start_transaction().await?;
    large
        .insert_one(doc! { "_id": 20, "text": "t".repeat(9 * MIB) })
        .session(&mut session)
        .await?;
    large
        .insert_one(doc! { "_id": 21, "text": "u".repeat(8 * MIB) })
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    let end = comes_back(&env, &headwater, &source).await?;
    let folder = env.new_folder("dump")?.join("out");
    let to = folder.to_str().context("a path that is no text")?;
    let ended = headwater
        .run(["restore", "default", "--at", &end.to_string(), "--to-dir", to])
        .await?;
    ensure!(ended.code == 0, "{}", ended.stderr);
    let dumped = std::fs::metadata(folder.join("large").join("documents.bson"))?;
    ensure!(dumped.len() > 80 * MIB as u64, "only {} bytes", dumped.len());
    Ok(())
}

fn ids() -> Vec<Bson> {
    let binary = |subtype, bytes| Bson::Binary(bson::Binary { subtype, bytes });
    vec![
        Bson::MinKey,
        Bson::MaxKey,
        Bson::Null,
        Bson::Boolean(false),
        Bson::Boolean(true),
        Bson::Int32(-7),
        Bson::Int64(i64::MIN),
        Bson::Int64(i64::MAX),
        Bson::Double(0.5),
        Bson::Double(f64::NAN),
        Bson::Double(f64::INFINITY),
        Bson::Double(f64::NEG_INFINITY),
        Bson::Double(-0.0),
        Bson::Decimal128("1E-6000".parse().unwrap_or(bson::Decimal128::from_bytes([1; 16]))),
        Bson::Decimal128("0.10".parse().unwrap_or(bson::Decimal128::from_bytes([2; 16]))),
        Bson::String(String::new()),
        Bson::String("a\0b".to_owned()),
        Bson::String("ÄÖÜ 💧".to_owned()),
        Bson::String("x".repeat(100_000)),
        Bson::Symbol("symbol".to_owned()),
        Bson::Document(doc! {}),
        Bson::Document(doc! { "b": 1, "a": [1, { "c": Bson::Null }] }),
        binary(bson::spec::BinarySubtype::Generic, vec![]),
        binary(bson::spec::BinarySubtype::Uuid, vec![9; 16]),
        binary(bson::spec::BinarySubtype::UserDefined(0x90), vec![1, 2, 3]),
        Bson::ObjectId(bson::oid::ObjectId::from_bytes([3; 12])),
        Bson::DateTime(bson::DateTime::from_millis(i64::MIN)),
        Bson::DateTime(bson::DateTime::from_millis(1)),
        Bson::Timestamp(bson::Timestamp { time: 1, increment: 0 }),
        Bson::JavaScriptCode("f()".to_owned()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_of_every_type_and_odd_names_come_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let mut databases = Vec::new();
    for name in ["Ümläut", "a-b_c", "1234", "UPPER", "x".repeat(60).as_str()] {
        databases.push(source.client().database(name));
    }
    let long = "n".repeat(180);
    let names = [
        "plain",
        "with space",
        "dots.in.it",
        "per%cent",
        "quote\"'`",
        "back\\slash",
        "sl/ash",
        "tab\tline\nend",
        "💧",
        "-",
        "UPPER",
        "upper",
        "a+b&c=d?e#f",
        "a..b",
        &long,
        "system.js",
    ];
    for database in &databases {
        for name in names {
            let made = database
                .collection::<Document>(name)
                .insert_one(doc! { "_id": name, "name": name })
                .await;
            made.with_context(|| format!("{name:?} in {}", database.name()))?;
        }
    }
    let all: Collection<Document> = databases[0].collection("ids");
    let clustered = doc! { "create": "clustered", "clusteredIndex": { "key": { "_id": 1 }, "unique": true } };
    databases[0].run_command(clustered).await?;
    let clustered: Collection<Document> = databases[0].collection("clustered");
    for (n, id) in ids().into_iter().enumerate() {
        for collection in [&all, &clustered] {
            collection
                .insert_one(doc! { "_id": id.clone(), "n": n as i32, "": "empty", "a.b": 1, "$c": 2 })
                .await
                .with_context(|| format!("{id:?}"))?;
        }
    }
    define_oddly(&databases[0]).await?;
    let headwater = backed_up(&env, &source).await?;
    change_everything(&all, &databases).await?;
    let end = comes_back(&env, &headwater, &source).await?;
    through_an_archive(&env, &headwater, &end.to_string()).await?;
    let again = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    restore_into(&headwater, &again.uri(), &end.to_string()).await?;
    compare(source.client(), again.client(), "the second target").await
}

/// Measurements of every type and century, documents of old drivers that ignored encodings, and collections that were dropped
/// and created again with the same UUID, as by `mongorestore --drop --preserveUUID`.
#[tokio::test(flavor = "multi_thread")]
async fn what_only_old_or_odd_programs_write_comes_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let database = source.client().database("odd");
    let series = doc! { "create": "series", "timeseries": { "timeField": "t", "metaField": "m" } };
    database.run_command(series).await?;
    let write = async |round: i64| -> Result<()> {
        let years =
            [-20, -1, 0, 29, 80, 150].map(|year: i64| DateTime::from_millis(year * 31_556_952_000 + round * 1000));
        let values = [
            Bson::Int32(1),
            Bson::from("x"),
            Bson::Null,
            Bson::Double(f64::NAN),
            Bson::from(vec![1, 2]),
        ];
        for (n, value) in values.iter().enumerate() {
            let measured = |t: &DateTime| doc! { "t": *t, "m": n as i32, "v": value.clone() };
            let measured: Vec<Document> = years.iter().map(measured).collect();
            database
                .run_command(doc! { "insert": "series", "documents": measured })
                .await?;
        }
        let old = |n: i64| doc! { "_id": format!("M~~~nchen {n}"), "n~~~me": "M~~~nchen", "n": n };
        let documents: Vec<Document> = (round * 100..round * 100 + 50).map(old).collect();
        let insert = doc! { "insert": "old", "documents": documents };
        database.run_raw_command(in_other_text(&insert)?).await?;
        Ok(())
    };
    write(0).await?;
    let headwater = backed_up(&env, &source).await?;
    write(1).await?;
    let change = doc! { "q": { "n": { "$mod": [3, 0] } }, "u": { "$set": { "more": 1 } }, "multi": true };
    database
        .run_command(doc! { "update": "old", "updates": [change] })
        .await?;
    let listed = database
        .run_command(doc! { "listCollections": 1, "filter": { "name": "old" } })
        .await?;
    let listed = listed.get_document("cursor")?.get_array("firstBatch")?;
    let uuid = listed.first().and_then(Bson::as_document).context("no collection")?;
    let uuid = uuid.get_document("info")?.get("uuid").cloned().context("no UUID")?;
    database.run_command(doc! { "drop": "old" }).await?;
    let create = doc! { "op": "c", "ns": "odd.$cmd", "ui": uuid, "o": { "create": "old" } };
    source
        .client()
        .database("admin")
        .run_command(doc! { "applyOps": [create] })
        .await?;
    write(2).await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}

/// Definitions that contain extended JSON, or text of old drivers. To the server, these are ordinary documents.
async fn define_oddly(database: &Database) -> Result<()> {
    let date = doc! { "$gt": { "$date": "2020-01-01" } };
    let number = doc! { "five": { "$literal": { "$numberLong": "5" } } };
    let pipeline = [doc! { "$match": { "at": date.clone() } }, doc! { "$addFields": number }];
    let validator = doc! { "n": { "$ne": { "$oid": "507f1f77bcf86cd799439011" } } };
    let index = doc! { "key": { "at": 1 }, "name": "odd", "partialFilterExpression": { "at": date } };
    for command in [
        doc! { "create": "odd view", "viewOn": "ids", "pipeline": pipeline.to_vec() },
        doc! { "create": "odd validator", "validator": validator },
        doc! { "createIndexes": "ids", "indexes": [index] },
    ] {
        let defined = database.run_command(command.clone()).await;
        defined.with_context(|| format!("{command}"))?;
    }
    let latin = doc! { "city": "M~~~nchen" };
    let index = doc! { "key": { "city": 1 }, "name": "latin", "partialFilterExpression": latin.clone() };
    for command in [
        doc! { "create": "latin view", "viewOn": "ids", "pipeline": [{ "$match": latin.clone() }] },
        doc! { "create": "latin validator", "validator": { "$or": [latin, { "n~~~me": 1 }] } },
        doc! { "createIndexes": "ids", "indexes": [index] },
    ] {
        let defined = database.run_raw_command(in_other_text(&command)?).await;
        defined.with_context(|| format!("{command}"))?;
    }
    Ok(())
}

async fn change_everything(all: &Collection<Document>, databases: &[Database]) -> Result<()> {
    for id in ids() {
        all.update_one(doc! { "_id": id }, doc! { "$inc": { "n": 1000 } })
            .await?;
    }
    // The same number as another type, so that the bytes of the id change.
    all.replace_one(doc! { "_id": -7 }, doc! { "_id": -7.0, "was": "an integer" })
        .await?;
    for database in databases {
        let rename = doc! {
            "renameCollection": format!("{}.sl/ash", database.name()),
            "to": format!("{}.renamed 💧", database.name()),
        };
        client_of(database).database("admin").run_command(rename).await?;
    }
    Ok(())
}

fn client_of(database: &Database) -> Client {
    database.client().clone()
}

/// Checks that unusual names survive an export to an archive and from there to a directory.
async fn through_an_archive(env: &TestEnvironment, headwater: &Headwater, at: &str) -> Result<()> {
    let folder = env.new_folder("archive")?;
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    let (file, dir) = (path("all.archive"), path("dump"));
    for to in [["--to-archive", &file], ["--to-dir", &dir]] {
        let ended = headwater
            .run(["restore", "default", "--at", at].into_iter().chain(to))
            .await?;
        ensure!(
            ended.code == 12 && ended.stderr.contains("odd view: a dump cannot express"),
            "{to:?}: {ended:?}"
        );
    }
    let databases = std::fs::read_dir(&dir)?.count();
    ensure!(databases >= 5, "{databases} databases in the directory");
    Ok(())
}

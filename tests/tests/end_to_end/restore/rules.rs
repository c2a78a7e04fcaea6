//! `restore --filter` and `--rules`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::{Ended, Headwater, Mongod, until};
use mongodb::Client;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::dbpath::shop::commands;
use crate::setup::case::{Case, count, json, mongorestore, run, says, server};
use crate::setup::fail_point::FailPoint;

/// Every masked value has it.
const MARK: &str = "M4RK";
const SECRET: &str = "hush-hush-hush-hush";
const RULES: &str = r#"
secretFile: staging.secret
others: empty
rules:
  - ns: shop.users
    filter: "{tenant: 7}"
    mask: {_id: hash, email: email, name: hash, "cards.number": remove, born: {set: null}}
  - ns: shop.orders
    filter: "{tenant: 7}"
    only: [tenant, customer]
    mask: {customer: hash}
  - ns: shop.log
    mask: {who: hash}
  - ns: shop.metrics
    filter: "{'of.tenant': 7}"
"#;

async fn fill(client: &Client) -> Result<()> {
    let others = format!(
        "{{createIndexes: 'users', indexes: [{{key: {{email: 1}}, name: 'email', unique: true}}]}},
        {{insert: 'notes', documents: [{{text: '{MARK}'}}]}},
        {{create: 'log', capped: true, size: 4096}},
        {{create: 'metrics', timeseries: {{timeField: 't', metaField: 'of'}}}},
        {{insert: 'metrics', documents: [{{t: Date(1), of: {{tenant: 7}}}}, {{t: Date(1), of: {{tenant: 8}}, who: '{MARK}'}}]}}"
    );
    commands(client, "shop", &others).await?;
    let user = |n: i32| {
        let mark = format!("{MARK}{n}");
        let cards = vec![
            bson::bson!({ "number": &mark }),
            bson::bson!([{ "number": [&mark], "kind": 1 }]),
        ];
        doc! { "_id": &mark, "tenant": 7 + n % 2, "email": &mark, "name": [&mark], "cards": cards, "born": { "in": &mark } }
    };
    let order = |n: i32| doc! { "_id": n, "tenant": 7 + n % 2, "customer": format!("{MARK}{}", n % 200), "note": MARK };
    let entry = |n: i32| doc! { "_id": n, "who": MARK };
    for (name, documents) in [
        ("users", Vec::from_iter((0..200).map(user))),
        ("orders", Vec::from_iter((0..600).map(order))),
        ("log", Vec::from_iter((0..100).map(entry))),
    ] {
        run(client, "shop", doc! { "insert": name, "documents": documents }).await?;
    }
    Ok(())
}

fn has_no_secret(what: &str, bytes: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(bytes);
    ensure!(
        !text.contains(MARK) && !text.contains(SECRET),
        "{what} has a raw value or the secret"
    );
    Ok(())
}

fn no_file_has_a_secret(path: &Path) -> Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| no_file_has_a_secret(&entry?.path()));
    }
    has_no_secret(&path.to_string_lossy(), &fs::read(path)?)
}

/// Requires what a command says, and that it says nothing secret.
fn says_only(ended: &Ended, code: i32, parts: &[&str]) -> Result<()> {
    says(ended, code, parts)?;
    has_no_secret("the output", format!("{ended:?}").as_bytes())
}

async fn all(client: &Client, db: &str, collection: &str, filter: Document) -> Result<Vec<Document>> {
    let collection = client.database(db).collection(collection);
    Ok(collection
        .find(filter)
        .sort(doc! { "_id": 1 })
        .await?
        .try_collect()
        .await?)
}

/// Requires the masked copy, and returns its users.
async fn masked_copy(client: &Client) -> Result<Vec<Document>> {
    for (name, wanted) in [("users", 100), ("orders", 300), ("notes", 0), ("metrics", 1)] {
        let found = all(client, "shop", name, doc! {}).await?;
        ensure!(found.len() == wanted, "{name}: {}", found.len());
        has_no_secret(name, format!("{found:?}").as_bytes())?;
    }
    has_no_secret(
        "log",
        format!("{:?}", all(client, "shop", "log", doc! {}).await?).as_bytes(),
    )?;
    let join = doc! { "$lookup": { "from": "users", "localField": "customer", "foreignField": "_id", "as": "user" } };
    let orders = client.database("shop").collection::<Document>("orders");
    let joined: Vec<_> = orders
        .aggregate([join, doc! { "$unwind": "$user" }])
        .await?
        .try_collect()
        .await?;
    ensure!(joined.len() == 300, "{} orders have their user", joined.len());
    all(client, "shop", "users", doc! {}).await
}

/// Adds the segment without documents that an archive gets while a filter finds nothing.
fn add_sign_of_life(archive: &str) -> Result<()> {
    let header = bson::serialize_to_vec(&doc! { "db": "shop", "collection": "users", "EOF": false, "CRC": 0_i64 })?;
    let mut bytes = fs::read(archive)?;
    let at = bytes
        .windows(header.len())
        .position(|window| window == header)
        .context("no users")?;
    bytes.splice(at..at, [header, vec![0xff; 4]].concat());
    Ok(fs::write(archive, bytes)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_masked_value_reaches_any_target_log_or_answer() -> Result<()> {
    let mut case = Case::new().await?;
    fill(case.source.client()).await?;
    case.protect().await?;
    let (rules, at, target) = (case.path("rules.yaml")?, case.stored().await?, case.target().await?);
    fs::write(
        Path::new(&rules).with_file_name("staging.secret"),
        format!("{SECRET}\n"),
    )?;
    let to_server = ["--rules", &rules, "--to-uri", &target.uri(), "--verify"];
    for (right, wrong, cause) in [
        ("email: email", "emial: email", "emial matches nothing"),
        ("others: empty", "", "no rule matches shop.notes"),
        ("born: {set: null}", "born: hash", "type EmbeddedDocument"),
    ] {
        fs::write(&rules, RULES.replace(right, wrong))?;
        says_only(&case.restore_at(&at, &to_server).await?, 2, &[cause])?;
        ensure!(
            !target
                .client()
                .list_database_names()
                .await?
                .contains(&"shop".to_owned())
        );
    }
    fs::write(&rules, RULES)?;

    // The daemon dies while the target has the orders, and takes no user.
    let hold = async |mode: &str| {
        let data = doc! { "failCommands": ["insert"], "namespace": "shop.users", "closeConnection": true };
        run(
            target.client(),
            "admin",
            doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data },
        )
        .await
    };
    hold("alwaysOn").await?;
    let command = case
        .headwater
        .command([&["restore", "default", "--yes", "--at", &at][..], &to_server].concat());
    let killing = async {
        until("the orders", || async {
            Ok((count(target.client(), "shop", "orders").await? == 300).then_some(()))
        })
        .await?;
        case.headwater.daemon()?.kill()?;
        hold("off").await?;
        case.headwater.start_daemon().await
    };
    let (ended, ()) = tokio::try_join!(Headwater::end(command), killing)?;
    let counts = "the rules kept 501 of 902 documents, and masked 1000 values";
    says_only(
        &ended,
        0,
        &[
            "@example.invalid",
            "filtered and masked",
            counts,
            "no document was kept of shop.notes",
        ],
    )?;
    let users = masked_copy(target.client()).await?;

    let (dump, archive, folder) = (
        case.path("dump")?,
        case.path("archive")?,
        case.env.new_folder("restored")?,
    );
    let (data, store) = (
        folder.join("data").display().to_string(),
        case.headwater.node_folder().join("store"),
    );
    let store = format!("file:{}", store.display());
    for options in [
        &["--to-dir", &dump][..],
        &["--to-archive", &archive, "--store", &store],
        &["--to-dbpath", &data, "--compressor", "none"],
    ] {
        says_only(
            &case.restore_at(&at, &[options, &["--rules", &rules]].concat()).await?,
            0,
            &[counts],
        )?;
        no_file_has_a_secret(Path::new(options[1]))?;
    }
    let started = Mongod::start(server(case.source.release()).mongod, folder).await?;
    ensure!(masked_copy(started.client()).await? == users);
    started.client().database("shop").drop().await?;
    add_sign_of_life(&archive)?;
    mongorestore(&started.uri(), &archive, &[]).await?;
    ensure!(masked_copy(started.client()).await? == users);

    let (bundle, log) = (case.path("bundle.json")?, case.headwater.log("daemon"));
    says_only(
        &case
            .headwater
            .run(["support", "bundle", "--to-file", &bundle, "--yes"])
            .await?,
        0,
        &[],
    )?;
    says_only(
        &case.headwater.run(["access", "log"]).await?,
        0,
        &["(filtered and masked, rules "],
    )?;
    let listed = case.headwater.run(["restores", "list", "--output", "json"]).await?;
    says_only(&listed, 0, &["is_masked"])?;
    ensure!(!listed.stdout.contains("tenant"), "viewers see the filter");
    [Path::new(&bundle), &log]
        .into_iter()
        .try_for_each(no_file_has_a_secret)?;

    let into_source = [
        "--filter",
        "{tenant: 7}",
        "--ns-include",
        "shop.orders",
        "--drop",
        "--to-uri",
        &case.source.uri(),
    ];
    says(
        &case.restore_at(&at, &into_source).await?,
        5,
        &["is the source of default", "undo default --filter"],
    )?;
    let ended = case
        .restore_at(&at, &[&into_source[..], &["--replace-in-source"]].concat())
        .await?;
    says(&ended, 0, &["replaces whole collections", "filtered"])?;
    assert_eq!(count(case.source.client(), "shop", "orders").await?, 300);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_with_a_filter_spares_a_new_collection_of_the_source() -> Result<()> {
    let case = Case::new().await?;
    let source = case.source.client();
    fill(source).await?;
    case.protect().await?;

    let into_source = [
        "--filter={tenant: 7}",
        "--ns-include=shop.orders",
        "--ns-rename=shop.orders=shop.archive",
        "--drop",
        "--to-uri",
        &case.source.uri(),
    ];
    let at = case.stored().await?;
    let unauthorized = FailPoint::set(source, doc! { "failCommands": ["create"], "errorCode": 13 }).await?;
    says(&case.restore_at(&at, &into_source).await?, 1, &["restores resume 1"])?;
    unauthorized.clear().await?;

    let resume = ["restores", "resume", "1"];
    case.run("shop", doc! { "insert": "archive", "documents": [{ "tenant": 8 }] })
        .await?;
    let resumed = case.headwater.run(resume).await?;
    assert_eq!(count(source, "shop", "archive").await?, 1);
    says(&resumed, 1, &["shop.archive", "another client has created it"])?;

    case.run("shop", doc! { "drop": "archive" }).await?;
    says(&case.headwater.run(resume).await?, 0, &[])?;
    assert_eq!(count(source, "shop", "archive").await?, 300);
    Ok(())
}

/// Documents for [`filters_equal_find`].
pub async fn fill_for_filters(client: &Client, db: &str, collection: &str) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(1);
    let document = |id: i32| {
        let text = format!(
            "{{_id: {id}, a: {}, b: {{c: {}}}, d: [{}, {{c: {}}}]}}",
            value(&mut rng),
            value(&mut rng),
            value(&mut rng),
            value(&mut rng)
        );
        anyhow::Ok(Document::try_from(headwater_query::parse_document(&text)?)?)
    };
    let documents = (100..400).map(document).collect::<Result<Vec<_>>>()?;
    run(client, db, doc! { "insert": collection, "documents": documents })
        .await
        .map(drop)
}

fn value(rng: &mut SmallRng) -> &'static str {
    [
        "1",
        "2.0",
        "NumberLong(3)",
        "'a'",
        "'A'",
        "'b'",
        "null",
        "[1, 3]",
        "{c: 1}",
    ][rng.random_range(0..9)]
}

fn filter(rng: &mut SmallRng, depth: u32) -> String {
    let (path, one, other) = (["a", "b.c", "d", "d.c"][rng.random_range(0..4)], value(rng), value(rng));
    match rng.random_range(0..if depth == 0 { 5 } else { 8 }) {
        0 => format!("{{'{path}': {one}}}"),
        1 => format!("{{'{path}': {{$gte: {one}}}}}"),
        2 => format!("{{'{path}': {{$nin: [{one}, {other}]}}}}"),
        3 => format!("{{'{path}': {{$ne: {one}}}}}"),
        4 => format!("{{_id: {{$lt: {}}}}}", rng.random_range(100..400)),
        kind => format!(
            "{{{}: [{}, {}]}}",
            ["$and", "$or", "$nor"][kind - 5],
            filter(rng, depth - 1),
            filter(rng, depth - 1)
        ),
    }
}

/// Restores a collection with generated filters, and compares each result with `find` at the source.
pub async fn filters_equal_find(
    headwater: &Headwater,
    at: &str,
    (source, name): (&Client, &str),
    target: &Mongod,
    count: u32,
) -> Result<()> {
    let ((db, collection), mut rng, mut kept) =
        (name.split_once('.').context("no name")?, SmallRng::seed_from_u64(2), 0);
    for number in 0..count {
        let (filter, rename) = (filter(&mut rng, 2), format!("{name}=found.c{number}"));
        let options = [
            "--filter",
            &filter,
            "--ns-include",
            name,
            "--ns-rename",
            &rename,
            "--verify",
            "--to-uri",
            &target.uri(),
        ];
        let ended = headwater
            .run(
                [
                    &["restore", "default", "--yes", "--output", "json", "--at", at][..],
                    &options,
                ]
                .concat(),
            )
            .await?;
        let wanted = all(
            source,
            db,
            collection,
            Document::try_from(headwater_query::parse_document(&filter)?)?,
        )
        .await?;
        let found = all(target.client(), "found", &format!("c{number}"), doc! {}).await?;
        ensure!(
            ended.code == 0 && found == wanted,
            "{filter}: {} of {}: {ended:?}",
            found.len(),
            wanted.len()
        );
        ensure!(json(&ended)?["plan"]["rules"]["is_filtered"] == true);
        kept += found.len();
    }
    ensure!(kept > 0 && kept < 300 * count as usize, "the filters prove nothing");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_restore_equals_find_at_the_source() -> Result<()> {
    let case = Case::new().await?;
    let client = case.source.client();
    commands(client, "shop", "{create: 'c', collation: {locale: 'en', strength: 2}}").await?;
    case.protect().await?;
    fill_for_filters(client, "shop", "c").await?;
    let target = case.env.mongod(server(case.source.release()).mongod).await?;
    filters_equal_find(&case.headwater, &case.stored().await?, (client, "shop.c"), &target, 20).await
}

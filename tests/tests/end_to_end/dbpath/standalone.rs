//! One server on a restored directory.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::definitions::{Kinds, change, define};
use headwater_tests::verification::compare;
use headwater_tests::{Headwater, Mongod};
use mongodb::Client;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::shop::{ORDERS, after_a_crash, commands, pasted, protected, require_same, validate, written};
use crate::setup::case::{Case, count, json, login, mode, names, run, says, server};

/// No server checks the names in a directory before it fails on them.
async fn unusable_names_are_rejected(case: &Case) -> Result<()> {
    let at = case.stored().await?;
    let mut accepted = Vec::new();
    for (from, to, code, reason) in [
        ("capped", "Local.a", 2, "by case only"),
        ("capped", "ADMIN.a", 2, "by case only"),
        ("capped", "Config.a", 2, "by case only"),
        ("capped", "shop.a.system.b", 2, "must not contain"),
        ("few", "shop.orders", 2, "would read itself"),
        ("capped", "_repair_incomplete.a", 5, "uses that name itself"),
        ("capped", "_wt_table_checks.a", 5, "uses that name itself"),
    ] {
        let path = case.path("data")?;
        let options =
            format!("--to-dbpath {path} --directory-per-db --ns-include shop.{from} --ns-rename shop.{from}={to}");
        let ended = case.restore_at(&at, &Vec::from_iter(options.split(' '))).await?;
        if says(&ended, code, &[reason]).is_err() {
            accepted.push((to, ended.code));
        }
    }
    ensure!(accepted.is_empty(), "not rejected: {accepted:?}");
    Ok(())
}

async fn every_kind_of_collection_survives_crashes_and_writes(release: &str) -> Result<()> {
    let case = protected(release).await?;
    unusable_names_are_rejected(&case).await?;
    let largest = doc! { "_id": 1, "text": "x".repeat((16 << 20) - 25) };
    case.source
        .client()
        .database("shop")
        .collection("large")
        .insert_one(largest)
        .await?;
    let (folder, ended) = written(&case, &["--with-users", "--output", "json"]).await?;
    says(
        &ended,
        12,
        &[
            "index words of shop.places: only a server",
            "the unique index n of later.names is not enforced",
        ],
    )?;
    let done = json(&ended)?;
    let unwritten = done["directories"][0]["unwritten_indexes"]
        .as_array()
        .context("a list")?;
    let unwritten: Vec<_> = unwritten.iter().filter_map(|index| index["name"].as_str()).collect();
    assert_eq!(
        unwritten,
        ["_id_", "n", "words", "map", "any", "d", "old", "p"].repeat(2)
    );
    assert_eq!(
        (mode(folder.join("data"))?, mode(folder.join("data/sizeStorer.wt"))?),
        (0o700, 0o600)
    );

    let mut mongod = after_a_crash(release, &folder).await?;
    let client = &mongod.client().clone();
    assert_eq!(
        client
            .database("shop")
            .collection::<Document>("orders")
            .estimated_document_count()
            .await?,
        ORDERS as u64
    );
    validate(client).await?;
    let build = done["build_indexes"]
        .as_str()
        .context("a command")?
        .replace("localhost:27017", &mongod.address());
    let at_source = build.replace(&mongod.address(), &case.source.member(0).address());
    says(
        &Headwater::end(pasted(&case.headwater, release, &at_source)?).await?,
        5,
        &["may be the source"],
    )?;
    for _ in 0..2 {
        says(
            &Headwater::end(pasted(&case.headwater, release, &build)?).await?,
            0,
            &["are built"],
        )?;
    }
    require_same(case.source.client(), client).await?;
    let early = doc! { "count": "series", "query": { "t": { "$lt": bson::DateTime::from_millis(0) } } };
    assert_eq!(run(client, "shop", early).await?.get_i32("n")?, 1);
    ensure!(
        commands(client, "shop", "{insert: 'names', documents: [{_id: 'A'}]}")
            .await
            .is_err()
    );
    ensure!(
        run(
            client,
            "shop",
            doc! { "insert": "orders", "documents": [{ "text": "0".repeat(200) }] }
        )
        .await
        .is_err()
    );

    let writes = "{insert: 'orders', documents: [{_id: -1, text: ''}, {_id: 777, text: '5'}, {_id: 'last', text: 'z'}]},
        {insert: 'capped', documents: [{_id: 1}]}, {insert: 'clustered', documents: [{_id: 2}]}, {insert: 'new', documents: [{_id: 1}]},
        {delete: 'orders', deletes: [{q: {tags: {$lt: 3}}, limit: 0}], writeConcern: {j: true}}";
    commands(case.source.client(), "shop", writes).await?;
    commands(client, "shop", writes).await?;
    mongod.kill()?;
    mongod.start_again().await?;
    commands(client, "shop", "{compact: 'orders'}").await?;
    mongod.stop().await?;
    mongod.start_again().await?;
    validate(client).await?;
    compare(case.source.client(), client, "after the writes").await?;
    drop(mongod);
    a_part_comes_from_the_store(case, release).await
}
on_every_release!(every_kind_of_collection_survives_crashes_and_writes);

/// With other names, without a daemon, and on the next release of MongoDB.
async fn a_part_comes_from_the_store(mut case: Case, release: &str) -> Result<()> {
    let (at, folder) = (case.stored().await?, case.env.new_folder("part")?);
    case.headwater.daemon()?.stop().await?;
    let options = format!(
        "--store file:{}/store --to-dbpath {}/data --ns-include shop.orders --ns-include shop.few --ns-include shop.series --ns-rename shop.orders=shop.old \
         --ns-rename shop.series=shop.past --with-users --no-expiry --compressor none",
        case.headwater.node_folder().display(),
        folder.display()
    );
    let ended = case.restore_at(&at, &options.split(' ').collect::<Vec<_>>()).await?;
    let next = if release == "7.0" { "8.0" } else { "8.3" };
    says(
        &ended,
        12,
        &[
            "a server has to build index p of shop.past",
            &format!("{next} starts on"),
            "mongod --dbpath /",
        ],
    )?;
    let wrong = case
        .headwater
        .run([
            "build-indexes",
            &folder.join("data").to_string_lossy(),
            "--to-uri",
            &case.source.uri(),
        ])
        .await?;
    says(&wrong, 5, &["it lacks the restored shop.past"])?;
    let mongod = Mongod::start(server(next).mongod.arguments(&["--auth"]), folder).await?;
    let ann = Client::with_uri_str(login(&mongod, "shop", "ann")).await?;
    assert_eq!(
        names(&ann, "shop").await?,
        ["few", "old", "past", "system.buckets.past", "system.views"]
    );
    for (from, to) in [("orders", "old"), ("few", "few"), ("series", "past")] {
        assert_eq!(
            count(&ann, "shop", to).await?,
            count(case.source.client(), "shop", from).await?
        );
    }
    ensure!(
        !run(&ann, "shop", doc! { "listIndexes": "old" })
            .await?
            .to_string()
            .contains("expireAfterSeconds")
    );
    ensure!(
        names(&Client::with_uri_str(login(&mongod, "later", "ann")).await?, "later")
            .await
            .is_err()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test for a data directory"]
async fn generated_definitions_come_back_in_a_directory() -> Result<()> {
    let (case, mut rng) = (Case::new().await?, SmallRng::seed_from_u64(1));
    define(case.source.client(), &mut rng, 0, 40, Kinds::All).await?;
    case.protect().await?;
    define(case.source.client(), &mut rng, 1, 40, Kinds::All).await?;
    change(case.source.client(), &mut rng).await?;
    let (folder, ended) = written(&case, &[]).await?;
    says(&ended, 12, &["headwater build-indexes"])?;
    let mongod = after_a_crash(case.source.release(), &folder).await?;
    case.headwater
        .json(&[
            "build-indexes",
            &mongod.data().to_string_lossy(),
            "--to-uri",
            &mongod.uri(),
        ])
        .await?;
    compare(case.source.client(), mongod.client(), "the directory").await?;

    let programs = xtask::mongod::install(case.source.release())?;
    let (_, ended) = written(&case, &["--verify", "--mongod", &programs.to_string_lossy()]).await?;
    says(&ended, 0, &["Verified: "])
}

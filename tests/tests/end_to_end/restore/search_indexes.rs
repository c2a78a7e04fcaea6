//! Search and vector indexes come back, stay at a target, or are named with the command that creates them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::until_complete;
use headwater_tests::{Mongod, ReplicaSet, TestEnvironment};
use mongodb::Client;

use crate::dbpath::shop::commands;
use crate::setup::case::{Case, count, fill, json, run, says, server};
use crate::setup::mongot::{FAILING, LIKE_ATLAS, searching};

/// The type and the definition of each search index of a collection in `shop`.
async fn listed(client: &Client, collection: &str) -> Result<BTreeMap<String, (String, Document)>> {
    let collection = client.database("shop").collection::<Document>(collection);
    let rows: Vec<Document> = collection.list_search_indexes().await?.try_collect().await?;
    let read = |row: &Document| {
        let defined = (
            row.get_str("type")?.to_owned(),
            row.get_document("latestDefinition")?.clone(),
        );
        Ok((row.get_str("name")?.to_owned(), defined))
    };
    rows.iter().map(read).collect()
}

/// Neither a name that is taken nor a command that was accepted makes an index queryable.
async fn only_a_working_index_counts(case: &Case, at: &str, target: &ReplicaSet) -> Result<()> {
    let replace = async |collection: &str| {
        let rename = format!("shop.products={LIKE_ATLAS}.{collection}");
        case.restore_at(at, &["--to-uri", &target.uri(), "--ns-rename", &rename, "--drop"])
            .await
    };

    let products = target.client().database(LIKE_ATLAS).collection::<Document>("products");
    for _ in 0..2 {
        says(&replace("products").await?, 0, &[])?;
        let rows: Vec<Document> = products.list_search_indexes().await?.try_collect().await?;
        ensure!(rows.len() == 1 && rows[0].get_str("status")? == "READY", "{rows:?}");
    }
    says(&replace(FAILING).await?, 12, &["the target lists it as FAILED"])
}

#[tokio::test(flavor = "multi_thread")]
async fn search_indexes_come_back_or_are_named_and_a_replacement_keeps_those_of_the_target() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, mut target) = tokio::try_join!(searching(&env, server("8.0")), searching(&env, server("8.0")))?;
    let (source, _mongot) = (source.set, source.mongot);
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let case = Case { source, headwater, env };
    let (client, there) = (case.source.client(), &target.set.client().clone());
    fill(client, "products", 0..10).await?;
    let words =
        "{createSearchIndexes: 'products', indexes: [{name: 'words', definition: {mappings: {dynamic: true}}}]}";
    commands(client, "shop", words).await?;
    let add = [
        "deployment",
        "add",
        "default",
        "--uri",
        &case.source.uri(),
        "--ns-include",
        "shop.*",
    ];
    case.headwater.json(&add).await?;
    until_complete(&case.headwater).await?;
    let (before, only_words) = (case.stored().await?, listed(client, "products").await?);
    let vectors = "{createSearchIndexes: 'products', indexes: [{name: 'near', type: 'vectorSearch', definition:
        {fields: [{type: 'vector', path: 'v', numDimensions: 3, similarity: 'cosine'}]}}]}";
    commands(client, "shop", vectors).await?;
    let (at, both) = (case.stored().await?, listed(client, "products").await?);
    assert_eq!(both.len(), 2);

    let to = target.set.uri();
    says(
        &case.restore_at(&at, &["--to-uri", &to]).await?,
        0,
        &["near of shop.products"],
    )?;
    assert_eq!(listed(there, "products").await?, both);
    let renamed = [
        "--to-uri",
        &to,
        "--ns-include",
        "shop.products",
        "--ns-rename",
        "shop.products=shop.old",
    ];
    says(&case.restore_at(&before, &renamed).await?, 0, &[])?;
    assert_eq!(listed(there, "old").await?, only_words);

    only_a_working_index_counts(&case, &before, &target.set).await?;

    // The source keeps an index that the point in time lacks.
    let replaced = case
        .restore_at(&before, &["--to-uri", &case.source.uri(), "--drop"])
        .await?;
    says(
        &replaced,
        0,
        &["the target keeps its search index near of shop.products"],
    )?;
    assert_eq!(listed(client, "products").await?, both);
    case.headwater.json(&["verify", "source", "default", "--full"]).await?;

    // The statements that a dump prints create them.
    let dump = case.restore_at(&at, &["--to-dir", &case.path("dump")?]).await?;
    says(
        &dump,
        12,
        &["left out: search index near of shop.products: a dump cannot hold it"],
    )?;
    run(there, "shop", doc! { "drop": "products" }).await?;
    fill(there, "products", 0..1).await?;
    for line in dump.stdout.lines().filter_map(|line| line.strip_prefix("in mongosh: ")) {
        let command = line
            .strip_prefix(r#"db.getSiblingDB("shop").runCommand("#)
            .and_then(|rest| rest.strip_suffix(')'));
        commands(there, "shop", command.context("another statement")?).await?;
    }
    assert_eq!(listed(there, "products").await?, both);

    // `build-indexes` creates those of a data directory, once its server has a mongot.
    let folder = case.env.new_folder("restored")?;
    let data = folder.join("data").display().to_string();
    let written = case
        .restore_at(&at, &["--to-dbpath", &data, "--output", "json"])
        .await?;
    says(
        &written,
        12,
        &["search index words of shop.products: `headwater build-indexes DIR"],
    )?;
    ensure!(json(&written)?["plan"]["search_indexes"][0]["name"] == "near");
    let mut restored = Mongod::start(server("8.0").mongod, folder).await?;
    let build = ["build-indexes", &data, "--to-uri", &restored.uri()];
    says(
        &case.headwater.run(build).await?,
        12,
        &["search index near of shop.products: the target has no mongot"],
    )?;
    let plain = case
        .restore_at(&at, &["--to-uri", &restored.uri(), "--ns-rename", "shop.*=other.*"])
        .await?;
    says(
        &plain,
        12,
        &["the target has no mongot", r#"in mongosh: db.getSiblingDB("other")"#],
    )?;
    restored.stop().await?;
    restored.spec_mut().parameters = target.set.spec().mongod.parameters.clone();
    restored.start_again().await?;
    let left_out = json(&written)?["left_out"].to_string();
    let built = case
        .headwater
        .paste(&left_out, "build-indexes", &[("DIR", &data), ("URI", &restored.uri())])
        .await?;
    says(&built, 0, &["mongot fills"])?;
    assert_eq!(listed(restored.client(), "products").await?, both);

    // While mongot is down, nobody knows what a replacement would delete.
    target.mongot.shutdown().await;
    says(
        &case.restore_at(&at, &["--to-uri", &to, "--drop"]).await?,
        5,
        &["its mongot does not answer"],
    )?;
    assert_eq!(count(there, "shop", "products").await?, 1);
    Ok(())
}

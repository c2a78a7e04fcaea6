//! Settings of the server are restored on request only.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::{Cluster, ReplicaSet};
use mongodb::Client;
use serde_json::Value;

use crate::setup::case::{Case, count, fill, login, mongorestore, run, says, server};

async fn reject(client: &Client, db: &str) -> Result<()> {
    let shape = doc! { "find": "orders", "filter": { "a": 1 }, "$db": db };
    run(
        client,
        "admin",
        doc! { "setQuerySettings": shape, "settings": { "reject": true } },
    )
    .await
    .map(drop)
}

fn pre_images(seconds: i64) -> Document {
    doc! { "setClusterParameter": { "changeStreamOptions": { "preAndPostImages": { "expireAfterSeconds": seconds } } } }
}

/// A protected source with a default write concern, a cluster parameter and query settings.
async fn with_settings(release: &str) -> Result<Case> {
    let case = Case::on(release).await?;
    fill(case.source.client(), "orders", 0..10).await?;
    let concern = doc! { "w": "majority", "wtimeout": 777 };
    case.run(
        "admin",
        doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": concern },
    )
    .await?;
    case.run("admin", pre_images(555)).await?;
    reject(case.source.client(), "shop").await?;
    case.protect().await?;
    Ok(case)
}

/// Whether the server has the write concern and the parameter of the source, and query settings for `shop` and `other`.
async fn applied(target: &ReplicaSet) -> Result<[bool; 4]> {
    let ask = async |command| anyhow::Ok(run(target.client(), "admin", command).await?.to_string());
    let queries = ask(doc! { "aggregate": 1, "pipeline": [{ "$querySettings": {} }], "cursor": {} }).await?;
    Ok([
        ask(doc! { "getDefaultRWConcern": 1, "inMemory": true })
            .await?
            .contains("\"wtimeout\": 777"),
        ask(doc! { "getClusterParameter": "changeStreamOptions" })
            .await?
            .contains("Seconds\": 555"),
        queries.contains("\"shop\""),
        queries.contains("\"other\""),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_the_target_stay_unless_those_of_the_backup_are_asked_for() -> Result<()> {
    let case = with_settings("8.0").await?;
    let target = case.target().await?;
    reject(target.client(), "other").await?;
    let to = ["--to-uri", &target.uri(), "--drop"];
    let ended = case.restore(&to).await?;
    ensure!(applied(&target).await? == [false, false, false, true]);
    says(&ended, 0, &["config.settings", "--with-settings"])?;
    says(
        &case
            .restore(&[&to[..], &["--ns-include", "config.settings"]].concat())
            .await?,
        0,
        &[],
    )?;
    ensure!(applied(&target).await? == [true, false, false, true]);
    says(&case.restore(&[&to[..], &["--with-settings"]].concat()).await?, 0, &[])?;
    ensure!(applied(&target).await? == [true; 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_adds_accounts_and_settings_without_the_collections() -> Result<()> {
    let case = with_settings("8.0").await?;
    case.run("shop", doc! { "createUser": "app", "pwd": "x", "roles": ["read"] })
        .await?;
    let target = case.target().await?;
    let uri = target.uri();

    let first = case.restore(&["--to-uri", &uri]).await?;
    for output in [&first.stderr, &first.stdout] {
        ensure!(
            output.contains("the accounts are left out (1 user); --with-users"),
            "{output}"
        );
    }
    says(&first, 0, &["everything without accounts and settings"])?;
    says(
        &case.restore(&["--to-uri", &uri, "--with-users"]).await?,
        5,
        &["--skip-collections"],
    )?;
    says(
        &case.restore(&["--to-uri", &uri, "--skip-collections"]).await?,
        2,
        &["--with-users"],
    )?;

    fill(target.client(), "orders", 10..11).await?;
    let mut lines = first.stdout.lines();
    let printed = lines.find_map(|line| line.strip_prefix("to add the accounts and settings: headwater "));
    let words = printed
        .context("no command")?
        .split(' ')
        .map(|word| word.trim_matches('\''));
    let added = case.headwater.run(words.chain(["--yes", "--drop"])).await?;
    says(&added, 0, &["Restored the accounts and settings as of"])?;
    ensure!(!added.stdout.contains("shop.orders"), "{added:?}");

    let application = Client::with_uri_str(login(target.member(0), "shop", "app")).await?;
    ensure!(count(&application, "shop", "orders").await? == 11);
    ensure!(applied(&target).await? == [true, true, true, false]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_roles_restore_a_source_with_settings() -> Result<()> {
    let case = with_settings("8.0").await?;
    case.run("shop", doc! { "createUser": "app", "pwd": "x", "roles": ["read"] })
        .await?;
    let (target, root) = case.guarded_target().await?;
    run(
        &root,
        "admin",
        doc! { "createUser": "ann", "pwd": "x", "roles": ["restore", "readWriteAnyDatabase"] },
    )
    .await?;
    let uri = login(&target, "admin", "ann");
    says(
        &case.restore(&["--to-uri", &uri, "--with-users"]).await?,
        0,
        &["user shop.app"],
    )?;
    let plan = case
        .restore(&["--to-uri", &uri, "--drop", "--with-settings", "--dry-run"])
        .await?;
    ensure!(plan.code != 0 && plan.stderr.contains("clusterManager"), "{plan:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_of_a_source_with_settings_goes_through_a_mongos() -> Result<()> {
    let case = with_settings("8.0").await?;
    let archive = case.path("archive")?;
    says(&case.restore(&["--to-archive", &archive]).await?, 0, &[])?;
    let cluster = Cluster::start(&case.env, 1).await?;
    mongorestore(&cluster.uri(), &archive, &[]).await?;
    ensure!(count(cluster.shard(0).client(), "shop", "orders").await? == 10);

    case.run("shop", doc! { "createUser": "app", "pwd": "x", "roles": ["read"] })
        .await?;
    let accounts = case.path("accounts")?;
    says(
        &case
            .restore(&["--to-archive", &accounts, "--skip-collections", "--with-users"])
            .await?,
        0,
        &[],
    )?;
    mongorestore(&cluster.uri(), &accounts, &[]).await?;
    ensure!(count(cluster.config().client(), "admin", "system.users").await? == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_internal_collection_of_query_settings_is_not_restored() -> Result<()> {
    let case = with_settings("8.3").await?;
    let target = case.target().await?;
    let ended = case.restore(&["--to-uri", &target.uri()]).await?;
    says(&ended, 0, &["Restored 10 documents"])?;
    ensure!(!ended.stderr.contains("queryShapeRepresentativeQueries"), "{ended:?}");
    says(
        &case
            .restore(&["--to-uri", &target.uri(), "--drop", "--with-settings"])
            .await?,
        0,
        &[],
    )?;
    ensure!(applied(&target).await? == [true, true, true, false]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gets_the_cluster_parameters() -> Result<()> {
    let case = Case::new().await?;
    let old = Cluster::start(&case.env, 1).await?;
    old.router().await?.admin(pre_images(555)).await?;
    case.add(&old.uri()).await?;
    let is_whole = |timeline: &Value| timeline["whole_cluster"].get(0).map(drop);
    case.headwater
        .until("a restorable instant", &["timeline", "default"], is_whole)
        .await?;
    let new = Cluster::apart(&case.env, 1, server(case.source.release())).await?;
    let targets = format!("cfg={} sh0={}", new.config().uri(), new.shard(0).uri());
    says(&case.restore_at("latest", &["--to-cluster", &targets]).await?, 0, &[])?;
    for member in [new.config(), new.shard(0)] {
        let ask = doc! { "getClusterParameter": "changeStreamOptions" };
        let found = run(member.client(), "admin", ask).await?.to_string();
        ensure!(found.contains("Seconds\": 555"), "{}: {found}", member.name());
    }
    Ok(())
}

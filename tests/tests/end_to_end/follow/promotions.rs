//! A promoted target is the successor of its source, or the command says what it lacks.

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_tests::until;
use mongodb::Client;

use super::setup::{MARKS, Pair, command, contents_of, delete, follow, raise_orders, until_reached};
use crate::setup::case::{Case, count, fill, login, names, run, says, server};
use crate::setup::fail_point::FailPoint;

fn expiring(collection: &str) -> Document {
    doc! { "createIndexes": collection, "indexes": [{ "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 60 }] }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_is_ahead_of_the_last_store_is_promoted_where_it_stands() -> Result<()> {
    let mut pair = Pair::new().await?;
    let series = doc! { "create": "readings", "timeseries": { "timeField": "at" }, "expireAfterSeconds": 3600 };
    pair.write([expiring("orders"), series]).await?;
    pair.follow("").await?;

    let store = pair.store().await?;
    let lagging = pair.case.path("lagging")?;
    pair.case.headwater.daemon()?.freeze()?;
    let copied = std::process::Command::new("cp")
        .args(["-r", store.trim_start_matches("file:"), &lagging])
        .status()?;
    ensure!(copied.success());
    pair.case.headwater.daemon()?.resume()?;

    fill(pair.case.source.client(), "orders", 200..300).await?;
    pair.catch_up().await?;
    let wanted = pair.source_contents().await?;
    pair.case.headwater.agent()?.kill()?;
    pair.case.headwater.daemon()?.kill()?;

    let with_store = format!("--at latest --source-lost --store file:{lagging}");
    says(&pair.promote(&with_store).await?, 5, &["only copy", "--as-is"])?;
    says(&pair.promote("--as-is --dry-run").await?, 0, &[])?;
    ensure!(!names(pair.target.client(), MARKS).await?.is_empty());

    says(&pair.promote("--as-is").await?, 0, &["Promoted"])?;
    pair.require_promoted(&wanted).await?;
    says(&pair.promote("--as-is").await?, 4, &["was promoted"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_writer_keeps_a_migration_from_ending() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("").await?;
    pair.catch_up().await?;

    // The write comes after the promotion has chosen its point in time, while it reads the target back.
    let slow =
        doc! { "failCommands": ["find"], "namespace": "shop.orders", "blockConnection": true, "blockTimeMS": 2000 };
    let fail_point = FailPoint::set(pair.target.client(), slow).await?;
    let write = async {
        fail_point.until_hit().await?;
        fill(pair.case.source.client(), "orders", 200..201).await
    };
    let (promoted, ()) = tokio::try_join!(pair.promote("--at latest --verify"), write)?;
    fail_point.clear().await?;
    says(&promoted, 5, &["not promoted", "shop.orders", "goes on following"])?;

    pair.write([raise_orders(1)]).await?;
    pair.require_caught_up().await?;
    says(&pair.promote("--at latest").await?, 0, &[])?;
    pair.require_promoted(&pair.source_contents().await?).await?;

    pair.write([raise_orders(1)]).await?;
    let status = until("the status to show the later write", || async {
        let status = pair.command("status").await?.stdout;
        Ok(status.contains("since follower 1 was promoted").then_some(status))
    })
    .await?;
    says(
        &pair.case.headwater.paste(&status, "changes", &[]).await?,
        0,
        &["shop.orders"],
    )?;
    says(&pair.command("status --check").await?, 0, &[])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn expiry_at_the_source_does_not_keep_a_migration_from_ending() -> Result<()> {
    let mut pair = Pair::new().await?;
    let old = doc! { "insert": "sessions", "documents": [{ "_id": 1, "at": bson::DateTime::from_millis(0) }] };
    pair.write([expiring("sessions"), old]).await?;
    pair.follow("").await?;
    pair.catch_up().await?;

    let slow =
        doc! { "failCommands": ["find"], "namespace": "shop.orders", "blockConnection": true, "blockTimeMS": 4000 };
    let fail_point = FailPoint::set(pair.target.client(), slow).await?;
    let expire = async {
        fail_point.until_hit().await?;
        // Like the server's own expiry, a deletion of many documents has no session in the oplog.
        pair.case.run("shop", delete("sessions", doc! {})).await
    };
    let (promoted, _) = tokio::try_join!(pair.promote("--at latest --verify"), expire)?;
    says(&promoted, 0, &["Promoted"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_replaces_the_accounts_that_differ() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..5).await?;
    let role = |actions: &[&str]| {
        let privilege = doc! { "resource": { "db": "shop", "collection": "" }, "actions": actions };
        doc! { "createRole": "clerk", "privileges": [privilege], "roles": [] }
    };
    let app = |password: &str| doc! { "createUser": "app", "pwd": password, "roles": ["clerk"] };
    case.run("shop", role(&["find", "update"])).await?;
    case.run("shop", app("x")).await?;
    case.run("admin", doc! { "createUser": "root", "pwd": "x", "roles": ["root"] })
        .await?;
    case.protect().await?;

    let (target, root) = case.guarded_set().await?;
    run(&root, "shop", role(&["find"])).await?;
    run(&root, "shop", app("old")).await?;
    let uri = login(target.member(0), "admin", "root");
    let promote = async || {
        let id = follow(&case.headwater, &uri, "--all-users").await?;
        until_reached(&case.headwater, id, case.source.mark("now").await?).await?;
        command(
            &case.headwater,
            &format!("promote default --restore {id} --at latest --yes"),
        )
        .await
    };

    // The user of the promotion has the same password on both sides, with another salt.
    says(&promote().await?, 0, &[])?;
    let as_app = login(target.member(0), "shop", "app");
    run(&Client::with_uri_str(&as_app).await?, "shop", raise_orders(0)).await?;
    let with_old_password = Client::with_uri_str(as_app.replace(":x@", ":old@")).await?;
    ensure!(count(&with_old_password, "shop", "orders").await.is_err());

    root.database("shop").drop().await?;
    case.run("admin", doc! { "updateUser": "root", "pwd": "new" }).await?;
    says(&promote().await?, 12, &["user admin.root"])?;

    root.database("shop").drop().await?;
    follow(&case.headwater, &uri, "--all-users --block-writes").await?;
    let as_is = command(
        &case.headwater,
        &format!("promote default --as-is --to-uri {uri} --yes"),
    )
    .await?;
    says(&as_is, 12, &["users and roles"])?;
    run(&root, "shop", doc! { "dropUser": "app" }).await?;
    let store = format!("file:{}", case.headwater.node_folder().join("store").display());
    (case.headwater)
        .paste(
            &as_is.stderr,
            "restore",
            &[("STORE", &store), ("URI", &format!("'{uri}'"))],
        )
        .await?;
    run(&Client::with_uri_str(&as_app).await?, "shop", raise_orders(0))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn odd_names_ids_and_indexes_arrive_as_the_source_has_them() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.case.run("Blog", doc! { "create": "posts" }).await?;
    pair.case
        .run("Blog", doc! { "create": "all", "viewOn": "posts", "pipeline": [] })
        .await?;

    let mut latin_1 = bson::rawdoc! { "insert": "orders", "documents": [{ "_id": "m?ller", "n": -1 }] }.into_bytes();
    latin_1
        .iter_mut()
        .filter(|byte| **byte == b'?')
        .for_each(|byte| *byte = 0xfc);
    let shop = pair.case.source.client().database("shop");
    shop.run_raw_command(bson::RawDocumentBuf::from_bytes(latin_1)?).await?;
    pair.follow("").await?;

    let partial =
        doc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 60, "partialFilterExpression": { "m": 1 } };
    pair.write([
        doc! { "create": "readings", "timeseries": { "timeField": "at", "metaField": "m" } },
        doc! { "createIndexes": "readings", "indexes": [partial] },
    ])
    .await?;
    pair.write([delete("orders", doc! { "n": -1 })]).await?;
    pair.case.run("Blog", doc! { "dropDatabase": 1 }).await?;
    pair.case.run("blog", doc! { "create": "posts" }).await?;
    pair.catch_up().await?;
    ensure!(count(pair.target.client(), "shop", "orders").await? == 200);

    says(&pair.promote("--at latest").await?, 0, &[])?;
    pair.require_promoted(&pair.source_contents().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB 6.0"]
async fn a_cap_that_the_source_has_rounded_is_the_same_at_the_target() -> Result<()> {
    let case = Case::on("6.0").await?;
    case.run("shop", doc! { "create": "ring", "capped": true, "size": 8192 })
        .await?;
    case.protect().await?;
    let target = case.env.replica_set(server("8.0")).await?;
    let id = follow(&case.headwater, &target.uri(), "").await?;

    case.run("shop", doc! { "collMod": "ring", "cappedSize": 10_000 })
        .await?;
    until_reached(&case.headwater, id, case.source.mark("now").await?).await?;
    let size = async |client| {
        let contents = contents_of(client).await?.only(&["shop"]);
        let options = contents.collections.into_values().map(|collection| collection.options);
        anyhow::Ok(Vec::from_iter(
            options.map(|options| options.get("size").map(ToString::to_string)),
        ))
    };
    assert_eq!(size(target.client()).await?, size(case.source.client()).await?);
    Ok(())
}

//! The advice follows from the cause, and rights on one database suffice to restore it.

use anyhow::{Result, ensure};
use bson::{DateTime, doc};

use crate::setup::case::{Case, count, fill, login, run, says};

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_of_a_database_restores_it() -> Result<()> {
    let case = Case::on("8.0").await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.run(
        "shop",
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "n": 1 }, "name": "n" }] },
    )
    .await?;
    case.protect().await?;
    let (target, root) = case.guarded_target().await?;
    for (user, role) in [("owner", "dbOwner"), ("writer", "readWrite")] {
        run(&root, "shop", doc! { "createUser": user, "pwd": "x", "roles": [role] }).await?;
        let ended = case
            .restore(&[
                "--to-uri",
                &login(&target, "shop", user),
                "--ns-include",
                "shop.*",
                "--drop",
            ])
            .await?;
        says(&ended, 0, &["feature compatibility version", "Restored 10 documents"])?;
    }

    // No built-in role of one database covers its buckets, and only a role of `admin` can.
    case.run("shop", doc! { "create": "weather", "timeseries": { "timeField": "t" } })
        .await?;
    case.run(
        "shop",
        doc! { "insert": "weather", "documents": [{ "t": DateTime::now() }] },
    )
    .await?;
    let options = ["--to-uri", &login(&target, "shop", "owner"), "--drop"];
    let ended = case.restore(&options).await?;
    ensure!(ended.code != 0 && ended.stderr.contains("system_buckets"), "{ended:?}");
    let privilege = doc! { "resource": { "db": "shop", "system_buckets": "" }, "actions": ["find", "insert", "listIndexes", "createIndex", "dropCollection"] };
    run(
        &root,
        "admin",
        doc! { "createRole": "buckets", "privileges": [privilege], "roles": [] },
    )
    .await?;
    run(
        &root,
        "shop",
        doc! { "grantRolesToUser": "owner", "roles": [{ "role": "buckets", "db": "admin" }] },
    )
    .await?;
    says(&case.restore(&options).await?, 0, &[])?;
    says(&case.restore(&options).await?, 0, &["dropped before"])?;
    ensure!(count(&root, "shop", "weather").await? == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_in_which_a_target_turns_a_client_away_has_its_advice() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    let (guarded, root) = case.guarded_target().await?;
    run(
        &root,
        "shop",
        doc! { "createUser": "reader", "pwd": "x", "roles": ["read"] },
    )
    .await?;
    let blocked = case.target().await?;
    run(
        blocked.client(),
        "admin",
        doc! { "setUserWriteBlockMode": 1, "global": true },
    )
    .await?;
    let unconfigured = case.env.mongod(case.source.spec().mongod.clone()).await?;
    for (uri, advice, wrong) in [
        (guarded.uri(), "add a user", "grant the user"),
        (login(&guarded, "admin", "reader"), "authSource", "grant the user"),
        (login(&guarded, "shop", "reader"), "dbOwner on shop", "authSource "),
        (blocked.uri(), "setUserWriteBlockMode", "grant the user"),
        (unconfigured.uri(), "not a writable primary", "grant the user"),
    ] {
        let ended = case.restore(&["--to-uri", &uri]).await?;
        let error = ended.stderr.split("error: ").nth(1).unwrap_or_default();
        ensure!(
            ended.code != 0 && error.contains(advice) && !error.contains(wrong),
            "{advice}: {ended:?}"
        );
    }

    let wrong_password = login(&guarded, "shop", "reader").replace(":x@", ":y@");
    let undo = [
        "undo",
        "default",
        "--op",
        "delete",
        "--since",
        "latest",
        "--to-uri",
        &wrong_password,
    ];
    says(&case.headwater.run(undo).await?, 5, &["the password and authSource"])
}

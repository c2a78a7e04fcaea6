//! An initial sync that makes no progress changes member or method, or says what stops it.

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::verification::until_complete;
use serde_json::Value;

use crate::setup::case::{Case, fill, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_that_query_settings_reject_ends_by_another_read() -> Result<()> {
    let case = Case::on("8.0").await?;
    fill(case.source.client(), "orders", 0..100).await?;
    let shape = doc! { "find": "orders", "filter": {}, "$db": "shop" };
    case.run(
        "admin",
        doc! { "setQuerySettings": shape, "settings": { "reject": true } },
    )
    .await?;
    case.protect().await?;
    let counted = case
        .headwater
        .json(&["query", "default", "shop.orders", "--at", "latest", "--count"])
        .await?;
    ensure!(counted["count"] == 100, "{counted:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_that_always_fails_is_named_in_the_status_and_in_an_alert() -> Result<()> {
    let case = Case::on("8.0").await?;
    fill(case.source.client(), "orders", 0..100).await?;
    let settings = doc! { "reject": true };
    let shapes = [doc! {}, doc! { "limit": 1 }].map(|mut shape| {
        shape.extend(doc! { "filter": {}, "$db": "shop" });
        doc! { "find": "orders" }
            .into_iter()
            .chain(shape)
            .collect::<bson::Document>()
    });
    for shape in &shapes {
        case.run("admin", doc! { "setQuerySettings": shape, "settings": &settings })
            .await?;
    }
    case.add(&case.source.uri()).await?;
    let names_it = |shown: &Value| {
        ["shop.orders", "query settings"]
            .iter()
            .all(|part| shown.to_string().contains(part))
    };
    case.until_status("the trouble", |set| names_it(&set["troubles"]))
        .await?;
    case.headwater
        .until("the alert", &["alerts", "list"], |all| names_it(all).then_some(()))
        .await?;
    case.run("admin", doc! { "removeQuerySettings": &shapes[1] }).await?;
    until_complete(&case.headwater).await?;
    case.until_status("the end of the trouble", |set| set["state"] == "protected")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a timeout"]
async fn a_secondary_that_stands_still_is_passed_over() -> Result<()> {
    let case = Case::new().await?;
    let secondary = case.add_member(doc! { "priority": 0, "votes": 0 }).await?;
    run(secondary.client(), "admin", doc! { "fsync": 1, "lock": true }).await?;
    fill(case.source.client(), "orders", 0..2).await?;
    case.protect().await?;
    let counted = case
        .headwater
        .json(&["query", "default", "shop.orders", "--at", "latest", "--count"])
        .await?;
    ensure!(counted["count"] == 2, "{counted:#}");
    Ok(())
}

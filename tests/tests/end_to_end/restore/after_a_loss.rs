//! What an operator types first after a loss must not succeed without the data.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::until;
use headwater_tests::verification::until_complete;
use serde_json::Value;

use crate::setup::case::{Case, count, fill, json, says};

const AFTER_A_LOSS: &str = "this point in time lies after a loss";

/// Waits for the alert, and returns the first word of what it calls the last point in time before the loss.
async fn point_of_the_alert(case: &Case) -> Result<String> {
    let point = |alerts: &Value| {
        let text = alerts.to_string();
        let (_, rest) = text.split_once("before the loss is ")?;
        rest.split([' ', ';']).next().map(str::to_owned)
    };
    case.headwater.until("the alert", &["alerts", "list"], point).await
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_does_not_restore_the_empty_server_that_replaced_a_lost_one() -> Result<()> {
    let mut case = Case::new().await?;
    case.env.expect_error("does not continue where the backup ended");
    fill(case.source.client(), "orders", 0..200).await?;
    case.protect().await?;

    case.source.lose_volume().await?;
    // A container creates its root user again.
    case.run("admin", doc! { "createUser": "root", "pwd": "x", "roles": ["root"] })
        .await?;
    let before = point_of_the_alert(&case).await?;
    case.until_status("the new incarnation", |set| set["incarnation"] == 2)
        .await?;
    until_complete(&case.headwater).await?;

    let to_source = ["--to-uri", &case.source.uri()];
    let rejection = [AFTER_A_LOSS, &format!("`--at {before}`"), "nothing was written"];
    says(&case.restore_at("latest", &to_source).await?, 8, &rejection)?;

    let everything = [&to_source[..], &["--all-users", "--with-settings"]].concat();
    let of_runbook = [&everything[..], &["--verify"]].concat();
    says(&case.restore_at("latest", &of_runbook).await?, 8, &rejection)?;
    let only_accounts = [&everything[..], &["--skip-collections", "--dry-run"]].concat();
    says(&case.restore_at("latest", &only_accounts).await?, 0, &[AFTER_A_LOSS])?;

    // The console lists what a point in time has before it asks for a plan.
    let route = "POST /api/v1/deployments/default/namespaces";
    let request = serde_json::json!({ "at": "latest" });
    let listed = case.headwater.json_by_http(route, "admin.key", Some(&request)).await?;
    ensure!(listed["matching"] == 0, "{listed}");

    let store = format!("file:{}", case.headwater.node_folder().join("store").display());
    let dump = case.path("dump")?;
    until("the catalog to have the new incarnation", || async {
        let ranges = case.headwater.json(&["timeline", "default", "--store", &store]).await?;
        Ok(ranges["ranges"].get(1).map(drop))
    })
    .await?;
    says(
        &case
            .restore_at("latest", &["--to-dir", &dump, "--store", &store])
            .await?,
        8,
        &rejection,
    )?;
    ensure!(!Path::new(&dump).exists());

    let restored = case.restore_at(&before, &to_source).await?;
    ensure!(
        restored.code == 0 && !restored.stdout.contains("warning"),
        "{restored:?}"
    );
    ensure!(count(case.source.client(), "shop", "orders").await? == 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_after_a_drop_names_the_one_before_it() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..200).await?;
    fill(case.source.client(), "products", 0..5).await?;
    case.protect().await?;

    // The last insert and the drop share a second, as on any busy server.
    let rest_of_second = 1000 - bson::DateTime::now().timestamp_millis().unsigned_abs() % 1000;
    tokio::time::sleep(std::time::Duration::from_millis(rest_of_second)).await;
    fill(case.source.client(), "orders", 200..201).await?;
    case.run("shop", doc! { "drop": "orders" }).await?;
    let before = point_of_the_alert(&case).await?;

    let holds = case.headwater.run(["hold", "list"]).await?.stdout;
    let listed = holds
        .split_whitespace()
        .find(|word| word.contains(':'))
        .context("no time")?;
    let dry_run = ["--to-archive", "-", "--dry-run", "--output", "json"];
    for printed in [before.as_str(), listed] {
        let plan = json(&case.restore_at(printed, &dry_run).await?)?;
        ensure!(
            plan["namespaces"][0]["documents"] == 201 && plan["after_losses"].is_null(),
            "{printed}: {plan}"
        );
    }

    let nightly = case.restore_at("latest", &["--to-dir", &case.path("dump")?]).await?;
    let shown = case.headwater.run(["restores", "show", "1"]).await?;
    ensure!(nightly.code == 0, "{nightly:?}");
    for output in [&nightly.stderr, &nightly.stdout, &shown.stdout] {
        let first_line = output.lines().next().unwrap_or_default();
        ensure!(
            first_line.contains(AFTER_A_LOSS) && first_line.contains(&before),
            "{output}"
        );
    }

    let selections: [(&[&str], i32); 4] = [
        (&["--ns-include", "shop.orders"], 8),
        (&["--ns-include", "shop.orders", "--ns-include", "shop.products"], 2),
        (&["--filter", "{n: 100}"], 8),
        (&["--filter", "{n: 4}"], 0),
    ];
    for (selection, code) in selections {
        let options = [selection, &["--to-archive", "-", "--dry-run"]].concat();
        says(
            &case.restore_at("latest", &options).await?,
            code,
            &[AFTER_A_LOSS, &before],
        )?;
    }

    case.headwater
        .json(&["hold", "release", "default", "1", "--yes"])
        .await?;
    let plan = json(&case.restore_at("latest", &dry_run).await?)?;
    ensure!(
        plan["after_losses"].is_null() && plan["namespaces"][0]["documents"] == 5,
        "{plan}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_point_that_changes_prints_lies_before_the_loss() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..200).await?;
    case.protect().await?;

    // On a quiet server, the drop is the first entry of its second.
    tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
    let dropped = case.run("shop", doc! { "drop": "orders" }).await?;
    point_of_the_alert(&case).await?;

    let changes = case.headwater.json(&["changes", "default"]).await?;
    let mut rows = changes["bursts"]
        .as_array()
        .with_context(|| format!("{changes}"))?
        .iter();
    let drop = rows.find(|row| row["operation"] == "drop").context("no drop")?;
    let before = format!("{},{}", drop["before"]["t"], drop["before"]["i"]);

    let dry_run = ["--to-archive", "-", "--dry-run", "--output", "json"];
    let plan = json(&case.restore_at(&before, &dry_run).await?)?;
    ensure!(
        plan["namespaces"][0]["documents"] == 200 && plan["after_losses"].is_null(),
        "{before}: {plan}"
    );

    let first = dropped.get_timestamp("operationTime")?;
    let first = format!("{},{}", first.time, first.increment);
    says(&case.restore_at(&first, &dry_run).await?, 8, &[AFTER_A_LOSS])
}

//! A typed time means the time of the writes, also after the source's clock was ahead.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::setup::case::{Case, count, fill, json, says};
use crate::setup::clock_ahead;
use crate::setup::shop::until_catalogued;

async fn restart_with(case: &mut Case, library: Option<PathBuf>) -> Result<()> {
    let member = case.source.member_mut(0);
    member.stop().await?;
    member.spec_mut().preload = library;
    member.start_again().await?;

    case.source.reconnect().await?;
    case.source.primary().await.map(drop)
}

/// A time that lies after all earlier writes, and before all later ones.
async fn quiet_second() -> Result<String> {
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let time = bson::DateTime::now().try_to_rfc3339_string()?;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    Ok(time)
}

async fn plan(case: &Case, at: &str, more: &[&str]) -> Result<Value> {
    let options = ["--to-archive", "-", "--dry-run", "--output", "json"];
    json(&case.restore_at(at, &[&options, more].concat()).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_finds_its_writes_after_the_clock_was_two_hours_ahead() -> Result<()> {
    let mut case = Case::new().await?;
    // As after a boot with the hardware clock in local time.
    let library = clock_ahead::library(&case.env, 2 * 3600)?;

    fill(case.source.client(), "payments", 0..10).await?;
    case.protect().await?;
    let before_the_jump = quiet_second().await?;
    case.stored().await?;

    restart_with(&mut case, Some(library.into())).await?;
    fill(case.source.client(), "payments", 10..20).await?;
    let while_ahead = quiet_second().await?;

    restart_with(&mut case, None).await?;
    fill(case.source.client(), "payments", 20..220).await?;
    let after_the_payments = quiet_second().await?;
    fill(case.source.client(), "payments", 220..230).await?;
    case.stored().await?;
    case.headwater.json(&["snapshot", "take", "default", "--wait"]).await?;

    let target = case.target().await?;
    let restored = case
        .restore_at(&after_the_payments, &["--to-uri", &target.uri()])
        .await?;
    ensure!(count(target.client(), "shop", "payments").await? == 220, "{restored:?}");
    ensure!(
        restored.code == 0 && !restored.stdout.contains("warning"),
        "{restored:?}"
    );

    let earlier = plan(&case, &before_the_jump, &[]).await?;
    ensure!(
        earlier["namespaces"][0]["documents"] == 10 && earlier["time_doubt"].is_null(),
        "{earlier}"
    );

    let in_doubt = case
        .restore_at(&while_ahead, &["--to-dir", &case.path("dump")?])
        .await?;
    says(
        &in_doubt,
        0,
        &["warning: the source's clock was about", "ahead at this time"],
    )?;

    let changes = case
        .headwater
        .json(&["changes", "default", "--since", &after_the_payments])
        .await?;
    ensure!(
        changes["bursts"][0]["count"] == 10 && changes["bursts"][1].is_null(),
        "{changes}"
    );

    let is_open = |alerts: &Value| alerts.to_string().find("the positions of the source's oplog are");
    case.headwater.until("the alert", &["alerts", "list"], is_open).await?;

    let store = format!("file:{}", case.headwater.node_folder().join("store").display());
    until_catalogued(&case.headwater, &store).await?;
    let from_store = plan(&case, &after_the_payments, &["--store", &store]).await?;
    ensure!(from_store["namespaces"][0]["documents"] == 220, "{from_store}");

    let hold_in_doubt = ["hold", "add", "default", "--at", &while_ahead];
    says(&case.headwater.run(hold_in_doubt).await?, 8, &["ahead at this time"])?;
    let held = case
        .headwater
        .json(&["hold", "add", "default", "--at", &after_the_payments])
        .await?;
    ensure!(held["holds"][0]["at"] == from_store["at"], "{held}");
    Ok(())
}

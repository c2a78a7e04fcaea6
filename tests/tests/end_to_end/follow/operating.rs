//! What operators see of a follower, and the commands that it advises.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::until;

use super::setup::{Pair, order, raise_orders};
use crate::setup::case::{count, fill, says};
use crate::setup::shop;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn a_cancelled_follower_continues_at_its_mark_and_is_promoted_as_advised() -> Result<()> {
    let mut pair = Pair::new().await?;
    let uri = pair.target.uri();
    pair.follow("").await?;
    says(&pair.command("status").await?, 0, &["follower 1: default", "following"])?;

    let metrics = pair.case.headwater.get("/metrics").await?;
    for name in ["held_up", "lag_seconds", "timestamp_seconds"] {
        let series = format!(r#"headwater_follower_{name}{{deployment="default",restore="1"}}"#);
        ensure!(metrics.contains(&series), "{series} is not in {metrics}");
    }

    // The follower neither delays another restore, nor touches what that writes.
    let beside = format!("restore default --at latest --to-uri {uri} --ns-rename shop.*=copy.* --yes");
    says(&pair.command(&beside).await?, 0, &[])?;

    says(&pair.command("restores cancel 1").await?, 0, &["no longer moves"])?;
    pair.write([raise_orders(1)]).await?;
    let headwater = &pair.case.headwater;
    says(
        &order(headwater, &uri, "--ns-include shop.orders").await?,
        5,
        &["other options"],
    )?;
    says(&order(headwater, &uri, "--delay 30d").await?, 2, &["window"])?;

    let continued = order(headwater, &uri, "").await?;
    says(&continued, 0, &["continues from"])?;
    pair.restore = 3;
    pair.require_caught_up().await?;

    headwater.paste(&continued.stdout, "promote", &[]).await?;
    says(&pair.promote("--at latest").await?, 0, &["promoted already"])?;
    says(&pair.command("access log").await?, 0, &["restore promote"])?;

    ensure!(count(pair.target.client(), "copy", "orders").await? == 200);
    pair.target.client().database("copy").drop().await?;
    pair.require_promoted(&pair.source_contents().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn the_alerts_of_followers_advise_commands_that_work() -> Result<()> {
    let mut pair = Pair::new().await?;
    let second = pair.case.target().await?;
    pair.follow("").await?;
    says(&order(&pair.case.headwater, &second.uri(), "").await?, 0, &[])?;
    says(
        &pair.command("promote --at latest --yes").await?,
        2,
        &["several followers"],
    )?;

    let wanted = pair.source_contents().await?;
    fill(second.client(), "notes", 0..1).await?;
    pair.write([doc! { "drop": "orders" }, doc! { "create": "notes" }])
        .await?;

    let headwater = &pair.case.headwater;
    headwater
        .paste(&alert(&pair, "follower 1: it has paused").await?, "promote", &[])
        .await?;
    pair.require_promoted(&wanted).await?;

    // After the loss, the other follower needs a name that is taken.
    headwater
        .paste(
            &alert(&pair, "follower 2: it has paused").await?,
            "restores resume",
            &[],
        )
        .await?;
    let shown = headwater
        .paste(&alert(&pair, "follower 2: it has stopped").await?, "restores show", &[])
        .await?;
    says(&shown, 0, &["shop.notes"])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn a_pattern_that_matches_nothing_any_more_prevents_no_continuation_or_promotion() -> Result<()> {
    let selection = "--ns-include shop.orders --ns-include shop.drafts --filter {}";
    let mut pair = Pair::new().await?;
    pair.write([doc! { "create": "drafts" }]).await?;
    pair.follow(selection).await?;
    pair.write([doc! { "drop": "drafts" }]).await?;
    pair.follow(selection).await?;
    let now = pair.require_caught_up().await?;

    let store = pair.store().await?;
    pair.case.headwater.daemon()?.kill()?;
    says(
        &pair.promote(&format!("--at {now} --verify --store {store}")).await?,
        0,
        &["no difference"],
    )?;
    pair.require_promoted(&pair.source_contents().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs libfaketime"]
async fn a_delay_and_a_time_ago_are_counted_by_the_clock_of_the_source() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("--delay 1h").await?;
    pair.case.headwater.daemon()?.kill()?;

    // The daemon and the commands are two hours ahead.
    let mut headwater = (pair.case.headwater)
        .with_env("LD_PRELOAD", shop::text(&xtask::tools::libfaketime()?)?)
        .with_env("FAKETIME", "+2h")
        .with_env("DONT_FAKE_MONOTONIC", "1");
    headwater.start_daemon().await?;
    pair.case.headwater = headwater;

    pair.write([raise_orders(1)]).await?;
    pair.case.stored().await?;
    tokio::time::sleep(std::time::Duration::from_secs(15)).await;
    let unchanged = pair
        .target
        .client()
        .database("shop")
        .collection::<bson::Document>("orders");
    ensure!(unchanged.count_documents(doc! { "n": 0 }).await? == 1);

    let plan = pair
        .command("restore default --at -10s --to-dir dump --dry-run")
        .await?;
    says(&plan, 0, &["behind this machine's"])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn errors_advise_only_what_a_follower_can_do() -> Result<()> {
    let pair = Pair::new().await?;
    fill(pair.target.client(), "orders", 0..1).await?;
    let rejected = order(&pair.case.headwater, &pair.target.uri(), "").await?;
    says(&rejected, 5, &["shop.orders", "rename or drop"])?;
    ensure!(!rejected.stderr.contains("--drop"), "{rejected:?}");
    Ok(())
}

/// Waits for an alert with these words, and returns its text.
async fn alert(pair: &Pair, words: &str) -> Result<String> {
    until(words, || async {
        let alerts = pair.case.headwater.json(&["alerts", "list"]).await?;
        let mut texts = alerts
            .as_array()
            .context("no list")?
            .iter()
            .filter_map(|alert| alert["text"].as_str());
        Ok(texts.find(|text| text.contains(words)).map(str::to_owned))
    })
    .await
}

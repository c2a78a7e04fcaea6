//! Damage that daily work meets reaches the state, although nobody has asked for a verification.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use headwater_tests::damage::{flip, objects};
use headwater_tests::verification::until_stored;
use headwater_tests::{Headwater, TestEnvironment, until};
use serde_json::Value;

use crate::setup::shop::{self, ask, change, dumped, ends, held, is_restored, protect};

const OPLOG_IS_DAMAGED: &str = "damage: rs/default/rs0/oplog/";

/// The slices that are not merged yet, oldest first.
fn slices(headwater: &Headwater) -> Result<BTreeSet<PathBuf>> {
    let is_slice = |path: &PathBuf| {
        path.parent()
            .is_some_and(|directory| directory.ends_with("0000000000000001"))
    };
    Ok(objects(headwater, "/oplog/")?.into_iter().filter(is_slice).collect())
}

async fn until_damaged(headwater: &Headwater) -> Result<()> {
    let is_damaged = |status: &Value| (status["deployments"][0]["state"] == "damaged").then_some(());
    headwater.until("the state `damaged`", &["status"], is_damaged).await
}

async fn until_repair_snapshot(headwater: &Headwater) -> Result<()> {
    let is_repair = |snapshot: &Value| snapshot["reason"] == "repair" && snapshot["complete"] == true;
    let has_one = |listed: &Value| listed.as_array()?.iter().any(is_repair).then_some(());
    headwater
        .until("a snapshot after the damage", &["snapshot", "list"], has_one)
        .await
}

/// Has the head apply all that is stored, and leaves no snapshot of that.
async fn apply_all(headwater: &Headwater) -> Result<()> {
    let taken = ask(headwater, "snapshot take default --wait").await?;
    let id = taken["id"].as_str().context("no snapshot")?;
    ask(headwater, &format!("snapshot delete default {id} --yes"))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_that_a_restore_meets_is_recorded_and_followed_by_a_snapshot() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(OPLOG_IS_DAMAGED);
    env.expect_error("the oplog is broken");
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    change(&headwater, &source).await?;

    let earlier = slices(&headwater)?;
    let in_gap = change(&headwater, &source).await?;
    let lost = &slices(&headwater)? - &earlier;
    change(&headwater, &source).await?;
    apply_all(&headwater).await?;
    lost.iter().try_for_each(std::fs::remove_file)?;

    let (failed, _) = dumped(&env, &headwater, &["--at", &in_gap]).await?;
    ensure!(failed.code != 0, "{failed:?}");
    until_damaged(&headwater).await?;
    let (rejected, _) = dumped(&env, &headwater, &["--at", &in_gap]).await?;
    ensure!(rejected.code == 8, "{rejected:?}");

    until_repair_snapshot(&headwater).await?;
    let later = change(&headwater, &source).await?;
    is_restored(&env, &headwater, &["--at", &later], &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has a gap in the oplog"]
async fn a_manifest_that_a_restore_misses_is_recorded_and_followed_by_a_snapshot() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("damage: rs/default/rs0/images/");
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    let listed = ask(&headwater, "snapshot list").await?;
    let first = format!("snapshot:{}", listed[0]["id"].as_str().context("no snapshot")?);
    objects(&headwater, "/images/")?
        .iter()
        .try_for_each(std::fs::remove_file)?;
    change(&headwater, &source).await?;

    let (failed, _) = dumped(&env, &headwater, &["--at", &first]).await?;
    ensure!(failed.code != 0, "{failed:?}");
    until_damaged(&headwater).await?;
    until_repair_snapshot(&headwater).await?;
    is_restored(&env, &headwater, &["--at", "latest"], &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "stores 300 slices, and waits for two rounds of maintenance"]
async fn a_slice_that_a_merge_meets_is_recorded_and_later_ones_are_merged() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(OPLOG_IS_DAMAGED);
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    change(&headwater, &source).await?;
    let damaged = slices(&headwater)?.pop_last().context("no slices")?;
    change(&headwater, &source).await?;
    apply_all(&headwater).await?;
    flip(&damaged, |len| len / 2)?;
    let next = slices(&headwater)?.pop_last().context("no slices")?;

    // A merge begins once the slices before the newest 256 fill a segment.
    for round in 0..20 {
        shop::rewrite_archive(&source, round).await?;
    }
    change(&headwater, &source).await?;
    for _ in 0..260 {
        until_stored(&headwater, source.mark("another slice").await?).await?;
    }

    until_damaged(&headwater).await?;
    until("the next slice to be merged", || async {
        Ok((!next.exists()).then_some(()))
    })
    .await?;
    ends(&headwater, "verify data default --full", 10, "before they were merged").await?;
    until_repair_snapshot(&headwater).await?;
    is_restored(&env, &headwater, &["--at", "latest"], &held(&source).await?).await
}

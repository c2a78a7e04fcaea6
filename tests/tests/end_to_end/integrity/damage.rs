//! Damage costs the documents that it hits, and no others.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::damage::{PACK_IS_DAMAGED, PACK_IS_REPAIRED, flip, objects};
use headwater_tests::verification::{comes_back, set_of};
use headwater_tests::{Headwater, ReplicaSetSpec, TestEnvironment, is_long_run, until};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::setup::shop::{self, Shop, change, dumped, held, is_restored, protect, text, without_listed};

/// Flips a bit in the middle of the largest pack while the daemon is down, so that it cannot have the block in memory.
async fn flip_a_block(headwater: &mut Headwater) -> Result<()> {
    headwater.daemon()?.kill()?;
    flip(objects(headwater, "/blocks/")?.first().context("no packs")?, |len| {
        len / 2
    })?;
    headwater.start_daemon().await
}

/// Waits until the store alone has so many snapshots, and returns its URI. The catalog is written a moment after each change.
async fn store_with(headwater: &Headwater, snapshots: usize) -> Result<String> {
    let store = format!("file:{}", headwater.node_folder().join("store").display());
    until("the snapshots to be in the catalog", || async {
        let listed = headwater.json(&["snapshot", "list", "--store", &store]).await;
        Ok((listed.unwrap_or_default()[snapshots - 1]["complete"] == true).then_some(()))
    })
    .await?;
    Ok(store)
}

async fn finds_damage(headwater: &Headwater) -> Result<()> {
    let verified = headwater.run(["verify", "data", "default", "--full"]).await?;
    ensure!(verified.code == 10, "{verified:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_costs_one_range_until_that_is_read_from_the_source_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    env.expect_error(PACK_IS_REPAIRED);
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    protect(&mut headwater, &source, &[]).await?;
    let (first, whole) = (headwater.json(&["snapshot", "list"]).await?, held(&source).await?);
    let first = format!("snapshot:{}", first[0]["id"].as_str().context("no snapshot")?);
    flip_a_block(&mut headwater).await?;
    finds_damage(&headwater).await?;

    let mut orders = whole.clone();
    orders.retain(|(name, _), _| name == "orders");
    is_restored(
        &env,
        &headwater,
        &["--at", "latest", "--ns-include", "shop.orders"],
        &orders,
    )
    .await?;
    let status = headwater.json(&["verify", "status", "default"]).await?;
    let range = status["damage"][0]["ranges"][0].as_str().context("no range")?;
    ensure!(
        range.starts_with("shop.archive: the documents with _id above"),
        "{status}"
    );
    let (rejected, _) = dumped(&env, &headwater, &["--at", "latest"]).await?;
    ensure!(rejected.code == 8 && rejected.stderr.contains(range), "{rejected:?}");
    let timeline = headwater.json(&["timeline", "default"]).await?;
    ensure!(timeline["ranges"][0]["damaged"] == true, "{timeline}");

    for skip_damaged in [false, true] {
        let request = json!({ "at": "latest", "to": "archive", "skip_damaged": skip_damaged });
        for route in ["restores/plan", "restores"] {
            let route = format!("POST /api/v1/deployments/default/{route}");
            let answer = headwater.json_by_http(&route, "admin.key", Some(&request)).await;
            ensure!(answer.is_ok() == skip_damaged, "{route} {request}: {answer:?}");
            if let Some(id) = answer.ok().and_then(|restore| restore["id"].as_u64()) {
                headwater.json(&["restores", "cancel", &id.to_string()]).await?;
            }
        }
    }

    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let skipping = [
        "restore",
        "default",
        "--at",
        "latest",
        "--skip-damaged",
        "--yes",
        "--to-uri",
    ];
    let skipped = headwater
        .run(skipping.into_iter().chain([target.uri().as_str()]))
        .await?;
    let rest = without_listed(whole.clone(), &skipped.stdout)?;
    ensure!(
        skipped.code == 12 && (2500..whole.len()).contains(&rest.len()),
        "{skipped:?}"
    );
    ensure!(
        held(&target).await? == rest,
        "the target has other documents than {skipped:?} says"
    );
    let (_, lost) = whole
        .keys()
        .find(|key| !rest.contains_key(key))
        .context("nothing is lost")?;
    for (id, code) in [(*lost, 8), (lost - 1, 0)] {
        let found = headwater
            .run(["query", "shop.archive", "--filter", &format!("{{_id: {id}}}")])
            .await?;
        ensure!(
            found.code == code && found.stderr.contains(range) == (code == 8),
            "{found:?}"
        );
    }

    // The documents have not changed, so they give the same block, and the first snapshot is whole again.
    let healed = headwater.json(&["verify", "source", "default"]).await?;
    is_restored(&env, &headwater, &["--at", &first], &whole).await?;
    let status = headwater.json(&["verify", "status", "default"]).await?;
    ensure!(
        status["damage"].as_array().is_some_and(Vec::is_empty),
        "{healed}\n{status}"
    );

    // Now they have changed, and the daemon begins by itself.
    change(&headwater, &source).await?;
    let mut headwater = headwater.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "1d");
    flip_a_block(&mut headwater).await?;
    finds_damage(&headwater).await?;
    let is_whole = |timeline: &serde_json::Value| {
        timeline["ranges"].as_array()?.last()?["damaged"]
            .is_null()
            .then_some(())
    };
    headwater
        .until("a range without damage", &["timeline", "default"], is_whole)
        .await?;
    comes_back(&env, &headwater, &source).await?;
    let status = headwater.json(&["status"]).await?;
    ensure!(set_of(&status).is_some_and(|set| set["incarnation"] == 1), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_last_slice_costs_no_earlier_instant() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("damage: rs/default/rs0/oplog/");
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    let (at, whole) = (change(&headwater, &source).await?, held(&source).await?);
    change(&headwater, &source).await?;
    let store = store_with(&headwater, 1).await?;
    headwater.daemon()?.kill()?;
    let mut slices = objects(&headwater, "/oplog/")?;
    slices.retain(|path| path.parent().is_some_and(|folder| folder.ends_with("0000000000000001")));
    flip(slices.iter().max().context("no slices")?, |len| len / 2)?;

    let (read, found) = dumped(&env, &headwater, &["--at", &at, "--store", &store]).await?;
    ensure!(
        found == whole && read.stderr.contains("cannot be continued"),
        "{read:?}"
    );
    headwater.start_daemon().await?;
    is_restored(&env, &headwater, &["--at", &at], &whole).await?;
    let is_named = |status: &serde_json::Value| (status["deployments"][0]["state"] == "damaged").then_some(());
    headwater.until("the damage to be named", &["status"], is_named).await?;
    let advice =
        |status: &serde_json::Value| Some(status.to_string()).filter(|text| text.contains("deployment resync"));
    let status = headwater.until("the advice", &["status"], advice).await?;
    headwater.paste(&status, "deployment resync", &[]).await?;
    let is_complete = |status: &serde_json::Value| {
        set_of(status).and_then(|set| (set["incarnation"] == 2 && set["phase"] == "complete").then_some(()))
    };
    headwater.until("the initial sync", &["status"], is_complete).await?;
    comes_back(&env, &headwater, &source).await?;
    is_restored(&env, &headwater, &["--at", &at], &whole).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_daemon_nothing_is_skipped_that_an_earlier_snapshot_and_the_oplog_have() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    let first = objects(&headwater, "/blocks/")?;
    change(&headwater, &source).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    change(&headwater, &source).await?;
    let store = store_with(&headwater, 2).await?;
    headwater.daemon()?.kill()?;
    for pack in objects(&headwater, "/blocks/")?
        .iter()
        .filter(|pack| !first.contains(pack))
    {
        std::fs::remove_file(pack)?;
    }
    let options = ["--at", "latest", "--skip-damaged", "--store", &store];
    is_restored(&env, &headwater, &options, &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_snapshots_with_different_damage_complete_each_other() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
    protect(&mut headwater, &source, &[]).await?;
    let first_packs = objects(&headwater, "/blocks/")?;

    // The second snapshot shares no block of the archive with the first.
    let archive = source.client().database("shop").collection::<Document>("archive");
    archive.drop().await?;
    archive.insert_many((0..3000).map(|id| doc! { "_id": id })).await?;
    shop::rewrite_archive(&source, 1).await?;
    change(&headwater, &source).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    change(&headwater, &source).await?;

    headwater.daemon()?.kill()?;
    let packs = objects(&headwater, "/blocks/")?;
    let largest_later = packs.iter().find(|pack| !first_packs.contains(pack));
    for pack in [first_packs.first(), largest_later] {
        flip(pack.context("no pack")?, |len| len / 2)?;
    }
    headwater.start_daemon().await?;
    finds_damage(&headwater).await?;

    let status = headwater.json(&["verify", "status", "default"]).await?;
    ensure!(status["damage"].as_array().map(Vec::len) == Some(2), "{status}");
    is_restored(&env, &headwater, &["--at", "latest"], &held(&source).await?).await
}

/// The kinds of objects, by a part of their paths. Packs are chosen more often, since most bytes are there.
const KINDS: [&str; 9] = [
    "/blocks/",
    "/images/",
    "/oplog/",
    "/blocks/",
    "/oplog/0000000000000001/manifest/",
    "/catalog/",
    "/blocks/",
    "/fence/",
    "/store/release",
];

/// Restores each instant with `--skip-damaged`. Returns the documents that came back, by the number of their instant.
async fn restorable(
    env: &TestEnvironment,
    headwater: &Headwater,
    points_in_time: &[(String, Shop)],
    options: &[&str],
) -> Result<BTreeSet<(usize, (String, i32))>> {
    let mut restored = BTreeSet::new();
    for (number, (at, shop)) in points_in_time.iter().enumerate() {
        let (ended, found) = dumped(env, headwater, &[&["--at", at, "--skip-damaged"], options].concat()).await?;
        let is_right = match ended.code {
            0 => found == *shop,
            12 => found == without_listed(shop.clone(), &ended.stdout)?,
            _ => {
                found.is_empty()
                    && ["damaged", "does not exist", "lost", "restorable"]
                        .iter()
                        .any(|why| ended.stderr.contains(why))
            }
        };
        ensure!(
            is_right,
            "{at} {options:?} gave {} of {} documents: {ended:?}",
            found.len(),
            shop.len()
        );
        restored.extend(found.into_keys().map(|key| (number, key)));
    }
    Ok(restored)
}

#[tokio::test(flavor = "multi_thread")]
async fn random_damage_is_named_exactly_and_finding_it_takes_nothing_away() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // Any object of the replica set may be hit.
    env.expect_error("damage: rs/default/rs0/");
    env.expect_error("damage, repaired: rs/default/rs0/");
    env.expect_error("a pack is damaged; its blocks count as absent");
    env.expect_error("request failed: object rs/default/rs0/");
    env.expect_error("does not exist in the store");
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    let mut points_in_time = Vec::new();
    for is_last in [false, false, true] {
        points_in_time.push((change(&headwater, &source).await?, held(&source).await?));
        if !is_last {
            headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
        }
    }
    let store = store_with(&headwater, 3).await?;
    headwater.agent()?.kill()?;
    headwater.daemon()?.stop().await?;
    let (node, whole) = (headwater.node_folder(), env.path().join("whole"));
    std::fs::rename(&node, &whole)?;

    let seeds = if is_long_run() { 45 } else { KINDS.len() };
    for seed in 0..seeds {
        ensure!(
            Command::new("cp")
                .args(["-a", text(&whole)?, text(&node)?])
                .status()?
                .success()
        );
        let mut rng = SmallRng::seed_from_u64(seed as u64);
        for kind in [KINDS[seed % KINDS.len()], "/blocks/"] {
            let all = objects(&headwater, kind)?;
            let object = all.choose(&mut rng).with_context(|| format!("no {kind}"))?;
            let (is_deleted, place) = (rng.random_bool(0.3), rng.random_range(0..usize::MAX));
            eprintln!(
                "seed {seed}: {} is {}",
                object.display(),
                if is_deleted { "deleted" } else { "damaged" }
            );
            if is_deleted {
                std::fs::remove_file(object)?
            } else {
                flip(object, |len| place % len)?
            }
        }
        restorable(&env, &headwater, &points_in_time, &["--store", &store]).await?;
        headwater.start_daemon().await?;
        let before = restorable(&env, &headwater, &points_in_time, &[]).await?;
        let verified = headwater.run(["verify", "data", "default", "--full"]).await?;
        ensure!([0, 10].contains(&verified.code), "{verified:?}");
        let after = restorable(&env, &headwater, &points_in_time, &[]).await?;
        eprintln!(
            "seed {seed}: {} documents before the verification, {} after it",
            before.len(),
            after.len()
        );
        ensure!(after.is_superset(&before), "seed {seed}: {verified:?}");
        headwater.daemon()?.kill()?;
        std::fs::remove_dir_all(&node)?;
    }
    Ok(())
}

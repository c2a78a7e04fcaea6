//! How long snapshots are kept, and how their space is freed.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::verification::{compare, restored, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, Scope, TestEnvironment, contents};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::Value;

/// A backed-up source with `count` documents of 2 KB that do not compress.
async fn backed_up(env: &TestEnvironment, count: i32, random: &mut SmallRng) -> Result<(ReplicaSet, Headwater)> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    rewrite(&source, 0, count, random).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    until_stored(&headwater, source.mark("begun").await?).await?;
    Ok((source, headwater))
}

/// Replaces the contents of the documents from `from` to `to`.
async fn rewrite(source: &ReplicaSet, from: i32, to: i32, random: &mut SmallRng) -> Result<()> {
    let orders: mongodb::Collection<Document> = source.client().database("shop").collection("orders");
    orders.delete_many(doc! { "_id": { "$gte": from, "$lt": to } }).await?;
    let ids: Vec<i32> = (from..to).collect();
    for ids in ids.chunks(1000) {
        let documents = ids.iter().map(|id| {
            let mut bytes = vec![0; 2000];
            random.fill_bytes(&mut bytes);
            let bytes = bson::Binary {
                subtype: bson::spec::BinarySubtype::Generic,
                bytes,
            };
            doc! { "_id": id, "bytes": bytes }
        });
        orders.insert_many(documents).await?;
    }
    Ok(())
}

async fn snapshot(headwater: &Headwater, source: &ReplicaSet) -> Result<String> {
    until_stored(headwater, source.mark("snapshot").await?).await?;
    let taken = headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let id = taken.get("id").and_then(Value::as_str).context("no id")?;
    Ok(id.to_owned())
}

fn figure(groom: &Value, name: &str) -> Result<u64> {
    let place = format!("/0/last/{name}");
    let found = groom.pointer(&place).and_then(Value::as_u64);
    found.with_context(|| format!("no {name} in {groom}"))
}

/// The size of all packs on disk, in bytes.
fn packs_on_disk(folder: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sum += packs_on_disk(&entry.path())?;
        } else if entry.path().extension().is_some_and(|extension| extension == "pack") {
            sum += entry.metadata()?.len();
        }
    }
    Ok(sum)
}

/// Documents change at random, snapshots are deleted, and packs are groomed. The space of dead blocks must be free again, and
/// the remaining snapshots must restore correctly.
#[tokio::test(flavor = "multi_thread")]
async fn a_groom_returns_the_space_and_what_is_left_restores_as_it_was() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut random = SmallRng::seed_from_u64(31);
    let count = 12_000;
    let (source, headwater) = backed_up(&env, count, &mut random).await?;
    let mut taken = Vec::new();
    for _ in 0..5 {
        for _ in 0..8 {
            let from = random.random_range(0..count - 600);
            rewrite(&source, from, from + 600, &mut random).await?;
        }
        let held = contents::read(source.client(), Scope::Users).await?;
        taken.push((snapshot(&headwater, &source).await?, held));
    }
    // Two deleted snapshots lie between these, so at least one round of changes is dead, wherever the compactions fall.
    let kept = [&taken[1].0, &taken[4].0];
    headwater.json(&["snapshot", "keep", "default", kept[0]]).await?;
    headwater
        .json(&["snapshot", "delete", "default", &taken[0].0, "--yes"])
        .await?;
    let delete = ["snapshot", "delete", "default", "--older-than", "0s", "--yes"];
    headwater.json(&delete).await?;
    let left = headwater.json(&["snapshot", "list", "default"]).await?;
    let left: Vec<&str> = left
        .as_array()
        .context("no list")?
        .iter()
        .filter_map(|snapshot| snapshot.get("id")?.as_str())
        .collect();
    ensure!(
        left.len() == 2 && kept.iter().all(|id| left.contains(&id.as_str())),
        "{left:?} are left of {kept:?}"
    );
    let looked = headwater.json(&["groom", "run", "default", "--dry-run"]).await?;
    let before = packs_on_disk(&headwater.node_folder())?;
    ensure!(figure(&looked, "packs_removed")? > 0, "{looked}");
    ensure!(figure(&looked, "dead_bytes")? > 5_000_000, "{looked}");
    let groomed = headwater.json(&["groom", "run", "default"]).await?;
    let after = packs_on_disk(&headwater.node_folder())?;
    let counted = headwater.json(&["groom", "run", "default", "--dry-run"]).await?;
    // A new recovery image may have released blocks that the groom still had to keep.
    let living = figure(&counted, "living_bytes")?.max(figure(&groomed, "living_bytes")?);
    eprintln!("{before} bytes before, {after} after, {living} in use");
    ensure!(after < before, "nothing came back: {groomed}");
    ensure!(
        after * 100 <= living * 105,
        "{after} bytes are left for {living} bytes in use: {counted}"
    );
    for (id, held) in taken.iter().filter(|(id, _)| kept.contains(&id)) {
        let target = restored(&env, &headwater, &format!("snapshot:{id}")).await?;
        let found = contents::read(target.client(), Scope::Users).await?;
        held.require_equal(&found).with_context(|| format!("snapshot {id}"))?;
    }
    let end = source.mark("end").await?;
    until_stored(&headwater, end).await?;
    let target = restored(&env, &headwater, &end.to_string()).await?;
    compare(source.client(), target.client(), "the end").await
}

/// Expired snapshots are removed automatically. Those that a user keeps stay, and so does the last undamaged one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for two minutes; the gate simulates a month of retention"]
async fn a_snapshot_goes_when_its_time_is_over_unless_it_is_kept() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut random = SmallRng::seed_from_u64(5);
    let (source, headwater) = backed_up(&env, 100, &mut random).await?;
    // In this zone that was an hour ago, so no scheduled snapshot becomes the last good one for half an hour.
    let reference = jiff::Timestamp::now().strftime("%H:%M").to_string();
    let set = [
        "schedule",
        "set",
        "default",
        "--base",
        "0",
        "--daily",
        "0",
        "--weekly",
        "0",
        "--monthly",
        "0",
        "--window",
        "0",
        "--interval",
        "90m",
        "--reference",
        &reference,
        "--zone",
        "+01:00",
    ];
    let shown = headwater.json(&set).await?;
    ensure!(
        shown.get("reference").and_then(Value::as_str) == Some(&reference),
        "{shown}"
    );
    let next = shown.get("next").and_then(Value::as_array).context("no times")?;
    ensure!(next.len() == 10, "{shown}");
    let first = snapshot(&headwater, &source).await?;
    headwater.json(&["snapshot", "keep", "default", &first]).await?;
    let second = snapshot(&headwater, &source).await?;
    rewrite(&source, 0, 10, &mut random).await?;
    let third = snapshot(&headwater, &source).await?;
    let ids = |shown: &Value| -> Option<Vec<String>> {
        let snapshots = shown.get("snapshots")?.as_array()?;
        snapshots
            .iter()
            .map(|s| Some(s.get("id")?.as_str()?.to_owned()))
            .collect()
    };
    let without_second = |shown: &Value| ids(shown).filter(|ids| !ids.contains(&second));
    let left = headwater
        .until(
            "the second snapshot to expire",
            &["schedule", "show", "default"],
            without_second,
        )
        .await?;
    ensure!(left.contains(&first) && left.contains(&third), "{left:?} are left");
    headwater
        .json(&["snapshot", "release", "default", &first, "--expires", "0s"])
        .await?;
    let only_third = |shown: &Value| {
        let ids = ids(shown)?;
        (!ids.contains(&first)).then_some(ids)
    };
    let left = headwater
        .until(
            "the released snapshot to go",
            &["schedule", "show", "default"],
            only_third,
        )
        .await?;
    ensure!(left.contains(&third), "the last good one went: {left:?}");
    let shown = headwater.run(["schedule", "show", "default"]).await?;
    ensure!(shown.stdout.contains("it is the last good one"), "{}", shown.stdout);
    let target = restored(&env, &headwater, &format!("snapshot:{third}")).await?;
    compare(source.client(), target.client(), "the last good one").await
}

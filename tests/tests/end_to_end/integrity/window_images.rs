//! Window images are a cache: their damage costs no document, and their space can be had back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use anyhow::{Context, Result, ensure};
use bson::{Timestamp, doc};
use headwater_tests::damage::{PACK_IS_DAMAGED, PACK_IS_REPAIRED, flip, objects};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Headwater, ReplicaSet, S3, TestEnvironment, s3};
use mongodb::ClusterTime;
use serde_json::Value;

use crate::setup::shop::{self, ask, change, ends, held, is_restored, protect, text, until_catalogued};

const ENTRIES: &str = "HEADWATER_SNAPSHOTS_WINDOW_IMAGE_ENTRIES";

/// Gives the backup a window image with documents of its own, and returns a point in time that begins with it.
async fn add_window_image(headwater: &Headwater, source: &ReplicaSet, round: u64) -> Result<String> {
    shop::rewrite_archive(source, round).await?;

    // Window images are five minutes of oplog apart, so the positions of the source jump.
    let time = source.mark("before the jump").await?.seconds() + 400;
    let mut session = source.client().start_session().await?;
    let admin = source.client().database("admin");
    let reply = admin.run_command(doc! { "ping": 1 }).await?;
    let mut ahead = reply.get_document("$clusterTime")?.clone();
    ahead.insert("clusterTime", Timestamp { time, increment: 1 });
    session.advance_cluster_time(&bson::deserialize_from_document::<ClusterTime>(ahead)?);
    admin.run_command(doc! { "ping": 1 }).session(&mut session).await?;
    source.mark("after the jump").await?;

    let dump = headwater.folder().join("dump");
    let plan = [
        "restore",
        "default",
        "--at",
        "latest",
        "--to-dir",
        text(&dump)?,
        "--dry-run",
    ];
    let begins_there = |plan: &Value| (plan["base_at"]["t"].as_u64()? >= u64::from(time)).then_some(());
    headwater.until("a window image", &plan, begins_there).await?;
    change(headwater, source).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "reads one point in time in six ways"]
async fn reads_continue_from_the_snapshot_where_a_window_image_is_damaged() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    env.expect_error(PACK_IS_REPAIRED);
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env(ENTRIES, "1");
    protect(&mut headwater, &source, &[]).await?;
    let of_snapshot = objects(&headwater, "/blocks/")?;
    let at = add_window_image(&headwater, &source, 0).await?;
    let wanted = held(&source).await?;
    let mut packs = objects(&headwater, "/blocks/")?;
    packs.retain(|pack| !of_snapshot.contains(pack));

    add_window_image(&headwater, &source, 1).await?;
    ask(&headwater, "snapshot take default --wait").await?;
    let store = format!("file:{}", headwater.node_folder().join("store").display());
    until_catalogued(&headwater, &store).await?;
    let query = format!("query shop.archive --at {at} --limit 3000");
    let documents = headwater.run(query.split(' ')).await?.stdout;
    let diff = format!("diff default --from {at} --to source");
    let differences = ask(&headwater, &diff).await?["collections"].clone();
    ensure!(differences.to_string().contains("3000"), "{differences}");

    // The damage lies behind the first batch of documents, so the snapshot takes over in the middle of the collection.
    headwater.daemon()?.kill()?;
    for pack in &packs {
        flip(pack, |len| len * 3 / 4)?;
    }
    is_restored(&env, &headwater, &["--at", &at, "--store", &store], &wanted).await?;
    is_restored(
        &env,
        &headwater,
        &["--at", &at, "--store", &store, "--skip-damaged"],
        &wanted,
    )
    .await?;
    let found = headwater.run(query.split(' ').chain(["--store", &store])).await?;
    ensure!(found.code == 0 && found.stdout == documents, "{}", found.stderr);

    // Without its packs, the image cannot even be opened.
    let contents = packs.iter().map(std::fs::read).collect::<Result<Vec<_>, _>>()?;
    packs.iter().try_for_each(std::fs::remove_file)?;
    is_restored(&env, &headwater, &["--at", &at, "--store", &store], &wanted).await?;

    for (pack, bytes) in packs.iter().zip(contents) {
        std::fs::write(pack, bytes)?;
    }
    headwater.start_daemon().await?;
    let compared = ask(&headwater, &diff).await?;
    ensure!(compared["collections"] == differences, "{compared}");
    is_restored(&env, &headwater, &["--at", &at], &wanted).await
}

/// Runs a groom. Returns the bytes that only window images hold, and those of all packs.
async fn groomed(headwater: &Headwater) -> Result<(u64, u64)> {
    let views = ask(headwater, "groom run default").await?;
    let figure = |name: &str| {
        views[0]["last"][name]
            .as_u64()
            .with_context(|| format!("no {name} in {views}"))
    };
    Ok((figure("window_image_bytes")?, figure("bytes_after")?))
}

async fn restarted_with(mut headwater: Headwater, variable: &str, value: &str) -> Result<Headwater> {
    headwater.daemon()?.stop().await?;
    let mut headwater = headwater.with_env(variable, value);
    headwater.start_daemon().await?;
    Ok(headwater)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes six images, and restarts twice"]
async fn window_images_are_measured_thinned_to_their_budget_and_turned_off() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env(ENTRIES, "1");
    protect(&mut headwater, &source, &[]).await?;
    let mut points_in_time = Vec::new();
    for round in 0..6 {
        points_in_time.push((
            add_window_image(&headwater, &source, round).await?,
            held(&source).await?,
        ));
    }
    let (all, stored_with_all) = groomed(&headwater).await?;
    ensure!(all > 4 << 20, "{all}");
    ends(&headwater, "groom status default", 0, "window images").await?;
    let metric = format!("headwater_window_image_bytes{{deployment=\"default\",replica_set=\"rs0\"}} {all}");
    ensure!(headwater.get("/metrics").await?.contains(&metric), "no {metric}");

    let headwater = restarted_with(headwater, "HEADWATER_SNAPSHOTS_WINDOW_IMAGE_BUDGET", "4MiB").await?;
    let (some, stored_with_some) = groomed(&headwater).await?;
    ensure!(
        (1..=4 << 20).contains(&some) && stored_with_some < stored_with_all,
        "{some} of {stored_with_some}"
    );
    for (at, wanted) in &points_in_time {
        is_restored(&env, &headwater, &["--at", at], wanted).await?;
    }

    let headwater = restarted_with(headwater, ENTRIES, "0").await?;
    let (none, stored) = groomed(&headwater).await?;
    ensure!(none == 0 && stored < stored_with_some, "{none} of {stored}");
    eprintln!("window images held {all}, {some} and 0 of {stored_with_all}, {stored_with_some} and {stored} bytes");
    ask(&headwater, "verify data default --full").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a round of maintenance"]
async fn a_full_store_gives_up_its_window_images() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let service = S3::start().await?;
    let is_full = Arc::new(AtomicBool::new(false));
    let full = is_full.clone();
    let quota = move |request: &Request| {
        match request.method.as_str() {
            "DELETE" if request.target.ends_with(".pack") => full.store(false, SeqCst),
            "PUT" if full.load(SeqCst) => return Mishap::Answered(403, "QuotaExceeded"),
            _ => {}
        }
        Mishap::None
    };
    let front = HttpFront::before(service.port(), quota).await?;
    let mut headwater = env
        .headwater()?
        .with_store(&s3::uri(front.port(), "p"))
        .with_env(ENTRIES, "1");
    protect(&mut headwater, &source, &[]).await?;
    let at = add_window_image(&headwater, &source, 0).await?;
    let wanted = held(&source).await?;
    for round in 1..5 {
        add_window_image(&headwater, &source, round).await?;
    }

    is_full.store(true, SeqCst);
    source.mark("while the store is full").await?;
    let has_freed_them = |views: &Value| {
        let last = &views[0]["last"];
        let freed = last["bytes_before"]
            .as_u64()?
            .checked_sub(last["bytes_after"].as_u64()?)?;
        (freed > 3 << 20).then_some(())
    };
    headwater
        .until("a groom that frees space", &["groom", "status"], has_freed_them)
        .await?;
    change(&headwater, &source).await?;
    is_restored(&env, &headwater, &["--at", &at], &wanted).await
}

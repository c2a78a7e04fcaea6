//! A store is read with a key that can do nothing else: beside its cluster, and after that is gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use headwater_tests::damage::objects;
use headwater_tests::http_front::{HttpFront, Mishap};
use headwater_tests::verification::compare;
use headwater_tests::{ReplicaSetSpec, S3, TestEnvironment, s3, until};
use serde_json::Value;

use crate::setup::shop::{self, change, held, is_restored, protect, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_gives_the_answers_of_its_daemon_to_a_key_that_only_reads() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let keys = env.path().join("master.keys");
    let plain = env.headwater()?;
    std::fs::write(&keys, plain.run(["key", "new"]).await?.stdout)?;
    let daemon = env
        .headwater()?
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", text(&keys)?);
    let mut daemon = daemon.with_store(&service.uri("p"));
    protect(&mut daemon, &source, &["--encrypt"]).await?;
    let (earlier, shop) = (change(&daemon, &source).await?, held(&source).await?);
    let end = change(&daemon, &source).await?;

    let only_reads = HttpFront::before(service.port(), |request| match request.method.as_str() {
        "GET" | "HEAD" => Mishap::None,
        _ => Mishap::Answered(403, "AccessDenied"),
    })
    .await?;
    let store = s3::uri(only_reads.port(), "p");
    let from = ["--store", &store, "--master-key-file", text(&keys)?];
    let by_itself = async |arguments: &[&str]| plain.json(&[arguments, &from].concat()).await;
    until("the catalog to have the first snapshot", || async {
        let listed = plain
            .run([&["snapshot", "list", "--output", "json"][..], &from].concat())
            .await?;
        let listed: Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
        Ok((listed == daemon.json(&["snapshot", "list"]).await?).then_some(()))
    })
    .await?;
    let query = ["query", "shop.orders", "--at", &earlier, "--filter", "{n: 1}"];
    ensure!(by_itself(&query).await? == daemon.json(&query).await?);
    let begin = |timeline: Value| timeline["ranges"][0]["range"]["from"].clone();
    let offered = begin(by_itself(&["timeline", "default"]).await?);
    ensure!(offered.is_object() && offered == begin(daemon.json(&["timeline", "default"]).await?));
    is_restored(&env, &plain, &[&["--at", &earlier], &from[..]].concat(), &shop).await?;
    let locked = plain.run(["timeline", "--store", &store]).await?;
    ensure!(
        locked.code == 1 && locked.stderr.contains("--master-key-file"),
        "{locked:?}"
    );

    daemon.daemon()?.kill()?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    by_itself(&["restore", "--at", &end, "--to-uri", &target.uri(), "--verify", "--yes"]).await?;
    compare(source.client(), target.client(), "the end").await?;
    let drill = by_itself(&["cluster", "recover", "--dry-run"]).await?;
    ensure!(
        drill["not_read"].as_array().is_some_and(|parts| !parts.is_empty()),
        "{drill}"
    );
    ensure!(only_reads.mishaps() == 0, "a command tried to change the store");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_drill_fails_for_a_store_without_its_packs_and_changes_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?;
    protect(&mut headwater, &source, &[]).await?;
    let store = format!("file:{}", headwater.node_folder().join("store").display());
    let drill = ["cluster", "recover", "--dry-run", "--store", &store, "--output", "json"];
    until("the catalog to have the first snapshot", || async {
        let report: Value = serde_json::from_str(&headwater.run(drill).await?.stdout).unwrap_or_default();
        Ok(report["replica_sets"][0]["snapshots"][0].as_object().map(drop))
    })
    .await?;
    headwater.daemon()?.kill()?;
    let before = objects(&headwater, "")?;
    ensure!(headwater.run(drill).await?.code == 0);
    ensure!(objects(&headwater, "")? == before, "the drill has changed the store");

    let packs = objects(&headwater, "/blocks/")?;
    let (largest, others) = packs.split_first().context("no packs")?;
    for (deleted, loss) in [(std::slice::from_ref(largest), "shop.archive"), (others, "is lost")] {
        deleted.iter().try_for_each(std::fs::remove_file)?;
        let ended = headwater.run(drill).await?;
        ensure!(ended.code == 10 && ended.stdout.contains(loss), "{ended:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_whose_catalog_is_on_its_way_does_not_look_damaged() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (shop::source(&env).await?, S3::start().await?);

    // The first catalog arrives only once the drill has looked for it, and has gone on to the replica sets.
    let has_looked = Arc::new(AtomicBool::new(false));
    let lets_pass = has_looked.clone();
    let of_daemon = HttpFront::before(service.port(), move |request| {
        let is_catalog = request.method == "PUT" && request.target.contains("/catalog/");
        if is_catalog && !lets_pass.load(Ordering::Relaxed) {
            return Mishap::Answered(400, "InvalidRequest");
        }
        Mishap::None
    })
    .await?;
    let of_drill = HttpFront::before(service.port(), move |request| {
        has_looked.fetch_or(request.target.contains("/rs/"), Ordering::Relaxed);
        Mishap::None
    })
    .await?;

    let mut headwater = env.headwater()?.with_store(&s3::uri(of_daemon.port(), "p"));
    protect(&mut headwater, &source, &[]).await?;
    let store = s3::uri(of_drill.port(), "p");
    let ended = headwater
        .run(["cluster", "recover", "--dry-run", "--store", &store])
        .await?;
    ensure!(ended.code == 0 && of_daemon.mishaps() > 0, "{ended:?}");
    Ok(())
}

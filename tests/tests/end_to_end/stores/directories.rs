//! The file system of a store is full, or is not mounted.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use bson::{Document, doc};
use headwater_model::BackupState;
use headwater_tests::damage::objects;
use headwater_tests::shown::{alert, everywhere};
use headwater_tests::verification::{comes_back, restored, set_of, until_complete, until_stored};
use headwater_tests::{Headwater, LogWatch, ReplicaSet, ReplicaSetSpec, TestEnvironment, filler_data, until};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::setup::case::count;
use crate::setup::shop::ask;

/// A small file system.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(folder: PathBuf, mebibytes: u32) -> Result<SmallDisk> {
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(&folder)
            .output()?;
        let said = String::from_utf8_lossy(&mounted.stderr);
        ensure!(mounted.status.success(), "cannot mount a small disk: {said}");
        Ok(SmallDisk(folder))
    }

    /// Fills the file system.
    fn fill(&self) -> Result<PathBuf> {
        let filler = self.0.join("filler");
        // Fails on purpose, once the disk is full.
        let _ = std::fs::write(&filler, vec![1; 256 << 20]);
        ensure!(filler.exists(), "nothing was written");
        Ok(filler)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the privileges of root"]
async fn a_full_store_is_reported_loses_nothing_and_is_used_again_when_there_is_space() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let disk = SmallDisk::mount(env.new_folder("disk")?, 128)?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 400, 10_000).await?;
    let store = format!("file:{}", disk.path().join("store").display());
    let mut headwater = env.headwater()?.with_env("HEADWATER_STORE_URI", &store);
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent().await?;
    until_complete(&headwater).await?;
    let before = comes_back(&env, &headwater, &source).await?;
    let filler = disk.fill()?;
    let mut agent_log = LogWatch::from_now(&headwater.log("agent"))?;
    let more: mongodb::Collection<Document> = source.client().database("more").collection("c");
    for id in 0..50 {
        more.insert_one(doc! { "_id": id, "text": "more ".repeat(5000) })
            .await?;
    }
    agent_log.until_logged("full").await?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "full"))
        .await?;
    eprintln!("{reported}");
    everywhere(&headwater, "default", BackupState::StoreFull).await?;
    // This snapshot is taken once there is space again.
    headwater.json(&["snapshot", "take", "default"]).await?;
    // A restart with a full disk must not lose or damage anything.
    headwater.daemon()?.kill()?;
    if headwater.start_daemon().await.is_err() {
        bail!(
            "the daemon does not start on a full store: {}",
            headwater.log_tail("daemon")
        );
    }
    std::fs::remove_file(&filler)?;
    until("the alert to go", || async {
        let status = headwater.json(&["status"]).await?;
        ensure!(set_of(&status).is_some(), "the replica set is forgotten");
        Ok(alert(&status, "full").is_none().then_some(()))
    })
    .await?;
    comes_back(&env, &headwater, &source).await?;
    let old = restored(&env, &headwater, &before.to_string()).await?;
    let names = old.client().list_database_names().await?;
    ensure!(!names.contains(&"more".to_owned()), "{names:?}");
    Ok(())
}

/// A daemon with the default layout on a small disk. Its newest snapshot uses only a part of a pack.
struct DefaultLayout {
    headwater: Headwater,
    source: ReplicaSet,
    snapshot: String,
    partly_used_pack: PathBuf,
    disk: SmallDisk,
    env: TestEnvironment,
}

impl DefaultLayout {
    async fn start() -> Result<DefaultLayout> {
        let env = TestEnvironment::new().await?;
        env.expect_error("full");
        let source = env
            .replica_set(ReplicaSetSpec::single().not_replayable().oplog_mib(1024))
            .await?;
        let shop = source.client().database("shop");
        // So many small collections share one pack.
        for number in 0..40 {
            let document = doc! { "noise": filler_data::noise(&mut SmallRng::seed_from_u64(number), 100_000) };
            shop.collection(&format!("c{number}")).insert_one(document).await?;
        }

        let mut headwater = env.headwater()?;
        std::fs::create_dir_all(headwater.node_folder())?;
        let disk = SmallDisk::mount(headwater.node_folder(), 220)?;
        headwater.start_daemon().await?;
        headwater
            .json(&["deployment", "add", "default", "--uri", &source.uri()])
            .await?;
        headwater.start_agent().await?;
        until_complete(&headwater).await?;

        for number in 25..40 {
            shop.collection::<Document>(&format!("c{number}")).drop().await?;
        }
        until_stored(&headwater, source.mark("dropped").await?).await?;
        ask(&headwater, "snapshot take default --wait").await?;
        ask(&headwater, "snapshot delete default --older-than 0s --yes").await?;

        // The recovery image has the dropped collections for another minute.
        let dry_run = ["groom", "run", "default", "--dry-run"];
        let has_dead =
            |grooms: &serde_json::Value| (grooms[0]["last"]["dead_bytes"].as_u64()? > 1_000_000).then_some(());
        headwater.until("unused blocks", &dry_run, has_dead).await?;
        let is_shared = |pack: &PathBuf| pack.metadata().is_ok_and(|found| found.len() > 4_000_000);
        let packs = objects(&headwater, "/blocks/")?;
        let partly_used_pack = packs
            .into_iter()
            .find(is_shared)
            .context("no pack has all collections")?;

        until_stored(&headwater, source.mark("later").await?).await?;
        let taken = ask(&headwater, "snapshot take default --wait").await?;
        let snapshot = format!("snapshot:{}", taken["id"].as_str().unwrap_or_default());
        Ok(DefaultLayout {
            headwater,
            source,
            snapshot,
            partly_used_pack,
            disk,
            env,
        })
    }

    async fn until_full(&self) -> Result<()> {
        let is_full = |status: &serde_json::Value| (status["deployments"][0]["state"] == "store_full").then_some(());
        self.headwater.until("a full store", &["status"], is_full).await
    }

    async fn starts_grooms_and_restores(&mut self) -> Result<()> {
        self.headwater.start_daemon().await?;
        self.source.mark("no room").await?;
        self.until_full().await?;

        ask(&self.headwater, "snapshot delete default --older-than 0s --yes").await?;
        let grooms = ask(&self.headwater, "groom run default").await?;
        ensure!(!self.partly_used_pack.exists(), "{grooms:#}");

        let target = restored(&self.env, &self.headwater, &self.snapshot).await?;
        ensure!(count(target.client(), "shop", "c0").await? == 1);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the privileges of root"]
async fn backups_that_fill_the_default_layout_leave_a_daemon_that_makes_room() -> Result<()> {
    let mut layout = DefaultLayout::start().await?;
    filler_data::fill(layout.source.client(), 2400, 100_000).await?;
    layout.until_full().await?;

    layout.headwater.daemon()?.kill()?;
    layout.starts_grooms_and_restores().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the privileges of root"]
async fn another_program_that_fills_the_default_layout_leaves_a_daemon_that_makes_room() -> Result<()> {
    let mut layout = DefaultLayout::start().await?;
    layout.headwater.daemon()?.kill()?;
    let filler = layout.disk.fill()?;
    filler_data::fill(layout.source.client(), 40, 100_000).await?;
    layout.starts_grooms_and_restores().await?;

    std::fs::remove_file(filler)?;
    comes_back(&layout.env, &layout.headwater, &layout.source)
        .await
        .map(drop)
}

/// A store that is not mounted yet looks like an empty one. The daemon that began the cluster must not begin a new one in it.
#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_does_not_begin_in_an_empty_place_once_it_had_a_store() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (store, aside) = (env.new_folder("store")?, env.new_folder("unmounted")?.join("store"));
    let mut headwater = env.headwater()?.with_store(&format!("file:{}", store.display()));
    for _ in 0..2 {
        headwater.start_daemon().await?;
        headwater.daemon()?.stop().await?;
    }
    std::fs::rename(&store, &aside)?;
    let refused = headwater.start_daemon().await;
    ensure!(
        refused.is_err_and(|e| format!("{e:#}").contains("it is not mounted")),
        "{}",
        headwater.log_tail("daemon")
    );
    ensure!(!store.join("cluster").exists(), "the empty place was claimed");
    std::fs::remove_dir_all(&store)?;
    std::fs::rename(&aside, &store)?;
    headwater.start_daemon().await?;
    headwater.json(&["cluster", "status"]).await?;
    Ok(())
}

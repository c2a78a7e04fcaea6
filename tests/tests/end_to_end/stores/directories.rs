//! The file system of a store is full, or is not mounted.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use bson::{Document, doc};
use headwater_model::BackupState;
use headwater_tests::shown::{alert, everywhere};
use headwater_tests::verification::{comes_back, restored, set_of, until_complete};
use headwater_tests::{LogWatch, ReplicaSetSpec, TestEnvironment, filler_data, until};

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
        let _ = std::fs::write(&filler, vec![1; 200 << 20]);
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

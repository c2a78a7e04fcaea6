//! Daemons, stores and copies that were set back or cloned.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::{position, until_stored};
use headwater_tests::{Headwater, ReplicaSet, TestEnvironment, until};
use serde_json::Value;

use super::{until_alert, until_protected};
use crate::copies::{copying, until_copied};
use crate::setup::shop::{self, ask, change, ends, held, is_restored, protect, recovered, text, until_catalogued};

/// Copies a directory, as a snapshot of its volume would. Nothing may write there meanwhile.
fn cloned(env: &TestEnvironment, directory: &Path) -> Result<PathBuf> {
    let clone = env.new_folder("clone")?.join("files");
    ensure!(
        Command::new("cp")
            .arg("-a")
            .args([directory, &clone])
            .status()?
            .success()
    );
    Ok(clone)
}

fn put_back(clone: &Path, directory: &Path) -> Result<()> {
    std::fs::remove_dir_all(directory)?;
    Ok(std::fs::rename(clone, directory)?)
}

fn uri(directory: &Path) -> String {
    format!("file:{}", directory.display())
}

/// Changes the source and takes a kept snapshot. Returns the option that names it, once the catalog in the store has it.
async fn kept_snapshot(headwater: &Headwater, source: &ReplicaSet) -> Result<String> {
    change(headwater, source).await?;
    let snapshot = ask(headwater, "snapshot take default --keep --wait").await?;
    let id = snapshot["id"].as_str().context("no id")?;
    until_catalogued(headwater, &headwater.shared_store()).await?;
    Ok(format!("snapshot:{id}"))
}

/// Waits until the oplog is stored up to now, whatever can be restored.
async fn until_received(headwater: &Headwater, source: &ReplicaSet) -> Result<()> {
    let at = source.mark("received").await?;
    let at = (at.seconds().into(), at.ordinal().into());
    let has_it = |status: &Value| (position(&status["replica_sets"][0]["tip"])? >= at).then_some(());
    headwater.until("the oplog to be stored", &["status"], has_it).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_was_set_back_deletes_nothing_and_a_recovery_has_both_histories() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, store) = (shop::source(&env).await?, uri(&env.new_folder("store")?));
    let mut headwater = env.headwater()?.with_store(&store);
    protect(&mut headwater, &source, &[]).await?;
    until_catalogued(&headwater, &store).await?;
    headwater.daemon()?.kill()?;
    let earlier = cloned(&env, &headwater.node_folder())?;
    headwater.start_daemon().await?;
    let forgotten = (kept_snapshot(&headwater, &source).await?, held(&source).await?);
    ask(&headwater, "hold add default --at latest").await?;
    kept_snapshot(&headwater, &source).await?;

    headwater.daemon()?.kill()?;
    put_back(&earlier, &headwater.node_folder())?;
    headwater.start_daemon().await?;
    // It first waits for daemons that may have joined since.
    let leads = || async { Ok((headwater.run(["status"]).await?.code != 75).then_some(())) };
    until("that the daemon leads", leads).await?;
    until_received(&headwater, &source).await?;
    let groom = headwater.run(["groom", "run", "default"]).await?;
    is_restored(
        &env,
        &headwater,
        &["--store", &store, "--at", &forgotten.0],
        &forgotten.1,
    )
    .await?;
    ensure!(
        groom.code != 0 && format!("{groom:?}").contains("nothing is deleted"),
        "{groom:?}"
    );
    let status = until_alert(&headwater, "the control state is behind the store").await?;
    assert_eq!(status["deployments"][0]["state"], "damaged");
    let error = headwater.printed("store reclaim", 5).await?;
    change(&headwater, &source).await?;
    let meanwhile = ask(&headwater, "snapshot take default --wait").await?;
    let (t, i) = position(&meanwhile["at"]).context("no position")?;

    drop(headwater);
    let mut headwater = env.headwater()?.with_store(&store);
    // With --force, the recovery does not wait to see that the former daemon is gone.
    let advice = error.replace("--dir DIR", "--dir DIR --force");
    headwater
        .paste(&advice, "cluster recover", &[("URI", &store), ("DIR", "node")])
        .await?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    assert_eq!(until_protected(&headwater, 1).await?, [1]);
    is_restored(&env, &headwater, &["--at", &forgotten.0], &forgotten.1).await?;
    let taken = format!("snapshot:recovered-1-{t}-{i}");
    is_restored(&env, &headwater, &["--at", &taken], &held(&source).await?).await?;
    assert_eq!(
        ask(&headwater, "hold list default").await?[0]["holds"]
            .as_array()
            .map(Vec::len),
        Some(1)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_and_a_copy_that_were_set_back_are_used_again_after_the_printed_command() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, store, vault) = (
        shop::source(&env).await?,
        env.new_folder("store")?,
        env.new_folder("vault")?,
    );
    env.expect_error("repaired from a second copy");
    let mut headwater = copying(env.headwater()?, &uri(&vault), "").with_store(&uri(&store));
    protect(&mut headwater, &source, &[]).await?;
    until_copied(&headwater, "0,0", 1).await?;
    until_catalogued(&headwater, &uri(&store)).await?;
    headwater.daemon()?.kill()?;
    let (earlier_store, earlier_vault) = (cloned(&env, &store)?, cloned(&env, &vault)?);
    headwater.start_daemon().await?;
    let later = (kept_snapshot(&headwater, &source).await?, held(&source).await?);
    until_copied(&headwater, "0,0", 2).await?;

    for (earlier, directory, alert, command) in [
        (
            earlier_vault,
            &vault,
            "copy vault is behind",
            "store reclaim --copy vault",
        ),
        (earlier_store, &store, "the store is behind", "store reclaim"),
    ] {
        headwater.daemon()?.kill()?;
        put_back(&earlier, directory)?;
        headwater.start_daemon().await?;
        let status = until_alert(&headwater, alert).await?;
        let has_advice = status["alerts"].to_string().contains(&format!("`headwater {command}`"));
        ensure!(has_advice && status["deployments"][0]["state"] == "damaged", "{status}");
        until_received(&headwater, &source).await?;
        let reclaimed = headwater
            .paste(&status["alerts"].to_string(), "store reclaim", &[])
            .await?;
        ensure!(
            reclaimed.stdout.contains("next: headwater status"),
            "nothing has changed: {reclaimed:?}"
        );
        assert_eq!(until_protected(&headwater, 1).await?, [1]);
        let at = source.mark("reclaimed").await?;
        until_stored(&headwater, at).await?;
        ask(&headwater, "snapshot take default --wait").await?;
        until_copied(&headwater, &at.to_string(), 2).await?;
        until_catalogued(&headwater, &uri(directory)).await?;
        // Each store gets the snapshot back from the other.
        is_restored(
            &env,
            &headwater,
            &["--store", &uri(directory), "--at", &later.0],
            &later.1,
        )
        .await?;
    }
    assert_eq!(ask(&headwater, "store reclaim").await?["changed"], false);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_takes_a_copy_only_with_force_and_a_command_gives_it_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, store, vault) = (
        shop::source(&env).await?,
        env.new_folder("store")?,
        env.new_folder("vault")?,
    );
    let mut production = copying(env.headwater()?, &uri(&vault), "").with_store(&uri(&store));
    protect(&mut production, &source, &[]).await?;
    until_copied(&production, "0,0", 1).await?;
    until_catalogued(&production, &uri(&store)).await?;
    production.daemon()?.freeze()?;
    let clone = cloned(&env, &store)?;
    production.daemon()?.resume()?;
    let has_problem = async |headwater: &Headwater, text: &str| {
        let shows = |status: &Value| status["copies"][0]["problem"].as_str()?.contains(text).then_some(());
        headwater.until(text, &["status"], shows).await
    };

    let mut drill = recovered(copying(env.headwater()?, &uri(&vault), ""), &uri(&clone)).await?;
    has_problem(&drill, "another cluster with the same deployments has this copy").await?;
    until_copied(&production, &change(&production, &source).await?, 1).await?;
    let error = drill.printed("store reclaim --copy vault", 5).await?;
    drill.paste(&error, "store reclaim", &[]).await?;
    has_problem(&production, "`headwater store reclaim --copy vault`").await?;
    drill.daemon()?.kill()?;
    ask(&production, "store reclaim --copy vault").await?;
    until_copied(&production, &change(&production, &source).await?, 1).await?;

    // A lifecycle rule deletes the oldest object first.
    std::fs::remove_file(vault.join("cluster"))?;
    let later = (kept_snapshot(&production, &source).await?, held(&source).await?);
    until_copied(&production, "0,0", 2).await?;
    until_catalogued(&production, &uri(&vault)).await?;
    is_restored(
        &env,
        &production,
        &["--store", &uri(&vault), "--at", &later.0],
        &later.1,
    )
    .await?;

    // Without an agent, the cluster has nothing to store, and still lives.
    production.agent()?.kill()?;
    let dir = env.new_folder("new")?;
    for store in [&store, &vault] {
        let recover = format!("cluster recover --store {} --dir {} --yes", uri(store), text(&dir)?);
        ends(&production, &recover, 5, "is still running").await?;
    }
    let _successor = recovered(env.headwater()?, &uri(&vault)).await?;
    has_problem(&production, "was recovered from this copy").await
}

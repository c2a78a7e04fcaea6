//! Every daemon is lost with its disk, and the cluster is recovered from the store alone.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use headwater_model::Ts;
use headwater_tests::verification::{self, compare, restored, set_of, until_complete, until_stored};
use headwater_tests::{
    Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec, until,
};
use serde_json::Value;

/// The folder of a store that is a directory.
fn folder_of(store: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(store.strip_prefix("file:").context("no directory")?))
}

/// The catalogs in a store, newest last.
fn catalogs(store: &Path) -> Result<Vec<PathBuf>> {
    let folder = store.join("catalog");
    if !folder.is_dir() {
        return Ok(Vec::new());
    }
    let mut paths: Vec<PathBuf> = std::fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_>>()?;
    paths.sort();
    Ok(paths)
}

/// Waits until the newest catalog contains a text.
async fn until_catalogued(store: &Path, what: &str) -> Result<()> {
    let named = || async {
        let Some(newest) = catalogs(store)?.pop() else {
            return Ok(None);
        };
        // The catalog may have been removed since, because there is a newer one.
        let text = std::fs::read_to_string(newest).unwrap_or_default();
        Ok(text.contains(what).then_some(()))
    };
    until("the catalog to name a snapshot", named).await
}

fn incarnation(status: &Value) -> Result<u64> {
    let set = set_of(status).context("no replica set")?;
    set["incarnation"].as_u64().context("no incarnation")
}

/// The ids of complete snapshots with their instants.
fn snapshots(list: &Value) -> Result<Vec<(String, Ts)>> {
    let mut all = Vec::new();
    for snapshot in list.as_array().context("no list")? {
        let id = snapshot["id"].as_str().context("no id")?.to_owned();
        if let Some((t, i)) = verification::position(&snapshot["at"]) {
            all.push((id, Ts::new(u32::try_from(t)?, u32::try_from(i)?)));
        }
    }
    all.sort();
    Ok(all)
}

/// Restores an instant, and compares it with a model that a server replayed from the source's oplog.
async fn equals_the_source(
    env: &TestEnvironment,
    from: &Headwater,
    source: &ReplicaSet,
    instant: &str,
    at: Ts,
) -> Result<()> {
    let target = restored(env, from, instant).await?;
    verification::equals_past(env, source, at, target.client()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; the gate has shorter recoveries"]
async fn three_daemons_are_lost_with_all_their_disks_and_everything_goes_on_from_the_store() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(61).rate(50)).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?, 3).await?;
    trio.commands()
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;
    trio.until_snapshot_taken().await?;
    let instant = source.mark("before the loss").await?;
    trio.until_applied(instant).await?;
    let taken = snapshots(&trio.commands().json(&["snapshot", "list", "default"]).await?)?;
    let first_incarnation = incarnation(&trio.commands().json(&["status"]).await?)?;
    let hold = [
        "hold",
        "add",
        "default",
        "--at",
        "latest",
        "--reason",
        "the audit of June",
    ];
    trio.commands().json(&hold).await?;
    let store = folder_of(&trio.commands().shared_store())?;
    until_catalogued(&store, "the audit of June").await?;
    for (id, _) in &taken {
        until_catalogued(&store, id).await?;
    }
    trio.lose_everything()?;
    let meanwhile = source.mark("while nothing runs").await?;

    let report = trio.recover().await?;
    ensure!(
        report["done"] == true && report["losses"] == serde_json::json!([]),
        "{report}"
    );
    for number in 0..trio.daemons() {
        trio.start_daemon(number).await?;
    }
    trio.until_whole().await?;
    // No agent is running yet.
    let listed = snapshots(&trio.commands().json(&["snapshot", "list", "default"]).await?)?;
    ensure!(
        taken.iter().all(|had| listed.contains(had)),
        "{taken:?} became {listed:?}"
    );
    let held = trio.commands().json(&["hold", "list", "default"]).await?;
    ensure!(held[0]["holds"][0]["reason"] == "the audit of June", "{held}");
    let (id, at) = taken.last().context("no snapshot")?;
    equals_the_source(&env, trio.commands(), &source, &format!("snapshot:{id}"), *at).await?;
    equals_the_source(&env, trio.commands(), &source, &instant.to_string(), instant).await?;

    trio.start_agent(0)?;
    trio.until_applied(meanwhile).await?;
    let status = trio.commands().json(&["status"]).await?;
    ensure!(
        incarnation(&status)? == first_incarnation,
        "it needed another initial sync: {status}\n{}",
        trio.logs()
    );
    workload.stop().await?;
    trio.comes_back(&env, &source).await?;
    trio.require_running()
}

/// The arguments of `headwater cluster recover`, for this folder and store.
fn recover<'a>(folder: &'a str, store: &'a str) -> Vec<&'a str> {
    let mut arguments = vec!["cluster", "recover", "--dir", folder, "--store", store];
    arguments.extend(["--yes", "--output", "json"]);
    arguments
}

#[tokio::test(flavor = "multi_thread")]
async fn a_living_cluster_is_not_taken_over_and_a_daemon_that_wakes_up_afterwards_is_refused() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("the store was recovered for another cluster");
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(62).rate(50)).await?;
    let folder = env.new_folder("store")?;
    let store = format!("file:{}", folder.display());
    let mut old = env.headwater()?.with_store(&store);
    old.start_daemon().await?;
    old.json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    old.start_agent().await?;
    until_complete(&old).await?;
    let first_incarnation = incarnation(&old.json(&["status"]).await?)?;
    until_catalogued(&folder, r#""phase":"complete""#).await?;

    let mut new = env.headwater()?.with_store(&store);
    let fresh = new.node_folder().display().to_string();
    let mut look = recover(&fresh, &store);
    look.push("--dry-run");
    let looked = new.run(&look).await?;
    ensure!(looked.code == 0 && looked.stdout.contains("\"default/"), "{looked:?}");
    let living = new.run(recover(&fresh, &store)).await?;
    ensure!(
        living.code == 5 && living.stderr.contains("still running"),
        "{living:?}"
    );
    let own = old.node_folder().display().to_string();
    let taken = new.run(recover(&own, &store)).await?;
    ensure!(taken.code == 5 && taken.stderr.contains("already"), "{taken:?}");

    old.daemon()?.freeze()?;
    old.agent()?.kill()?;
    let done = new.run(recover(&fresh, &store)).await?;
    ensure!(done.code == 0, "{done:?}");
    old.daemon()?.resume()?;
    let ended = until("the old daemon to end", || {
        let ended = old.daemon().and_then(|daemon| daemon.ended());
        async move { ended }
    })
    .await?;
    ensure!(ended.code() == Some(75), "{ended}\n{}", old.log_tail("daemon"));
    let refused = old.start_daemon().await;
    ensure!(
        refused.is_err_and(|e| format!("{e:#}").contains("another cluster")),
        "{}",
        old.log_tail("daemon")
    );

    new.start_daemon().await?;
    new.start_agent().await?;
    until_stored(&new, source.mark("after the recovery").await?).await?;
    ensure!(
        incarnation(&new.json(&["status"]).await?)? == first_incarnation,
        "it needed another initial sync"
    );

    // A second loss, and this time every catalog is damaged: only images and oplog are left.
    until_catalogued(&folder, "\"recoveries\":1").await?;
    workload.stop().await?;
    let instant = source.mark("before the second loss").await?;
    until_stored(&new, instant).await?;
    new.daemon()?.kill()?;
    new.agent()?.kill()?;
    for catalog in catalogs(&folder)? {
        let text = std::fs::read(&catalog)?;
        std::fs::write(&catalog, &text[..text.len() / 2])?;
    }
    let mut third = env.headwater()?.with_store(&store);
    let fresh = third.node_folder().display().to_string();
    let done = third.run(recover(&fresh, &store)).await?;
    ensure!(done.code == 10, "{done:?}");
    let report: Value = serde_json::from_str(&done.stdout)?;
    ensure!(report["recoveries"] == 2 && report["done"] == true, "{report}");
    third.start_daemon().await?;
    let target = restored(&env, &third, &instant.to_string()).await?;
    compare(source.client(), target.client(), "the instant, without a catalog").await?;
    // The source is added again, and the backup continues.
    third
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    third.start_agent().await?;
    verification::comes_back(&env, &third, &source).await?;
    ensure!(
        incarnation(&third.json(&["status"]).await?)? == first_incarnation,
        "it needed another initial sync without a catalog"
    );
    Ok(())
}

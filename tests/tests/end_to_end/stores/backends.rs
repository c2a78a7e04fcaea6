//! Backup, restore and failover with stores other than a directory.

use anyhow::{Result, ensure};
use headwater_tests::verification::{comes_back, until_complete, until_stored};
use headwater_tests::{
    Headwater, ReplicaSetSpec, S3, TestEnvironment, ThreeDaemons, Workload, WorkloadSpec, s3, until,
};

/// Three daemons with one store: an initial sync under load, a snapshot, the loss of the owner, and a restore at the end.
/// Then all daemons lose their disks, and a new cluster restores from the store alone. `shake` disturbs the store meanwhile.
async fn a_backup_survives_its_owner(
    env: &TestEnvironment,
    store: &str,
    shake: impl AsyncFn() -> Result<()>,
) -> Result<ThreeDaemons> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(5).rate(60)).await?;
    workload.reach(200).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?.with_store(store), 3).await?;
    let add = ["deployment", "add", "default", "--uri", &source.uri()];
    trio.commands().json(&add).await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;
    trio.until_snapshot_taken().await?;
    shake().await?;
    let owner = trio.owner().await?;
    trio.daemon(owner)?.kill()?;
    let mark = source.mark("after the kill").await?;
    trio.until_applied(mark).await?;
    ensure!(trio.owner().await? != owner);
    trio.start_daemon(owner).await?;
    workload.stop().await?;
    trio.comes_back(env, &source).await?;
    trio.lose_everything()?;
    let report = trio.recover().await?;
    ensure!(report["done"] == true, "{report}");
    for number in 0..trio.daemons() {
        trio.start_daemon(number).await?;
    }
    trio.until_whole().await?;
    trio.start_agent(0)?;
    trio.until_applied(source.mark("after the recovery").await?).await?;
    trio.comes_back(env, &source).await?;
    Ok(trio)
}

#[tokio::test(flavor = "multi_thread")]
async fn on_s3() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let service = S3::start().await?;
    let trio = a_backup_survives_its_owner(&env, &service.uri("cluster"), async || Ok(())).await?;
    ensure!(!trio.logs().contains("secret"), "a secret of the store is in a log");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs SeaweedFS"]
async fn on_seaweedfs() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let service = s3::SeaweedFs::start().await?;
    a_backup_survives_its_owner(&env, &s3::uri(service.port, "cluster"), async || Ok(())).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; the gate tests the store alone through elections"]
async fn on_a_mongodb_set_that_elects_and_cannot_be_its_own_source() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let backing = ReplicaSetSpec::three().not_replayable();
    let backing = env
        .replica_set(ReplicaSetSpec {
            name: "backing".to_owned(),
            ..backing
        })
        .await?;
    let step_down = async || backing.step_down().await.map(drop);
    let trio = a_backup_survives_its_owner(&env, &backing.store_uri("headwater"), step_down).await?;
    let itself = trio
        .commands()
        .run(&["deployment", "add", "itself", "--uri", &backing.uri()])
        .await?;
    ensure!(
        itself.code != 0 && itself.stderr.contains("holds the store of this cluster"),
        "{}",
        itself.stderr
    );
    Ok(())
}

/// Waits until the daemon ends by itself, and checks that it refuses to start with its old store.
async fn refuses_its_old_store(headwater: &mut Headwater, why: &str) -> Result<()> {
    let ended = until("the daemon to end", || {
        let ended = headwater.daemon().and_then(|daemon| daemon.ended());
        async move { ended }
    })
    .await?;
    ensure!(ended.code() == Some(75), "{ended}\n{}", headwater.log_tail("daemon"));
    let refused = headwater.start_daemon().await;
    ensure!(
        refused.is_err_and(|e| format!("{e:#}").contains(why)),
        "{}",
        headwater.log_tail("daemon")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute"]
async fn stores_are_moved_under_load_and_the_old_ones_are_not_used_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("the store is no longer in use");
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(8).rate(60)).await?;
    workload.reach(200).await?;
    let folder = |name: &str| Ok::<_, anyhow::Error>(format!("file:{}", env.new_folder(name)?.display()));
    let (first, oplog) = (folder("first")?, folder("oplog")?);
    let mut headwater = env.headwater()?.with_store(&first);
    headwater.start_daemon().await?;
    let add = ["deployment", "add", "default", "--uri", &source.uri()];
    headwater.json(&add).await?;
    headwater.start_agent().await?;
    until_complete(&headwater).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;

    // First only the oplog is moved, then everything to another kind of store.
    let to_oplog = ["store", "move", "--store", &first, "--to-oplog", &oplog];
    let planned = headwater.json(&[&to_oplog[..], &["--dry-run"]].concat()).await?;
    ensure!(
        planned["done"] == false && planned["bytes"].as_u64() > Some(0),
        "{planned}"
    );
    let moved = headwater.json(&[&to_oplog[..], &["--yes"]].concat()).await?;
    ensure!(
        moved["done"] == true && moved["left_behind"] == serde_json::json!([]),
        "{moved}"
    );
    refuses_its_old_store(&mut headwater, "the oplog slices are no longer stored in").await?;
    headwater = headwater.with_env("HEADWATER_STORE_OPLOG_URI", &oplog);
    headwater.start_daemon().await?;
    until_stored(&headwater, source.mark("in two stores").await?).await?;

    let service = S3::start().await?;
    let s3 = service.uri("moved");
    let moved = headwater
        .json(&["store", "move", "--store", &first, "--to", &s3, "--yes"])
        .await?;
    ensure!(
        moved["left_behind"].as_array().is_some_and(|left| left.len() == 2),
        "{moved}"
    );
    refuses_its_old_store(&mut headwater, "it is not in use").await?;
    headwater = headwater.with_env("HEADWATER_STORE_OPLOG_URI", "").with_store(&s3);
    headwater.start_daemon().await?;
    until_stored(&headwater, source.mark("in the third store").await?).await?;
    let again = headwater
        .run(["store", "move", "--store", &first, "--to", &s3, "--yes"])
        .await?;
    ensure!(
        again.code != 0 && again.stderr.contains("no longer stored"),
        "{again:?}"
    );
    workload.stop().await?;
    comes_back(&env, &headwater, &source).await?;
    let check = headwater.run(["check", "default", "--data"]).await?;
    ensure!(check.code == 0, "{}{}", check.stdout, check.stderr);
    Ok(())
}

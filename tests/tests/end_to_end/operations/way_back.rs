//! What works, and what users are told, when most daemons are lost or have moved.

use std::fs::File;
use std::path::Path;

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::until_complete;
use headwater_tests::{Headwater, LogWatch, Process, ReplicaSet, ReplicaSetSpec, TestEnvironment, until};
use serde_json::Value;

use super::private_file;

/// Starts a daemon with the directory of `home`, at port `n` of `ports`, and directs the commands of `home` to it.
fn start(home: &mut Headwater, shared: &Path, ports: &[u16], n: usize) -> Result<Process> {
    let all = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    home.talk_to(&home.url(&all[n]));
    let mut command = home.command(["daemon", "--bootstrap", "--listen", &all[n], "--join", &all.join(",")]);
    command.arg("--dir").arg(home.node_folder());
    command.arg("--cluster-key").arg(shared.join("cluster.key"));
    command.args(["--store", &format!("file:{}/store", shared.display())]);
    command.stderr(File::options().create(true).append(true).open(home.log("daemon"))?);
    Process::start("headwater daemon", &mut command)
}

/// Starts three daemons, and waits until each has registered its address and its key.
async fn start_all(homes: &mut [Headwater; 3], shared: &Path, ports: &[u16]) -> Result<Vec<Process>> {
    let daemons = (0..3)
        .map(|n| start(&mut homes[n], shared, ports, n))
        .collect::<Result<_>>()?;
    for home in homes {
        let has = |view: &Value, port: &u16| {
            let mut nodes = view["nodes"].as_array().into_iter().flatten();
            nodes.any(|node| node["address"] == format!("127.0.0.1:{port}") && node["voter"] == true)
        };
        until_view(home, |view| ports.iter().all(|port| has(view, port))).await?;
        until("readiness", || async { Ok(home.get("/readyz").await.ok()) }).await?;
    }
    Ok(daemons)
}

async fn until_view(home: &Headwater, is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    let view = || async { Ok(home.json(&["cluster", "status"]).await.ok().filter(&is_wanted)) };
    until_with_backoff("the state of the cluster", view).await
}

fn is_alone(view: &Value) -> bool {
    view["leader"].is_null() && view.to_string().matches(r#""answers":false"#).count() == 2
}

fn homes(env: &TestEnvironment) -> Result<([Headwater; 3], [u16; 3])> {
    private_file(env.path(), "cluster.key", &"c".repeat(64))?;
    let homes = [env.headwater()?, env.headwater()?, env.headwater()?];
    let ports = homes.each_ref().map(Headwater::port);
    Ok((homes, ports))
}

#[tokio::test(flavor = "multi_thread")]
async fn daemons_that_have_all_moved_find_each_other() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (mut homes, old) = homes(&env)?;
    drop(start_all(&mut homes, env.path(), &old).await?);
    // Two get addresses that others had.
    let new = [old[1], old[2], headwater_tests::ports::free_port()?];
    // The second daemon stays a member while the first one starts twice at its former address.
    for _ in 0..2 {
        let _two = [
            start(&mut homes[0], env.path(), &new, 0)?,
            start(&mut homes[2], env.path(), &new, 2)?,
        ];
        until("a leader", || async { Ok(homes[0].get("/readyz").await.ok()) }).await?;
        let view = until_view(&homes[0], |_| true).await?;
        ensure!(view["nodes"].as_array().map(Vec::len) == Some(3), "{view}");
    }
    drop(start_all(&mut homes, env.path(), &new).await?);
    let _alone = start(&mut homes[0], env.path(), &new, 0)?;
    until_view(&homes[0], is_alone).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_daemon_reads_and_restores_even_after_a_restart() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    source
        .client()
        .database("shop")
        .collection("orders")
        .insert_one(doc! { "_id": "kept" })
        .await?;
    let (mut homes, ports) = homes(&env)?;
    let mut daemons = start_all(&mut homes, env.path(), &ports).await?;
    let last = &mut homes[0];
    last.json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    last.start_agent().await?;
    until_complete(last).await?;
    // The status comes from the owner, which may know of the snapshot before this daemon does.
    let is_known = |listed: &Value| (listed[0]["complete"] == true).then_some(());
    last.until("the snapshot", &["snapshot", "list", "default"], is_known)
        .await?;
    daemons.truncate(1);
    until_view(last, is_alone).await?;
    read_and_restore(last, &source, "running").await?;

    daemons.clear();
    daemons.push(start(last, env.path(), &ports, 0)?);
    until_view(last, is_alone).await?;
    let id = read_and_restore(last, &source, "restarted").await?;
    let status = last.run(["status", "--check"]).await?;
    ensure!(status.code != 0 && status.stdout.contains("no leader"), "{status:?}");
    ensure!(last.run(["snapshot", "take", "default"]).await?.code == 75);

    // With a majority, a client that asks the other daemon first still finds the restore, and new ones are the cluster's.
    daemons.push(start(&mut homes[1], env.path(), &ports, 1)?);
    for home in &homes[..2] {
        until("a leader", || async { Ok(home.get("/readyz").await.ok()) }).await?;
    }
    let both = format!("{},{}", homes[1].service(), homes[0].service());
    homes[0].talk_to(&both);
    ensure!(homes[0].json(&["restores", "show", &id]).await?["state"] == "finished");
    let dump = env.path().join("dump").display().to_string();
    homes[0]
        .json(&["restore", "default", "--at", "latest", "--yes", "--to-dir", &dump])
        .await?;
    ensure!(homes[0].json(&["restores", "list"]).await?[0]["id"] == 1);
    Ok(())
}

/// Queries, and restores to files and to the database `name`. Returns the number of the latter restore.
async fn read_and_restore(last: &Headwater, source: &ReplicaSet, name: &str) -> Result<String> {
    let (dump, mut log) = (last.folder().join(name), LogWatch::from_now(&last.log("daemon"))?);
    let restore = async |to: String| {
        let line = format!("restore default --at latest --yes --ns-include shop.* {to}");
        last.json(&Vec::from_iter(line.split(' '))).await
    };
    let (read, _, restored) = tokio::try_join!(
        last.run(["query", "default", "shop.orders"]),
        restore(format!("--to-dir {}", dump.display())),
        restore(format!("--ns-rename shop.*={name}.* --to-uri {}", source.uri())),
    )?;
    ensure!(read.code == 0 && read.stdout.contains("kept"), "{read:?}");
    ensure!(std::fs::read(dump.join("shop/orders.bson"))? == bson::rawdoc! { "_id": "kept" }.as_bytes());
    let copy = source.client().database(name).collection("orders");
    ensure!(copy.find_one(doc! {}).await? == Some(doc! { "_id": "kept" }));
    ensure!(
        restored["plan"]["notes"].to_string().contains("no majority"),
        "{restored}"
    );
    log.until_logged(&format!("restore {} begun", restored["id"])).await?;
    ensure!(log.seen()?.contains("done: read shop.orders"));
    Ok(restored["id"].to_string())
}

/// Leaves a store that has a catalog, and returns its URI.
async fn abandoned_store(env: &TestEnvironment) -> Result<String> {
    let store = format!("file:{}/store", env.path().display());
    let mut former = env.headwater()?.with_store(&store);
    former.start_daemon().await?;
    let drill = ["cluster", "recover", "--dry-run", "--store", &store];
    until("a catalog", || async { Ok(former.json(&drill).await.ok()) }).await?;
    Ok(store)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_nobody_admits_names_the_recovery_and_its_directory_takes_it() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let store = abandoned_store(&env).await?;
    let (mut homes, ports) = homes(&env)?;
    let mut log = LogWatch::from_now(&homes[0].log("daemon"))?;
    let waiting = start(&mut homes[0], env.path(), &ports, 0)?;
    log.until_logged("headwater cluster recover").await?;
    ensure!(log.seen()?.contains(&format!("127.0.0.1:{} does not answer", ports[1])));
    drop(waiting);
    let dir = homes[0].node_folder().display().to_string();
    // With --force, the recovery does not wait to see that the former daemon is gone.
    let advice = log.seen()?.replace("--dir DIR", "--dir DIR --force");
    homes[0]
        .paste(&advice, "cluster recover", &[("URI", &store), ("DIR", &dir)])
        .await?;
    start_all(&mut homes, env.path(), &ports).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs root"]
async fn root_writes_nothing_into_the_directories_of_another_user() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (store, headwater) = (abandoned_store(&env).await?, env.headwater()?);
    let (foreign, new) = (env.new_folder("foreign")?, env.path().join("new"));
    let (foreign_dir, new_dir) = (foreign.display(), new.display());
    for (given_away, dir) in [(&foreign, foreign_dir), (&env.path().join("store/cluster"), new_dir)] {
        std::os::unix::fs::chown(given_away, Some(65532), None)?;
        for command in [
            format!("store move --to file:{dir}"),
            format!("cluster recover --force --dir {dir}"),
        ] {
            let ended = headwater
                .run(command.split(' ').chain(["--yes", "--store", &store]))
                .await?;
            ensure!(
                ended.code == 5 && ended.stderr.contains("sudo -u '#65532'"),
                "{ended:?}"
            );
        }
    }
    ensure!(!new.exists() && foreign.read_dir()?.next().is_none());
    Ok(())
}

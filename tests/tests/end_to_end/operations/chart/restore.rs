//! The Jobs of the chart restore a sharded cluster into volumes.

use headwater_tests::opened::output_of;
use headwater_tests::{Cluster, Mongod};
use mongodb::Client;

use super::*;
use crate::dbpath::replicated::{Started, address, text};
use crate::dbpath::shop::commands;
use crate::setup::case::{count, fill, says, server};
use crate::setup::shop::succeeds;

const RELEASE: &str = "8.0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a control plane, six pods and two sharded clusters"]
async fn jobs_restore_a_sharded_cluster_although_one_is_killed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, server(RELEASE)).await?;
    let client = Client::with_uri_str(cluster.uri()).await?;
    commands(
        &client,
        "admin",
        "{shardCollection: 'shop.orders', key: {_id: 'hashed'}}",
    )
    .await?;
    fill(&client, "orders", 0..5000).await?;
    for client in cluster.shards().map(ReplicaSet::client).chain([&client]) {
        create_user(client).await?;
    }
    let (plane, program) = (prepared_for(&env, &cluster.uri()).await?, env.headwater()?);
    let node = node(&plane, &program)?;
    let install = plane.helm("install prod", "-f values.yaml --wait --wait-for-jobs --timeout=1h");
    let (_, (user, running)) = tokio::try_join!(install, bring_up(&env, &node))?;
    let snapshot = succeeds(&user, "snapshot take default --wait").await?;
    let (at, store) = (text(&snapshot, "/id")?, node.pods("daemon", 3).await?.remove(0));
    let list = ["snapshot", "list", "default", &store.argument("--config=")?];
    until("the snapshot in the catalog", || async {
        Ok(store.exec(&list).await.ok().filter(|listed| listed.contains(at)))
    })
    .await?;
    drop((running, cluster));

    let (hosts, mut members) = ([address()?, address()?, address()?], json!({}));
    for (name, host) in ["cfg", "sh0", "sh1"].into_iter().zip(&hosts) {
        members[name] = json!({ "hosts": [host], "claims": [format!("data-{name}-0")] });
        create_claim(&plane, &format!("data-{name}-0")).await?;
    }
    let restore = json!({ "deployment": "default", "at": at, "sharded": true, "members": members });
    plane.write("restore.yaml", json!({ "restore": restore }))?;
    let jobs = "-f values.yaml -f restore.yaml -s templates/settings.yaml -s templates/restore.yaml";
    plane.write("all.yaml", plane.helm("template prod", jobs).await?)?;
    plane.kubectl("apply -f all.yaml").await?;
    node.kill_at_a_write(&node.pods("restore", 3).await?[1]).await?;
    let (mut servers, mut done) = (Vec::new(), Vec::new());
    for pod in node.pods("restore", 3).await? {
        let output = node.run(&pod).await?;
        let start = output
            .lines()
            .find_map(|line| line[line.find("mongod --")?..].split("  #").next());
        servers.push(Started::new(&program, RELEASE, start.with_context(|| output.clone())?)?);
        done.push(pod);
    }
    // A shard waits for the config servers.
    for (server, pod) in servers.iter_mut().zip(&done) {
        server.until_ready().await?;
        ensure!(node.run(pod).await?.starts_with("Nothing was restored"));
    }
    plane
        .kubectl("wait --for=condition=complete --timeout=-1s job -l app.kubernetes.io/component=restore")
        .await?;
    let mongos = format!("mongos --configdb cfg/{} --port {}", hosts[0], free_port()?);
    let mut mongos = Started::new(&program, RELEASE, &mongos)?;
    assert_eq!(count(&mongos.client().await?, "shop", "orders").await?, 5000);
    Ok(())
}

/// The Jobs for the values `restore`, and for other values as `--set-string` takes them.
async fn rendered_jobs(restore: &Value, others: &str) -> Result<Vec<Value>> {
    let mut helm = std::process::Command::new(xtask::tools::program("helm")?);
    helm.args(["template", "prod", "-s", "templates/restore.yaml"])
        .arg(workspace().join("packaging/helm/headwater"));
    let restore = format!("--set-json=restore={restore}");
    let others = format!("--set-string=store.uri=s3://backups/prod,{others}");

    let text = output_of(helm, &[restore.as_str(), others.as_str()]).await?;
    text.split("\n---\n")
        .map(|job| Ok(serde_saphyr::from_str(job)?))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_spread_each_set_over_zones_and_are_named_by_the_restore_alone() -> Result<()> {
    let members = json!({
        "cfg": { "hosts": ["a:1", "b:1"], "claims": ["a", "b"] },
        "sh0": { "hosts": ["c:1"], "claims": ["c"] },
    });
    let mut restore = json!({ "deployment": "shop", "at": "1795343591,42", "sharded": true, "members": members });
    let jobs = rendered_jobs(&restore, "image.tag=1").await?;

    let apart = &jobs[0]["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"];
    let term = &apart["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
    assert_eq!(term["topologyKey"], "topology.kubernetes.io/zone");
    let selector = term["labelSelector"]["matchLabels"]
        .as_object()
        .context("no selector")?;
    let is_avoided = |job: &Value| {
        let labels = &job["spec"]["template"]["metadata"]["labels"];
        selector.iter().all(|(key, value)| labels[key] == *value)
    };
    assert_eq!(Vec::from_iter(jobs.iter().map(is_avoided)), [true, true, false]);

    let name = |jobs: &[Value]| jobs[0]["metadata"]["name"].clone();
    assert_eq!(name(&rendered_jobs(&restore, "image.tag=2").await?), name(&jobs));
    restore["at"] = json!("1795343591,43");
    assert_ne!(name(&rendered_jobs(&restore, "image.tag=1").await?), name(&jobs));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_of_a_job_fails_on_a_volume_that_an_empty_server_has_used() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let volume = env.new_folder("volume")?;
    Mongod::start(server(RELEASE).mongod, volume.clone())
        .await?
        .stop()
        .await?;

    let members = json!({ "rs0": { "hosts": ["localhost:27017"], "claims": ["data-0"] } });
    let restore = json!({ "deployment": "shop", "at": "1795343591,42", "directory": "data", "members": members });
    let job = rendered_jobs(&restore, "image.tag=1").await?.remove(0);

    let arguments = job["spec"]["template"]["spec"]["containers"][0]["args"].to_string();
    let arguments: Vec<String> = serde_json::from_str(&arguments.replace("/mnt/restored", &volume.to_string_lossy()))?;
    says(&env.headwater()?.run(arguments).await?, 5, &["nothing was restored"])
}

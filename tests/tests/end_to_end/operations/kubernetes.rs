//! Runs the pods of the manifests as processes, with their arguments, probes, signals and time limits. Only addresses and
//! mount points are replaced.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_protocol::diagnosis::Severity;
use headwater_tests::verification::{comes_back, set_of, until_complete, until_stored};
use headwater_tests::{Headwater, Process, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec, until};
use serde_json::Value;

use super::doctor::{doctor, has};
use super::{private_file, workspace};

/// A StatefulSet or a Deployment.
struct Pods {
    spec: Value,
    /// A volume and a port for each pod.
    places: Vec<Headwater>,
    secrets: PathBuf,
    daemon_ports: Vec<u16>,
}

fn seconds(value: &Value) -> Result<Duration> {
    value
        .as_u64()
        .map(Duration::from_secs)
        .context("the manifest lacks a time limit")
}

impl Pods {
    fn read(env: &TestEnvironment, name: &str) -> Result<Pods> {
        let text = std::fs::read_to_string(workspace().join("packaging/kubernetes").join(name))?;
        let spec = serde_saphyr::from_str::<Value>(&text)?["spec"].take();
        let replicas = 0..spec["replicas"].as_u64().context("no replicas")?;
        let places = replicas.map(|_| env.headwater()).collect::<Result<Vec<_>>>()?;
        let daemon_ports = places.iter().map(Headwater::port).collect();
        let pods = Pods {
            spec,
            places,
            secrets: env.new_folder("secrets")?,
            daemon_ports,
        };
        ensure!(
            pods.container()["image"] == concat!("headwater:", env!("CARGO_PKG_VERSION")),
            "{name} has another version"
        );
        Ok(pods)
    }

    fn container(&self) -> &Value {
        &self.spec["template"]["spec"]["containers"][0]
    }

    fn start(&self, pod: usize) -> Result<Process> {
        let place = &self.places[pod];
        let mut arguments = self.container()["args"]
            .to_string()
            .replace("$(POD_NAME)", &format!("headwater-{pod}"))
            .replace("0.0.0.0:7480", &format!("127.0.0.1:{}", place.port()))
            .replace("/var/lib/headwater", &place.folder().to_string_lossy())
            .replace("/etc/headwater", &self.secrets.to_string_lossy());
        for (n, port) in self.daemon_ports.iter().enumerate() {
            arguments = arguments.replace(
                &format!("headwater-{n}.headwater-nodes:7480"),
                &format!("127.0.0.1:{port}"),
            );
        }
        ensure!(!arguments.contains(":7480"), "an address names no pod: {arguments}");
        Process::start(
            "a pod",
            &mut place.command(serde_json::from_str::<Vec<String>>(&arguments)?),
        )
    }

    async fn until_available(&self, pod: usize) -> Result<()> {
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            if let Some(path) = self.container()[probe]["httpGet"]["path"].as_str() {
                until(probe, || async { Ok(self.places[pod].get(path).await.ok()) }).await?;
            }
        }
        tokio::time::sleep(seconds(&self.spec["minReadySeconds"])?).await;
        Ok(())
    }

    async fn terminate(&self, process: &mut Process) -> Result<()> {
        let grace = seconds(&self.spec["template"]["spec"]["terminationGracePeriodSeconds"])?;
        let status = tokio::time::timeout(grace, process.stop())
            .await
            .context("Kubernetes would kill the pod")??;
        ensure!(status.success(), "the pod ended with {status}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_update_and_a_lost_volume_keep_the_backup_running() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let daemons = Pods::read(&env, "daemons.yaml")?;
    private_file(&daemons.secrets, "cluster.key", &"c".repeat(64))?;
    private_file(
        &daemons.secrets,
        "daemon.yaml",
        &format!("store:\n  uri: file:{}/store\n", env.path().display()),
    )?;
    // A pod that waits for the first one begins no cluster, and can be stopped.
    let mut early = daemons.start(2)?;
    until("its folder", || async {
        Ok(daemons.places[2].node_folder().join("control").exists().then_some(()))
    })
    .await?;
    daemons.terminate(&mut early).await?;
    let mut running = [daemons.start(0)?, daemons.start(1)?, daemons.start(2)?];
    let (source, _) = tokio::try_join!(
        env.replica_set(ReplicaSetSpec::single().not_replayable()),
        futures::future::try_join_all((0..3).map(|pod| daemons.until_available(pod))),
    )?;
    // Every daemon registers its own key a moment after it is ready.
    for place in &daemons.places {
        until("its key", || async { Ok(place.json(&["status"]).await.ok()) }).await?;
    }

    let user = &daemons.places[1];
    let agents = Pods {
        daemon_ports: daemons.daemon_ports.clone(),
        ..Pods::read(&env, "agents.yaml")?
    };
    let key = user
        .run(["access", "create", "agents", "--agent", "--deployment", "default"])
        .await?;
    ensure!(key.code == 0, "{key:?}");
    private_file(&agents.secrets, "agent.key", &key.stdout)?;
    let mut old_agent = agents.start(0)?;
    user.json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    until_complete(user).await?;
    let before = user.json(&["status"]).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(30).rate(20)).await?;
    let _new_agent = agents.start(1)?;

    for (pod, process) in running.iter_mut().enumerate().rev() {
        daemons.terminate(process).await?;
        until_stored(&daemons.places[(pod + 1) % 3], source.mark("a pod is away").await?).await?;
        if pod == 0 {
            let found = doctor(user, &[]).await?;
            has(&found, "service", Severity::Failed, "cluster remove 1")?;
            has(&found, "link", Severity::Failed, "node 1")?;
            has(&found, "link", Severity::Ok, "answers in")?;
            // The pod that began the cluster must now join it.
            std::fs::remove_dir_all(daemons.places[0].node_folder())?;
            agents.terminate(&mut old_agent).await?;
        }
        *process = daemons.start(pod)?;
        daemons.until_available(pod).await?;
    }
    let is_whole = |cluster: &Value| {
        let healthy = cluster["nodes"]
            .as_array()?
            .iter()
            .map(|node| node["voter"] == true && node["answers"] == true);
        healthy.eq([true; 3]).then_some(())
    };
    user.until("three voters", &["cluster", "status"], is_whole).await?;
    workload.stop().await?;
    comes_back(&env, user, &source).await?;
    let range_begin =
        |status: &Value| set_of(status).map(|set| (set["incarnation"].clone(), set["restorable"]["from"].clone()));
    ensure!(
        range_begin(&user.json(&["status"]).await?) == range_begin(&before),
        "the backup has a gap"
    );
    let bundle = user.json(&["support", "bundle", "--dry-run"]).await?;
    ensure!((0..3).all(|n| bundle["nodes"][n]["log"][0].is_string()), "{bundle}");
    Ok(())
}

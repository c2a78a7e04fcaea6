//! The Helm chart, on a genuine control plane.

mod control_plane;
mod pods;

use std::fs;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::ports::free_port;
use headwater_tests::verification::{comes_back, set_of, until_complete};
use headwater_tests::{Headwater, Process, ReplicaSetSpec, TestEnvironment, filler_data, until};
use serde_json::{Value, json};

use crate::operations::{SECRET, workspace};
use control_plane::ControlPlane;
use pods::Node;

/// If this variable is set, the test of the generated files writes them.
const WRITE: &str = "HEADWATER_MANIFESTS";

/// A control plane with `values.yaml`. It knows the kinds of the Prometheus Operator, but not their schemas.
async fn control_plane(env: &TestEnvironment) -> Result<ControlPlane> {
    let plane = ControlPlane::start(env).await?;
    plane.write("values.yaml", include_str!("values.yaml"))?;
    for (kind, plural) in [("PodMonitor", "podmonitors"), ("PrometheusRule", "prometheusrules")] {
        let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.monitoring.coreos.com") },
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
            },
        });
        plane.write("kind.json", definition)?;
        plane.kubectl("create -f kind.json").await?;
        until(kind, || async { Ok(plane.get(plural).await.ok()) }).await?;
    }
    Ok(plane)
}

fn is_current(file: &str, content: &str) -> Result<()> {
    let path = workspace().join("packaging").join(file);
    if std::env::var_os(WRITE).is_some() {
        fs::write(&path, content)?;
    }
    ensure!(
        fs::read_to_string(path)? == content,
        "packaging/{file} is out of date: run `{WRITE}=write cargo xtask test chart::`"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chart_is_valid_and_renders_the_plain_manifests() -> Result<()> {
    const VALIDATE: &str = "create --dry-run=server --validate=strict --warnings-as-errors";
    let env = TestEnvironment::new().await?;
    let plane = control_plane(&env).await?;
    let read = |file: &str| fs::read_to_string(workspace().join(file));
    // A chart cannot read files outside its directory.
    is_current(
        "helm/headwater/files/rules.yaml",
        &read("packaging/monitoring/rules.yaml")?,
    )?;
    let chart: Value = serde_saphyr::from_str(&read("packaging/helm/headwater/Chart.yaml")?)?;
    ensure!(chart["version"] == env!("CARGO_PKG_VERSION") && chart["appVersion"] == chart["version"]);
    plane
        .helm(
            "template headwater",
            "-f packaging/helm/plain-values.yaml --output-dir plain",
        )
        .await?;
    for entry in fs::read_dir(plane.directory.join("plain/headwater/templates"))? {
        let entry = entry?;
        let content = fs::read_to_string(entry.path())?;
        let content = format!("# Rendered from the Helm chart.\n{}\n", content.trim_end());
        is_current(&format!("kubernetes/{}", entry.file_name().display()), &content)?;
    }
    plane
        .kubectl(&format!(
            "{VALIDATE} -f packaging/kubernetes -f packaging/kubernetes/secret.yaml.example"
        ))
        .await?;

    let guide = read("docs/guides/kubernetes.md")?;
    let example = guide.split("```").find_map(|block| block.strip_prefix("yaml"));
    plane.write("guide.yaml", example.context("the guide has no values")?)?;
    plane.helm("lint", "--strict -f values.yaml").await?;
    for values in [
        "guide.yaml",
        "values.yaml --set recovery.mode=drill",
        "values.yaml --set recovery.mode=run",
    ] {
        plane.write("all.yaml", plane.helm("template prod", &format!("-f {values}")).await?)?;
        plane.kubectl(&format!("{VALIDATE} -f all.yaml")).await?;
    }
    for (wrong, cause) in [
        ("store.uri=", "store.uri is missing"),
        ("store.uri=file:/backups", "needs a volume"),
        ("store.uri=s3://id:hush@bucket", "contains a password"),
        ("deployments.crm.uri=mongodb://u:hush@db", "use uriSecret"),
        ("deployments.crm.encrypt=true", "uriSecret"),
        ("deployments.shop.retention.dayly=3", "dayly"),
        ("daemons.replicas=2", "replicas"),
        ("settingsFromSecret=true", "would ignore"),
    ] {
        let rendered = plane
            .helm("template prod", &format!("-f guide.yaml --set {wrong}"))
            .await;
        let error = rendered.err().context(wrong)?.to_string();
        ensure!(error.contains(cause) && !error.contains("hush"), "{wrong}: {error}");
    }
    Ok(())
}

async fn secret(plane: &ControlPlane, name: &str, data: Value) -> Result<()> {
    plane.write(
        "secret.json",
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data }),
    )?;
    plane.kubectl("apply -f secret.json").await.map(drop)
}

/// Follows the guide from `helm install` to a running backup.
async fn bring_up(env: &TestEnvironment, node: &Node<'_>) -> Result<(Headwater, Vec<Process>)> {
    let daemons = node.pods("daemon", 3).await?;
    let mut running = daemons.iter().map(pods::Pod::start).collect::<Result<Vec<_>>>()?;
    for pod in &daemons {
        until("its key", || async { Ok(pod.exec(&["deployment", "list"]).await.ok()) }).await?;
    }
    for (name, file, flags) in [
        ("agent", "agent.key", &["--agent", "--deployment=default"]),
        ("apply", "operator.key", &["--role", "operator"]),
    ] {
        let key = daemons[0]
            .exec(&[&["access", "create", name][..], flags].concat())
            .await?;
        secret(node.plane, &format!("{}-{name}", node.name), json!({ file: key })).await?;
    }
    for agent in node.pods("agent", 2).await? {
        running.push(agent.start()?);
    }
    node.job("apply").await?;
    let user = daemons[0].enter(env.headwater()?);
    until_complete(&user).await?;
    Ok((user, running))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs, upgrades and recovers a release, which takes over a minute"]
async fn a_release_backs_up_and_is_recovered_after_the_loss_of_its_volumes() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut plane = control_plane(&env).await?;
    plane.start_controllers()?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let login = doc! { "createUser": "backup", "pwd": SECRET, "roles": ["backup", "clusterMonitor"] };
    source.client().database("admin").run_command(login).await?;
    let uri = source.uri().replace("://", &format!("://backup:{SECRET}@"));
    secret(&plane, "source", json!({ "uri": uri })).await?;
    let keys = json!({ "cluster.key": "c".repeat(64), "master.keys": format!("k1 {}", "a".repeat(64)) });
    secret(&plane, "keys", keys).await?;
    plane
        .kubectl("create secret generic tls --from-file=tls.crt=server.pem,tls.key=server.key,ca.crt=ca.pem")
        .await?;
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "backups" },
        "spec": { "accessModes": ["ReadWriteMany"], "resources": { "requests": { "storage": "1Gi" } } },
    });
    plane.write("claim.json", claim)?;
    plane.kubectl("create -f claim.json").await?;
    let program = env.headwater()?;
    let node = Node {
        plane: &plane,
        binary: program.binary(),
        name: "prod-headwater",
        ports: [free_port()?, free_port()?, free_port()?],
    };

    plane.helm("install prod", "-f values.yaml").await?;
    let (user, running) = bring_up(&env, &node).await?;
    ensure!(user.json(&["deployment", "show"]).await?["encryption"].is_object());
    let schedule = user.json(&["schedule", "show"]).await?;
    ensure!(
        schedule["reference"] == "14:30" && schedule["point_in_time_window_hours"] == 48,
        "{schedule}"
    );
    comes_back(&env, &user, &source).await?;
    let before = user.json(&["status"]).await?;
    ensure!(before.to_string().contains("vault"), "the copy is missing: {before}");

    let former = plane
        .kubectl("get pods -l app.kubernetes.io/component=apply -o name")
        .await?;
    plane
        .helm(
            "upgrade prod",
            "-f values.yaml --set recovery.mode=drill,deployments.default.retention.daily=21",
        )
        .await?;
    plane
        .kubectl(&format!("wait --for=delete --timeout=-1s {former}"))
        .await?;
    ensure!(node.job("apply").await?.contains("retention.daily: 14d -> 21d"));
    ensure!(node.job("recovery").await?.contains("default"));
    let over_live_volumes = plane
        .helm("upgrade prod", "-f values.yaml --set recovery.mode=run")
        .await;
    ensure!(over_live_volumes.is_err_and(|error| error.to_string().contains("state-prod-headwater-0")));

    drop(running);
    plane.client("helm", "uninstall prod").await?;
    plane
        .kubectl("delete pvc -l app.kubernetes.io/name=prod-headwater")
        .await?;
    for component in ["daemon", "agent", "apply", "recovery"] {
        node.pods(component, 0).await?;
    }
    source
        .client()
        .database("shop")
        .collection("outage")
        .insert_one(doc! {})
        .await?;
    plane
        .helm("install prod", "-f values.yaml --set recovery.mode=run")
        .await?;
    ensure!(plane.get("statefulset prod-headwater").await?["spec"]["replicas"] == 0);
    node.job("recovery").await?;
    plane.helm("upgrade prod", "-f values.yaml").await?;
    let (user, _running) = bring_up(&env, &node).await?;
    comes_back(&env, &user, &source).await?;
    let range_begin =
        |status: &Value| set_of(status).map(|set| (set["incarnation"].clone(), set["restorable"]["from"].clone()));
    ensure!(
        range_begin(&user.json(&["status"]).await?) == range_begin(&before),
        "the backup has a gap"
    );
    Ok(())
}

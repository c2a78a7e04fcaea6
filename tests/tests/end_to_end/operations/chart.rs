//! The Helm chart, on a genuine control plane.

mod control_plane;
mod pods;
mod restore;

use std::fs;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::ports::free_port;
use headwater_tests::verification::{comes_back, set_of, until_stored};
use headwater_tests::{Headwater, Process, ReplicaSet, ReplicaSetSpec, TestEnvironment, filler_data, until};
use serde_json::{Value, json};

use crate::operations::{SECRET, workspace};
use control_plane::ControlPlane;
use pods::Node;

/// If this variable is set, the test of the generated files writes them.
const WRITE: &str = "HEADWATER_MANIFESTS";

/// A control plane with `values.yaml`. It knows the kinds of the Prometheus Operator, but not their schemas.
async fn control_plane(env: &TestEnvironment) -> Result<ControlPlane> {
    let plane = ControlPlane::start(env).await?;
    plane.write("values.yaml", include_str!("chart/values.yaml"))?;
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
    let example = guide.split("```").filter_map(|block| block.strip_prefix("yaml")).nth(1);
    plane.write("restore.yaml", example.context("the guide has no restore")?)?;
    let example = guide.split("```yaml").find(|block| block.starts_with("\ndrill:"));
    let example = example.and_then(|block| block.split("```").next());
    plane.write("drill.yaml", example.context("the guide has no drill")?)?;
    plane.helm("lint", "--strict -f values.yaml").await?;
    for values in [
        "guide.yaml",
        "guide.yaml -f restore.yaml -s templates/settings.yaml -s templates/restore.yaml",
        "guide.yaml -f drill.yaml",
        "values.yaml -f drill.yaml --set drill.storage.size=,drill.deployments={Shop_EU,shop-eu}",
        "values.yaml --set recovery.mode=drill",
        "values.yaml --set recovery.mode=run",
    ] {
        plane.write("all.yaml", plane.helm("template prod", &format!("-f {values}")).await?)?;
        plane.kubectl(&format!("{VALIDATE} -f all.yaml")).await?;
    }
    a_drill_ends_before_the_next(&plane).await?;
    let rendered = plane
        .helm("template prod", "-f values.yaml --set recovery.mode=drill")
        .await?;
    ensure!(!rendered.contains("hush"), "a password is readable");
    for object in rendered.split("\n---").filter(|object| object.contains("\nkind: ")) {
        let object: Value = serde_saphyr::from_str(object)?;
        let (own, pod) = (&object["metadata"], &object["spec"]["template"]);
        ensure!(
            own["labels"]["team"] == "dba" && own["annotations"]["owner"] == "dba",
            "{own}"
        );
        let (labels, container) = (&pod["metadata"]["labels"], &pod["spec"]["containers"][0]);
        let has_all = labels["azure.workload.identity/use"] == "true"
            && labels["app.kubernetes.io/name"] == "prod-headwater"
            && pod["metadata"]["annotations"]["mesh/inject"] == "false"
            && pod["spec"]["priorityClassName"] == "system-cluster-critical"
            && container["imagePullPolicy"] == "Always"
            && container["image"].to_string().contains("headwater@sha256:");
        ensure!(pod.is_null() || has_all, "{pod}");
    }
    let shared =
        "store: {uri: 's3://b/p'}\nx-usual: &usual {user: backup, passwordSecret: {name: s, key: k}}\ndeployments:\n";
    let each = (0..500).map(|n| format!("  d{n}: {{<<: *usual, uri: 'mongodb://db{n}/'}}\n"));
    plane.write("many.yaml", shared.to_owned() + &each.collect::<String>())?;
    let many = plane.helm("template prod", "-f many.yaml").await?;
    ensure!(many.contains("passwordFile: d499.password"));
    plane.write("all.yaml", many)?;
    plane.kubectl(&format!("{VALIDATE} -f all.yaml")).await?;

    plane.helm("install prod", "-f guide.yaml").await?;
    for (change, advice) in [
        ("daemons.replicas=1", "cluster remove"),
        ("daemons.storage.size=30Gi", "--cascade=orphan"),
    ] {
        let upgraded = plane
            .helm("upgrade prod", &format!("-f guide.yaml --set {change}"))
            .await;
        let error = upgraded.err().context(change)?.to_string();
        ensure!(error.contains(advice), "{change}: {error}");
    }
    plane
        .helm(
            "upgrade prod",
            "-f guide.yaml --set daemons.replicas=1,daemons.allowScaleDown=true",
        )
        .await?;
    for (wrong, cause) in [
        ("store.uri=", "store.uri is missing"),
        ("store.uri=file:/backups", "needs a volume"),
        ("store.uri=s3://id:hush@bucket", "contains a password"),
        ("deployments.crm.uri=mongodb://u:hush@db", "use uriSecret"),
        ("deployments.crm.encrypt=true", "uriSecret"),
        ("image.digest=latest", "digest"),
        ("deployments.shop.retention.dayly=3", "dayly"),
        ("daemons.replicas=2", "replicas"),
        ("settingsFromSecret=true", "would ignore"),
        ("drill.image= -f drill.yaml", "drill.image is missing"),
        ("restore.at=latest -f restore.yaml", "fixed point in time"),
        ("restore.sharded=false -f restore.yaml", "restore.sharded=true"),
        ("restore.members.sh1.claims[0]=data-cfg-0 -f restore.yaml", "twice"),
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

/// The values end with a line feed, as those of `echo` do.
fn source_secret(uri: &str, password: &str) -> Value {
    json!({ "uri": uri, "user": "backup\n", "password": format!("{password}\n") })
}

/// A control plane with the Secrets and the claim that `values.yaml` names, and a source.
async fn prepared(env: &TestEnvironment) -> Result<(ControlPlane, ReplicaSet)> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    create_user(source.client()).await?;
    Ok((prepared_for(env, &source.uri()).await?, source))
}

async fn create_user(client: &mongodb::Client) -> Result<()> {
    let login = doc! { "createUser": "backup", "pwd": SECRET, "roles": ["backup", "clusterMonitor"] };
    client.database("admin").run_command(login).await?;
    Ok(())
}

async fn create_claim(plane: &ControlPlane, name: &str) -> Result<()> {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name },
        "spec": { "accessModes": ["ReadWriteMany"], "resources": { "requests": { "storage": "1Gi" } } },
    });
    plane.write("claim.json", claim)?;
    plane.kubectl("create -f claim.json").await.map(drop)
}

async fn prepared_for(env: &TestEnvironment, uri: &str) -> Result<ControlPlane> {
    let mut plane = control_plane(env).await?;
    plane.start_controllers()?;
    secret(&plane, "source", source_secret(uri, SECRET)).await?;
    let program = env.headwater()?;
    let new_key = async |kind: &str| program.json(&["key", "new", "--kind", kind]).await;
    let admin = new_key("api").await?;
    plane.write("admin.key", admin.as_str().context("no key")?)?;
    let keys = json!({ "cluster.key": new_key("cluster").await?, "master.keys": new_key("master").await?, "admin.key": admin });
    secret(&plane, "keys", keys).await?;
    secret(
        &plane,
        "prod-headwater-agent",
        json!({ "agent.key": new_key("api").await? }),
    )
    .await?;
    secret(
        &plane,
        "prod-headwater-apply",
        json!({ "operator.key": new_key("api").await? }),
    )
    .await?;
    plane
        .kubectl("create secret generic tls --from-file=tls.crt=server.pem,tls.key=server.key,ca.crt=ca.pem")
        .await?;
    create_claim(&plane, "backups").await?;
    Ok(plane)
}

fn node<'a>(plane: &'a ControlPlane, program: &'a Headwater) -> Result<Node<'a>> {
    Ok(Node {
        plane,
        binary: program.binary(),
        name: "prod-headwater",
        ports: [free_port()?, free_port()?, free_port()?],
    })
}

/// Does the work of a kubelet for a new release, and nothing else: no command is run in a pod to set it up.
async fn bring_up(env: &TestEnvironment, node: &Node<'_>) -> Result<(Headwater, Vec<Process>)> {
    let mut pods = node.pods("daemon", 3).await?;
    pods.extend(node.pods("agent", 2).await?);
    pods.extend(node.pods("watch", 1).await?);
    let mut running = pods.iter().map(pods::Pod::start).collect::<Result<Vec<_>>>()?;
    let admin = node.plane.directory.join("admin.key").display().to_string();
    let user = pods[0].enter(env.headwater()?).with_env("HEADWATER_KEY_FILE", &admin);
    until("the supplied key", || async { Ok(user.json(&["status"]).await.ok()) }).await?;
    let take = ["snapshot", "take", "default", "--wait"];
    until("a snapshot", || async { Ok(user.json(&take).await.ok()) }).await?;
    for (pod, process) in pods.iter().zip(&mut running) {
        ensure!(process.ended()?.is_none(), "a pod has ended");
        node.report_ready(pod).await?;
    }
    node.job("apply").await?;
    Ok((user, running))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs, upgrades and recovers a release, which takes over a minute"]
async fn a_release_backs_up_and_is_recovered_after_the_loss_of_its_volumes() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (plane, source) = prepared(&env).await?;
    let program = env.headwater()?;
    let node = node(&plane, &program)?;

    let install = plane.helm("install prod", "-f values.yaml --wait --wait-for-jobs --timeout=1h");
    let (_, (user, mut running)) = tokio::try_join!(install, bring_up(&env, &node))?;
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

    // No Job runs for a rollback that `kubectl apply` does, or for a changed Secret.
    plane.client("helm", "rollback prod 1").await?;
    let password = format!("{SECRET}@2");
    let rotate = doc! { "updateUser": "backup", "pwd": &password };
    source.client().database("admin").run_command(rotate).await?;
    secret(&plane, "source", source_secret(&source.uri(), &password)).await?;
    node.pods("watch", 1).await?;
    let is_back = |schedule: &Value| (schedule["daily_snapshot_retention_days"] == 14).then_some(());
    user.until("the former retention", &["schedule", "show"], is_back)
        .await?;
    running[3].kill()?;
    running[4].kill()?;
    for agent in node.pods("agent", 2).await? {
        running.push(agent.start()?);
    }
    until_stored(&user, source.mark("with the new password").await?).await?;

    let over_live_volumes = plane
        .helm("upgrade prod", "-f values.yaml --set recovery.mode=run")
        .await;
    ensure!(over_live_volumes.is_err_and(|error| error.to_string().contains("state-prod-headwater-0")));

    drop(running);
    plane.client("helm", "uninstall prod").await?;
    plane
        .kubectl("delete pvc -l app.kubernetes.io/name=prod-headwater")
        .await?;
    for component in ["daemon", "agent", "apply", "watch", "recovery"] {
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
    let again = plane.client("helm", "rollback prod").await;
    let error = again.err().context("Helm rolled back into the recovery")?.to_string();
    ensure!(error.contains("stops all daemons"), "{error}");
    ensure!(plane.get("statefulset prod-headwater").await?["spec"]["replicas"] == 3);
    plane.client("helm", "rollback prod 2").await?;
    plane.helm("upgrade prod", "-f values.yaml").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a control plane with its controllers, and six pods"]
async fn rendered_manifests_back_up_after_one_kubectl_apply() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (plane, _source) = prepared(&env).await?;
    let program = env.headwater()?;
    let node = node(&plane, &program)?;
    plane.write("all.yaml", plane.helm("template prod", "-f values.yaml").await?)?;
    plane.kubectl("apply -f all.yaml").await?;
    let (user, _running) = bring_up(&env, &node).await?;
    ensure!(user.json(&["schedule", "show"]).await?["yearly_snapshot_retention_years"] == 7);
    plane.kubectl("apply -f all.yaml").await?;
    a_drill_is_verified(&node, &user).await
}

/// The deadline of the CronJob follows from its schedule. Its options are those that an image of 0.5.0 knows.
async fn a_drill_ends_before_the_next(plane: &ControlPlane) -> Result<()> {
    let released = std::fs::read_to_string(super::workspace().join("tests/interfaces/0.5.0/commands.txt"))?;
    for (schedule, chosen, hours) in [
        ("0 3 * * 0", 0, 168),
        ("@daily", 0, 24),
        ("30 */6 * * *", 0, 6),
        ("0 3 * * MON-FRI", 0, 24),
        ("0 3 * * 1,4", 0, 84),
        ("0 3 1 * *", 0, 28 * 24),
        ("@every 90h", 0, 168),
        ("0 3 * * 0", 3599, 1),
    ] {
        let drill = json!({ "schedule": schedule, "deadlineSeconds": chosen });
        plane.write("schedule.yaml", json!({ "drill": drill }))?;
        let values = "-f values.yaml -f drill.yaml -f schedule.yaml -s templates/drill.yaml";
        let rendered: Value = serde_saphyr::from_str(&plane.helm("template prod", values).await?)?;

        let job = &rendered["spec"]["jobTemplate"]["spec"];
        let deadline = job["activeDeadlineSeconds"].as_u64().context("no deadline")?;
        ensure!(
            (hours * 3500..hours * 3600).contains(&deadline),
            "{schedule}: {deadline}"
        );

        let arguments = job["template"]["spec"]["containers"][0]["args"].as_array();
        for argument in arguments.context("no arguments")?.iter().filter_map(Value::as_str) {
            let name = argument.split('=').next().unwrap_or_default();
            ensure!(!name.starts_with("--") || released.contains(name), "{name}");
        }
    }
    Ok(())
}

/// Runs the CronJob once, with a key that may only restore.
async fn a_drill_is_verified(node: &Node<'_>, user: &Headwater) -> Result<()> {
    let plane = node.plane;
    let key = plane.directory.join("restorer.key").display().to_string();
    user.json(&["access", "create", "drill", "--role", "restorer", "--to", &key])
        .await?;
    plane
        .kubectl("create secret generic prod-headwater-drill --from-file=restorer.key")
        .await?;

    // The pod runs as a local process, so this variable stands for the programs of its image.
    let programs = xtask::mongod::install(&xtask::mongod::default_release())?;
    let path = json!({ "name": "PATH", "value": format!("{}:/usr/bin:/bin", programs.display()) });
    // The path of the pod's local directory is too long for a socket.
    let temporary = json!({ "name": "TMPDIR", "value": std::env::temp_dir() });
    let drill = json!({ "deployments": ["default"], "image": "drill", "env": [path, temporary] });
    plane.write("drill.yaml", json!({ "drill": drill }))?;
    let rendered = plane
        .helm("template prod", "-f values.yaml -f drill.yaml -s templates/drill.yaml")
        .await?;
    plane.write("all.yaml", rendered)?;
    plane.kubectl("create -f all.yaml").await?;
    plane
        .kubectl("create job now --from=cronjob/prod-headwater-drill-default")
        .await?;

    let report: Value = serde_json::from_str(&node.job("drill").await?)?;
    let last = &user.json(&["verify", "status"]).await?["last_verified_restore"];
    ensure!(last["restore"] == report["id"] && last["verdict"] == "equal", "{last}");
    let last = &user.json(&["verify", "status"]).await?["last_drill"];
    ensure!(last["restore"] == report["id"] && last["verdict"] == "passed", "{last}");

    plane.kubectl("delete job now --cascade=foreground").await?;
    plane
        .kubectl("create job differing --from=cronjob/prod-headwater-drill-default")
        .await?;
    node.report_exit(&node.pods("drill", 1).await?[0], "drill", 9).await?;
    plane
        .kubectl("wait --for=condition=failed --timeout=-1s job/differing")
        .await
        .map(drop)
}

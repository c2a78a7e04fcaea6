//! Runs the services of the Compose file as processes, with their commands and variables. Only addresses and mount points are
//! replaced.

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::until_complete;
use headwater_tests::{Process, ReplicaSetSpec, TestEnvironment, until};
use serde_json::Value;

use super::workspace;

#[tokio::test(flavor = "multi_thread")]
async fn the_services_of_the_compose_file_back_up() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let file: Value = serde_saphyr::from_str(&std::fs::read_to_string(
        workspace().join("packaging/compose/compose.yaml"),
    )?)?;
    let keys = env.new_folder("keys")?.display().to_string();
    let user = env
        .headwater()?
        .with_env("HEADWATER_KEY_FILE", &format!("{keys}/admin.key"));
    for (kind, name) in [("master", "master.keys"), ("api", "admin.key"), ("api", "agent.key")] {
        ensure!(file["secrets"][name]["file"] == format!("keys/{name}"));
        user.json(&["key", "new", "--kind", kind, "--to", &format!("{keys}/{name}")])
            .await?;
    }
    let (address, mut running) = (format!("127.0.0.1:{}", user.port()), Vec::new());
    for (name, service) in file["services"].as_object().context("no services")? {
        ensure!(service["image"] == concat!("headwater:", env!("CARGO_PKG_VERSION")));
        let volume = env.new_folder(name)?.display().to_string();
        let mut text = service
            .to_string()
            .replace("/var/lib/headwater", &volume)
            .replace("daemon:7480", &address);
        for secret in service["secrets"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
        {
            text = text.replace(&format!("/run/secrets/{secret}"), &format!("{keys}/{secret}"));
        }
        ensure!(!text.contains("/run/secrets"), "{name} lacks a secret");
        let service: Value = serde_json::from_str(&text)?;
        let mut command = user.command(serde_json::from_value::<Vec<String>>(service["command"].clone())?);
        let variables = service["environment"].as_object().into_iter().flatten();
        command.envs(variables.filter_map(|(name, value)| Some((name, value.as_str()?))));
        // The image has these defaults.
        command
            .env("HEADWATER_NODE_DIR", &volume)
            .env("HEADWATER_NET_LISTEN", &address);
        running.push(Process::start(name, &mut command)?);
    }
    until("the supplied key", || async { Ok(user.json(&["status"]).await.ok()) }).await?;
    let added = user
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    ensure!(added["encryption"].is_object(), "{added}");
    until_complete(&user).await
}

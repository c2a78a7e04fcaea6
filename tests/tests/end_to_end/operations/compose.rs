//! Runs the services of the Compose files as processes, with their commands and variables. Only addresses and mount points are
//! replaced.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::until_complete;
use headwater_tests::{Process, ReplicaSetSpec, S3, TestEnvironment, s3, until};
use serde_json::Value;

use super::manual::service::interpolated;
use super::standalone::{continues, initiate, origin, with_root_password};
use super::{SECRET, bucket_credentials, private_file, workspace};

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

/// The command of a service, with its variables.
fn command_of(service: &Value, entry_point: &Path) -> Result<Command> {
    let mut command = Command::new(entry_point);
    command.args(serde_json::from_value::<Vec<String>>(service["command"].clone())?);
    command.envs(serde_json::from_value::<BTreeMap<String, String>>(
        service["environment"].clone(),
    )?);
    Ok(command)
}

/// On existing data, the entry point of MongoDB's image only starts the server. The driver sends the command of mongosh.
#[tokio::test(flavor = "multi_thread")]
async fn the_compose_file_for_one_server_converts_a_standalone_and_backs_it_up() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (mut server, bucket) = tokio::try_join!(with_root_password(&env), S3::start())?;
    server.stop().await?;
    let user = env.headwater()?;
    let read = |name: &str| std::fs::read_to_string(workspace().join("packaging/compose/one-server").join(name));

    let settings = env.new_folder("settings")?;
    let endpoint = format!("endpoint=http://127.0.0.1:{}", bucket.port());
    let text = read("settings/headwater.yaml")?
        .replace("BUCKET", s3::BUCKET)
        .replace("region=eu-central-1", &endpoint);
    let config = private_file(&settings, "headwater.yaml", &text)?;
    bucket_credentials(&settings)?;
    user.json(&["key", "new", "--to", &format!("{}/master.keys", settings.display())])
        .await?;

    let mongod = xtask::mongod::install(&server.spec().release)?.join("mongod");
    let mongod = format!(
        "{mongod:?} --auth --dbpath /data/db --nounixsocket --port {} --logpath {:?}",
        server.port(),
        server.log()
    );
    let text = interpolated(&read("compose.yaml")?, SECRET)?
        .replace("docker-entrypoint.sh mongod", &mongod)
        .replace("mongo:27017", &server.address())
        .replace("/data/db", &server.data().to_string_lossy())
        .replace("/etc/headwater", &settings.to_string_lossy())
        .replace("/var/lib/headwater", &user.node_folder().to_string_lossy());
    let file: Value = serde_saphyr::from_str(&text)?;
    let services = &file["services"];
    ensure!(services["headwater"]["image"] == concat!("headwater:", env!("CARGO_PKG_VERSION")));

    // The second containers find the volumes of the first.
    let mut first_origin = None;
    for _ in 0..2 {
        let _mongo = Process::start("mongo", &mut command_of(&services["mongo"], Path::new("env"))?)?;
        let mut command = command_of(&services["headwater"], user.binary())?;
        command
            .env("HEADWATER_NET_LISTEN", format!("127.0.0.1:{}", user.port()))
            .env_remove("XDG_STATE_HOME");
        let mut quickstart = Process::start("headwater", &mut command)?;
        if first_origin.is_none() {
            initiate(&server, &text).await?;
        }

        let shown = until("the deployment", || async {
            Ok(user.json(&["deployment", "show", "default"]).await.ok())
        });
        ensure!(shown.await?["encryption"].is_object());
        continues(&user, &server).await?;
        let found = origin(&user).await?;
        assert_eq!(*first_origin.get_or_insert(found.clone()), found);
        ensure!(quickstart.stop().await?.success());
    }

    let kit = format!("{}/kit", env.path().display());
    let saved = user
        .json(&["key", "export", "--config", &config, "--to-dir", &kit])
        .await?;
    ensure!(saved["files"].to_string().contains("master.keys"), "{saved}");
    Ok(())
}

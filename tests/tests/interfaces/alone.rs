//! Daemons without a database to back up: their settings, variables and flags, and commands on their stores.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use headwater_config::keys::{KEYS, variable};
use headwater_tests::{Authority, Ended, Headwater, Process, until};
use serde_json::{Value, json};

use crate::settings;

/// The programs of a test, in one folder.
pub struct Place {
    /// The folder.
    pub folder: PathBuf,
    /// Provides the address and runs the commands.
    pub headwater: Headwater,
}

impl Place {
    /// Prepares an empty folder.
    pub fn new(folder: &Path) -> Result<Place> {
        std::fs::create_dir_all(folder)?;
        let headwater = Headwater::find(folder.to_owned())?;
        Ok(Place {
            folder: folder.to_owned(),
            headwater,
        })
    }

    /// A path in the folder.
    pub fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// The address that its daemon listens on.
    pub fn address(&self) -> String {
        self.headwater.service().replace("http://", "")
    }

    /// Starts a program that logs in JSON.
    fn start(&self, role: &str, arguments: &[&str]) -> Result<Process> {
        self.start_with(role, arguments, &[])
    }

    fn start_with(&self, role: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Result<Process> {
        let mut command = self.headwater.command(arguments);
        command.envs(variables.iter().copied());
        command
            .args(["--log-format", "json"])
            .stderr(File::create(self.path(role))?);
        // The program must get its options from arguments and the settings file only.
        for variable in ["HEADWATER_SERVICE", "HEADWATER_KEY_FILE"] {
            command.env_remove(variable);
        }
        Process::start(role, &mut command)
    }

    /// Runs a command with this service, and the key in a daemon's folder.
    async fn ask(&self, service: &str, dir: &str, arguments: &[&str]) -> Result<Ended> {
        let key = format!("{dir}/admin.key");
        let mut command = self.headwater.command(arguments);
        command.args(["--service", service, "--key-file", &key, "--output", "json"]);
        Headwater::end(command).await
    }

    /// Repeats the command until it succeeds.
    async fn until_answered(&self, service: &str, dir: &str, arguments: &[&str]) -> Result<Value> {
        until("a daemon that answers", || async {
            let ended = self.ask(service, dir, arguments).await?;
            Ok(if ended.code == 0 {
                Some(serde_json::from_str(&ended.stdout)?)
            } else {
                None
            })
        })
        .await
        .with_context(|| std::fs::read_to_string(self.path("daemon.log")).unwrap_or_default())
    }
}

/// Checks that every line of a log is a JSON document.
fn require_json_lines(file: &str) -> Result<()> {
    let log = std::fs::read_to_string(file)?;
    ensure!(!log.is_empty(), "{file} is empty");
    for line in log.lines() {
        let line: Value = serde_json::from_str(line).with_context(|| format!("{file}: {line}"))?;
        ensure!(line["level"].is_string(), "{line}");
    }
    Ok(())
}

/// A daemon gets all its options from a settings file. Then its store is inspected, and after its end recovered into a new
/// cluster. Returns the output of the recovery.
pub async fn configured_by_a_settings_file(place: &Place) -> Result<Value> {
    let address = place.address();
    let (dir, store, key, script) = (
        place.path("node"),
        place.path("store"),
        place.path("shared.key"),
        place.path("keys.sh"),
    );
    let (oplog, sync) = (place.path("oplog"), place.path("sync"));
    std::fs::write(&key, "ab".repeat(32))?;
    std::fs::write(
        &script,
        format!(
            "test \"$HEADWATER_MASTER_KEY_NAME\" = vault && echo {}\n",
            "0a".repeat(32)
        ),
    )?;
    let config = place.path("headwater.yaml");
    let text = format!(
        "node:\n  dir: {dir}\nnet:\n  listen: {address}\n  advertise: localhost:{port}\ncluster:\n  keyFile: {key}\n\
         store:\n  uri: file:{store}\n  oplogUri: file:{oplog}\n  syncUri: file:{sync}\n\
         encryption:\n  masterKeyCommand: sh {script}\n  masterKey: vault\n",
        port = address.rsplit(':').next().unwrap_or_default()
    );
    std::fs::write(&config, text)?;
    let mut daemon = place.start("daemon.log", &["daemon", "--config", &config])?;
    let service = format!("http://{address}");
    let cluster = place.until_answered(&service, &dir, &["cluster", "status"]).await?;
    ensure!(
        cluster["nodes"][0]["address"]
            .as_str()
            .is_some_and(|shown| shown.starts_with("localhost:")),
        "{cluster}"
    );
    let add = [
        "deployment",
        "add",
        "shop",
        "--uri",
        &format!("mongodb://{address}/"),
        "--encrypt",
    ];
    let added = place.until_answered(&service, &dir, &add).await?;
    ensure!(added["encryption"]["master_key"] == "vault", "{added}");
    let kept = std::fs::read_to_string(Path::new(&dir).join("cluster.key"))?;
    ensure!(kept.trim() == "ab".repeat(32), "cluster.keyFile does nothing");
    for folder in [&store, &oplog, &sync] {
        ensure!(Path::new(folder).is_dir(), "{folder} is not used");
    }

    // Another daemon joins, with variables only.
    let second = Place::new(&place.folder.join("second"))?;
    let (its_address, its_dir) = (second.address(), second.path("node"));
    let uri = |folder: &str| format!("file:{folder}");
    let variables = [
        ("HEADWATER_CLUSTER_JOIN", address.as_str()),
        ("HEADWATER_CLUSTER_KEY_FILE", &key),
        ("HEADWATER_NODE_DIR", &its_dir),
        ("HEADWATER_NET_LISTEN", &its_address),
        ("HEADWATER_STORE_URI", &uri(&store)),
        ("HEADWATER_STORE_OPLOG_URI", &uri(&oplog)),
        ("HEADWATER_STORE_SYNC_URI", &uri(&sync)),
    ];
    let mut joined = second.start_with("daemon.log", &["daemon"], &variables)?;
    let nodes = until("a second node", || async {
        let cluster = place.until_answered(&service, &dir, &["cluster", "status"]).await?;
        Ok(cluster["nodes"]
            .as_array()
            .filter(|nodes| nodes.len() == 2 && nodes[1]["voter"] == true)
            .cloned())
    })
    .await?;
    ensure!(nodes[1]["address"] == its_address.as_str(), "{nodes:?}");
    let left = place
        .until_answered(
            &service,
            &dir,
            &["cluster", "remove", &nodes[1]["id"].to_string(), "--yes"],
        )
        .await?;
    ensure!(left["nodes"].as_array().map(Vec::len) == Some(1), "{left}");
    joined.stop().await?;

    // An agent stores its id in the given file.
    let (id, agent_key) = (place.path("own.id"), format!("{dir}/agent.key"));
    let agent = [
        "agent",
        "--service",
        &service,
        "--key-file",
        &agent_key,
        "--id-file",
        &id,
    ];
    let mut agent = place.start("agent.log", &agent)?;
    until("the agent's id", || async {
        Ok(Path::new(&id).is_file().then_some(()))
    })
    .await?;
    until("the agent's log", || async {
        Ok((std::fs::metadata(place.path("agent.log"))?.len() > 0).then_some(()))
    })
    .await?;
    agent.stop().await?;
    let look = async |arguments: &[&str]| -> Result<Value> {
        let ended = place.headwater.run([arguments, &["--output", "json"]].concat()).await?;
        serde_json::from_str(&ended.stdout).with_context(|| format!("{arguments:?}: {ended:?}"))
    };
    let elsewhere = format!("file:{}", place.path("elsewhere"));
    let moved = look(&[
        "store",
        "move",
        "--config",
        &config,
        "--to-sync",
        &elsewhere,
        "--dry-run",
    ])
    .await?;
    ensure!(moved["settings"]["syncUri"] == elsewhere.as_str(), "{moved}");
    let again = place.path("again");
    let recover = [
        "cluster", "recover", "--config", &config, "--dir", &again, "--listen", &address,
    ];
    let dry = [&recover[..], &["--dry-run"]].concat();
    // The store knows a deployment about a second later than the daemon.
    let planned = until("a store that knows its deployment", || async {
        Ok(look(&dry).await.ok())
    })
    .await?;
    ensure!(
        planned["done"] == false && !Path::new(&again).join("admin.key").exists(),
        "{planned}"
    );
    daemon.stop().await?;
    require_json_lines(&place.path("daemon.log"))?;
    require_json_lines(&place.path("agent.log"))?;
    let done = look(&[&recover[..], &["--yes", "--force"]].concat()).await?;
    ensure!(
        done["done"] == true && Path::new(&again).join("admin.key").is_file(),
        "{done}"
    );
    Ok(done)
}

/// A daemon gets all its options from flags, including TLS.
pub async fn configured_by_flags(place: &Place) -> Result<()> {
    let authority = Authority::new(&place.folder)?;
    let (certificate, ca) = (authority.sign("node")?, authority.file().display().to_string());
    let (cert, key) = (
        certificate.cert.display().to_string(),
        certificate.key.display().to_string(),
    );
    let (dir, store, keys, shared) = (
        place.path("node"),
        place.path("store"),
        place.path("master.keys"),
        place.path("shared.key"),
    );
    std::fs::write(&keys, place.headwater.run(["key", "new", "held"]).await?.stdout)?;
    std::fs::write(&shared, "cd".repeat(32))?;
    let address = place.address();
    let daemon = [
        "daemon",
        "--init",
        "--dir",
        &dir,
        "--listen",
        &address,
        "--advertise",
        &address,
        "--store",
        &format!("file:{store}"),
        "--cluster-key",
        &shared,
        "--master-key-file",
        &keys,
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--ca-file",
        &ca,
    ];
    let mut daemon = place.start("daemon.log", &daemon)?;
    let service = format!("https://{address}");
    let add = [
        "deployment",
        "add",
        "shop",
        "--uri",
        &format!("mongodb://{address}/"),
        "--encrypt",
        "--ca-file",
        &ca,
    ];
    let added = place.until_answered(&service, &dir, &add).await?;
    ensure!(added["encryption"]["master_key"] == "held", "{added}");
    let kept = std::fs::read_to_string(Path::new(&dir).join("cluster.key"))?;
    ensure!(Path::new(&store).is_dir() && kept.trim() == "cd".repeat(32));
    let stranger = place.ask(&service, &dir, &["status"]).await?;
    ensure!(
        stranger.code == 7 && stranger.stderr.contains("--ca-file"),
        "{stranger:?}"
    );
    // The authority may also be one of the system's.
    let (authorities, admin) = (place.path("authorities"), format!("{dir}/admin.key"));
    std::fs::create_dir(&authorities)?;
    std::fs::copy(&ca, Path::new(&authorities).join("own.pem"))?;
    let mut status = place
        .headwater
        .command(["status", "--service", &service, "--key-file", &admin]);
    status.env("SSL_CERT_DIR", &authorities);
    let trusting = Headwater::end(status).await?;
    ensure!(trusting.code == 0, "{trusting:?}");
    daemon.stop().await?;
    Ok(())
}

/// The first daemon of a common list begins the cluster. Its only alert fails `status --check --unacknowledged` until it is
/// acknowledged.
pub async fn bootstrapped(place: &Place) -> Result<()> {
    let (address, dir, key) = (place.address(), place.path("node"), place.path("shared.key"));
    std::fs::write(&key, "ef".repeat(32))?;
    let store = format!("file:{}", place.path("store"));
    let daemon = [
        "daemon",
        "--bootstrap",
        "--join",
        &address,
        "--listen",
        &address,
        "--dir",
        &dir,
        "--cluster-key",
        &key,
        "--store",
        &store,
    ];
    let mut daemon = place.start("daemon.log", &daemon)?;
    let service = format!("http://{address}");
    let cluster = place.until_answered(&service, &dir, &["cluster", "status"]).await?;
    ensure!(cluster["nodes"][0]["address"] == address.as_str(), "{cluster}");

    let add = json!({ "name": "shop", "uri": format!("mongodb://{address}/") });
    place
        .headwater
        .json_by_http("POST /api/v1/deployments", "admin.key", Some(&add))
        .await?;
    place.headwater.json(&["deployment", "stop", "shop"]).await?;
    let is_open = |alerts: &Value| (alerts[0]["id"] == "stopped:shop" && alerts[1].is_null()).then_some(());
    place.headwater.until("an alert", &["alerts", "list"], is_open).await?;
    let check = ["status", "--check", "--unacknowledged"];
    let before = place.headwater.run(check).await?;
    place.headwater.json(&["alerts", "ack", "stopped:shop"]).await?;
    let (after, all) = (
        place.headwater.run(check).await?,
        place.headwater.run(&check[..2]).await?,
    );
    ensure!(
        [before.code, after.code, all.code] == [11, 0, 11],
        "{before:?}\n{after:?}\n{all:?}"
    );
    daemon.stop().await?;
    Ok(())
}

/// An invalid value is refused with the name of its setting, whether it comes from the file or from the environment.
pub async fn every_setting_is_read(place: &Place) -> Result<()> {
    let wrong = "no such value";
    let choosy = KEYS.into_iter().filter(|key| !settings::takes(*key, wrong));
    let choosy: Vec<_> = choosy.collect();
    ensure!(choosy.len() > 15, "only {} settings refuse anything", choosy.len());
    let (dir, config, address) = (place.path("none"), place.path("wrong.yaml"), place.address());
    for (key, name) in choosy
        .into_iter()
        .flat_map(|key| settings::names(key).map(move |name| (key, name)))
    {
        let mut text = String::new();
        for (depth, part) in name.split('.').enumerate() {
            text += &format!("\n{}{part}:", "  ".repeat(depth));
        }
        std::fs::write(&config, format!("{text} {wrong}\n"))?;
        let mut by_file = place.headwater.command(["daemon", "--config", &config]);
        by_file.env_remove(variable(key.path));
        let mut by_variable = place.headwater.command(["daemon"]);
        by_variable.env(variable(name), wrong);
        for command in [&mut by_file, &mut by_variable] {
            // If the value were accepted by mistake, the daemon must not use the default folder or port, which others may
            // use.
            for (flag, path, value) in [("--dir", "node.dir", &dir), ("--listen", "net.listen", &address)] {
                if key.path != path {
                    command.args([flag, value]);
                }
            }
        }
        for command in [by_file, by_variable] {
            let ended = tokio::time::timeout(Duration::from_secs(60), Headwater::end(command)).await;
            let ended = ended.with_context(|| format!("{} is not read", key.path))??;
            ensure!(
                ended.code == 2 && ended.stderr.contains(key.path),
                "{}: {ended:?}",
                key.path
            );
        }
    }
    Ok(())
}

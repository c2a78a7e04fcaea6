//! Permissions of API keys, with real keys and real connections.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bson::{Bson, Document, doc};
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::until_complete;
use headwater_tests::{Authority, Ended, Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, ThreeDaemons};
use serde_json::Value;

/// The exit code for a refused key.
const AUTH: i32 = 6;

async fn source(env: &TestEnvironment) -> Result<ReplicaSet> {
    let spec = ReplicaSetSpec::single().not_replayable();
    let source = env.replica_set(spec).await?;
    fill(&source).await?;
    Ok(source)
}

async fn fill(source: &ReplicaSet) -> Result<()> {
    let items: mongodb::Collection<Document> = source.client().database("shop").collection("items");
    items.insert_many((0..200).map(|n| doc! { "_id": n })).await?;
    Ok(())
}

/// Creates a key, and stores it in a file.
async fn key(headwater: &Headwater, name: &str, what: &[&str]) -> Result<PathBuf> {
    let made = headwater.run(["access", "create", name].iter().chain(what)).await?;
    ensure!(made.code == 0, "{}", made.stderr);
    let key = made.stdout.trim();
    ensure!(key.starts_with("hw_") && key.len() == 76, "{key}");
    let file = headwater.folder().join(format!("{name}.key"));
    std::fs::write(&file, key)?;
    Ok(file)
}

async fn run_as(headwater: &Headwater, key: &Path, arguments: &[&str]) -> Result<Ended> {
    let mut command = headwater.command(arguments);
    command.env("HEADWATER_KEY_FILE", key);
    Headwater::end(command).await
}

/// Requires that a command is refused because of its key, with this reason.
async fn refused(headwater: &Headwater, key: &Path, arguments: &[&str], reason: &str) -> Result<()> {
    let ended = run_as(headwater, key, arguments).await?;
    let right = ended.code == AUTH && ended.stderr.contains(reason);
    ensure!(
        right,
        "{arguments:?} ended with {}: {}{}",
        ended.code,
        ended.stdout,
        ended.stderr
    );
    Ok(())
}

async fn done(headwater: &Headwater, key: &Path, arguments: &[&str]) -> Result<Value> {
    let arguments = [arguments, &["--output", "json"]].concat();
    let ended = run_as(headwater, key, &arguments).await?;
    ensure!(
        ended.code == 0,
        "{arguments:?} ended with {}: {}",
        ended.code,
        ended.stderr
    );
    Ok(serde_json::from_str(&ended.stdout)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_opens_what_is_its_and_a_restore_is_a_right_of_its_own() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    let uri = source.uri();
    for name in ["default", "other"] {
        headwater.json(&["deployment", "add", name, "--uri", &uri]).await?;
    }
    let agent = key(&headwater, "agent-default", &["--agent", "--deployment", "default"]).await?;
    headwater.start_agent_with_key(&agent)?;
    until_complete(&headwater).await?;

    let viewer = key(&headwater, "viewer", &["--role", "viewer"]).await?;
    let operator = key(&headwater, "operator", &["--role", "operator"]).await?;
    let restorer = key(
        &headwater,
        "restorer",
        &["--role", "restorer", "--deployment", "default"],
    )
    .await?;
    let stranger = key(&headwater, "stranger", &["--role", "restorer", "--deployment", "other"]).await?;
    let out = env.new_folder("out")?;
    let to = |name: &str| out.join(name).display().to_string();
    let restore = |to: &str| ["restore", "default", "--at", "latest", "--yes", "--to-dir", to].map(str::to_owned);

    // An agent's key gives no access to the API of users.
    for arguments in [&["status"][..], &["deployment", "list"], &["access", "list"]] {
        refused(&headwater, &agent, arguments, "is not allowed to").await?;
    }
    // A viewer cannot change or restore anything.
    done(&headwater, &viewer, &["status"]).await?;
    refused(
        &headwater,
        &viewer,
        &["snapshot", "take", "default"],
        "not allowed to change backups: its role is viewer",
    )
    .await?;
    let by_viewer = restore(&to("viewer"));
    let by_viewer: Vec<&str> = by_viewer.iter().map(String::as_str).collect();
    refused(
        &headwater,
        &viewer,
        &by_viewer,
        "not allowed to restore: its role is viewer",
    )
    .await?;
    // An operator can neither restore nor create keys.
    done(&headwater, &operator, &["snapshot", "take", "default"]).await?;
    refused(
        &headwater,
        &operator,
        &by_viewer,
        "not allowed to restore: its role is operator",
    )
    .await?;
    refused(&headwater, &operator, &["access", "list"], "not allowed to read keys").await?;
    // A restorer can restore deployments that the key is for.
    let by_restorer = restore(&to("restorer"));
    let by_restorer: Vec<&str> = by_restorer.iter().map(String::as_str).collect();
    done(&headwater, &restorer, &by_restorer).await?;
    let size = std::fs::metadata(out.join("restorer/shop/items.bson"))?.len();
    ensure!(size > 200 * 10, "{size} bytes came back");
    refused(
        &headwater,
        &restorer,
        &["deployment", "stop", "default"],
        "not allowed to change backups",
    )
    .await?;
    refused(
        &headwater,
        &stranger,
        &by_viewer,
        "for other deployments, not for default",
    )
    .await?;
    refused(
        &headwater,
        &stranger,
        &["restores", "show", "1"],
        "for other deployments",
    )
    .await?;
    // A list contains only the deployments that the key is for.
    for (key, wanted) in [(&stranger, "other"), (&restorer, "default")] {
        let list = done(&headwater, key, &["deployment", "list"]).await?;
        let names: Vec<&str> = list
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|one| one["name"].as_str())
            .collect();
        ensure!(names == [wanted], "{list}");
    }
    let sets = |status: &Value| status["replica_sets"].as_array().map_or(0, Vec::len);
    let (theirs, all) = (
        done(&headwater, &stranger, &["status"]).await?,
        done(&headwater, &viewer, &["status"]).await?,
    );
    ensure!((sets(&theirs), sets(&all)) == (0, 1), "{theirs}\n{all}");
    ensure!(done(&headwater, &stranger, &["restores", "list"]).await? == Value::Array(Vec::new()));
    // The agent with a limited key never received the order for the other deployment, which contains a password.
    ensure!(
        headwater.json(&["status"]).await?["replica_sets"]
            .as_array()
            .map(Vec::len)
            == Some(1)
    );

    // The audit log has every action with the name of its key, restores included. Refused requests are not in it.
    let log = headwater.json(&["access", "log"]).await?;
    let entry = |key: &str, action: &str| -> Result<Value> {
        let entries = log.as_array().into_iter().flatten();
        let its: Vec<&Value> = entries
            .filter(|entry| entry["who"] == key && entry["what"] == action)
            .collect();
        match its.as_slice() {
            [entry] if entry["outcome"].is_string() => Ok((*entry).clone()),
            _ => bail!("{key}, {action}: {its:?} of {log}"),
        }
    };
    for what in ["restore start", "restore archive"] {
        let restore = entry("restorer", what)?;
        ensure!(restore["deployment"] == "default", "{restore}");
    }
    ensure!(entry("operator", "snapshot take")?["outcome"] == "done");
    ensure!(log.to_string().contains("done: key viewer, viewer"), "{log}");
    for absent in ["viewer", "stranger", "agent-default"] {
        let has_entry = log.as_array().into_iter().flatten().any(|entry| entry["who"] == absent);
        ensure!(!has_entry, "{absent} is in {log}");
    }
    let turned_away = std::fs::read_to_string(headwater.log("daemon"))?;
    ensure!(turned_away.contains("denied: ") && turned_away.contains("who=\"viewer\""));

    // Revoked and unknown keys are refused.
    headwater.json(&["access", "revoke", "viewer"]).await?;
    refused(&headwater, &viewer, &["status"], "unknown or revoked").await?;
    let list = headwater.json(&["access", "list"]).await?;
    ensure!(!list.to_string().contains("\"viewer\""), "{list}");
    let secret = std::fs::read_to_string(&restorer)?;
    let secret = secret.rsplit('_').next().unwrap_or_default();
    ensure!(!list.to_string().contains(secret), "a list shows a secret");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_daemons_an_agent_and_its_source_talk_by_tls_only() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let authority = Authority::new(&env.new_folder("authority")?)?;
    let next = Authority::new(&env.new_folder("next")?)?;
    let (certificate, database) = (authority.sign("node")?, authority.sign("database")?);
    // Both authorities are trusted, since one will replace the other.
    let believed = env.path().join("believed.pem");
    let both = std::fs::read_to_string(authority.file())? + &std::fs::read_to_string(next.file())?;
    std::fs::write(&believed, both)?;
    // The test's own client connects without TLS, which stays allowed; the agent uses TLS.
    let mut spec = ReplicaSetSpec::single().not_replayable();
    let ca = authority.file().display().to_string();
    let both = database.both.display().to_string();
    spec.mongod.arguments = [
        "--tlsMode",
        "preferTLS",
        "--tlsCertificateKeyFile",
        &both,
        "--tlsCAFile",
        &ca,
    ]
    .map(str::to_owned)
    .into();
    spec.mongod
        .arguments
        .push("--tlsAllowConnectionsWithoutCertificates".to_owned());
    let source = env.replica_set(spec).await?;
    fill(&source).await?;
    let uri = format!("{}&tls=true&tlsCAFile={ca}", source.uri());

    let mut trio = ThreeDaemons::start(env.headwater()?.with_tls(&believed, &certificate), 3).await?;
    let add = ["deployment", "add", "default", "--uri", &uri];
    trio.commands().json(&add).await?;
    let agent = key(
        trio.commands(),
        "agent-default",
        &["--agent", "--deployment", "default"],
    )
    .await?;
    trio.start_agent_with_key(0, &agent)?;
    trio.until_complete().await?;
    let secured: i64 = seen_by_tls(&source).await?;
    ensure!(secured > 0, "the source saw no connection with TLS");

    // In a cluster too, restoring needs its own permission, and every daemon knows the keys.
    let headwater = trio.commands();
    let viewer = key(headwater, "viewer", &["--role", "viewer"]).await?;
    let restorer = key(headwater, "restorer", &["--role", "restorer"]).await?;
    let to = env.new_folder("out")?.join("dump").display().to_string();
    let restore = ["restore", "default", "--at", "latest", "--yes", "--to-dir", &to];
    refused(
        headwater,
        &viewer,
        &restore,
        "not allowed to restore: its role is viewer",
    )
    .await?;
    done(headwater, &restorer, &restore).await?;
    ensure!(Path::new(&to).join("shop/items.bson").is_file());

    // A client with plain HTTP gets advice; a client without the authority's certificate trusts no daemon.
    for url in headwater.service().split(',') {
        let plain = url.replace("https://", "http://");
        let mut command = headwater.command(["status"]);
        command.env("HEADWATER_SERVICE", plain);
        let ended = Headwater::end(command).await?;
        ensure!(
            ended.code != 0 && ended.stderr.contains("requires TLS"),
            "{}",
            ended.stderr
        );
        let mut command = headwater.command(["status"]);
        command.env("HEADWATER_SERVICE", url).env_remove("HEADWATER_CA_FILE");
        let ended = Headwater::end(command).await?;
        ensure!(ended.code != 0 && !ended.stdout.contains("default"), "{}", ended.stderr);
    }

    // A restarted daemon reconnects to all others with TLS, and its replica sets were taken over.
    let owner = trio.owner().await?;
    trio.daemon(owner)?.kill()?;
    trio.until_moved_from(owner).await?;
    trio.start_daemon(owner).await?;
    trio.until_whole().await?;

    // A new certificate is used without a restart.
    let renewed = next.sign("node")?;
    std::fs::copy(&renewed.key, &certificate.key)?;
    std::fs::copy(&renewed.cert, &certificate.cert)?;
    for url in trio.commands().service().split(',') {
        until_with_backoff("the new certificate", || async {
            let mut command = trio.commands().command(["access", "list"]);
            command
                .env("HEADWATER_SERVICE", url)
                .env("HEADWATER_CA_FILE", next.file());
            let ended = Headwater::end(command).await?;
            Ok((ended.code == 0).then_some(()))
        })
        .await?;
    }
    trio.until_whole().await?;
    trio.require_running()
}

/// Number of connections with TLS that the source has received.
async fn seen_by_tls(source: &ReplicaSet) -> Result<i64> {
    let status = source
        .client()
        .database("admin")
        .run_command(doc! { "serverStatus": 1 })
        .await?;
    let seen = status.get_document("transportSecurity")?;
    let count = |version: &str| match seen.get(version) {
        Some(Bson::Int64(count)) => *count,
        Some(Bson::Int32(count)) => i64::from(*count),
        _ => 0,
    };
    Ok(["1.2", "1.3"].into_iter().map(count).sum())
}

/// Secrets that must not appear anywhere, each with its name.
struct Secrets(Vec<(&'static str, String)>);

impl Secrets {
    fn require_absent(&self, place: &str, text: &str) -> Result<()> {
        for (what, secret) in &self.0 {
            let Some(at) = text.find(secret.as_str()) else { continue };
            let line = text[..at].lines().count();
            bail!("{place} shows {what} in line {line} of {}", text.lines().count());
        }
        Ok(())
    }

    /// Checks the command lines of all processes that this user may see.
    fn require_absent_in_command_lines(&self) -> Result<()> {
        for entry in std::fs::read_dir("/proc")? {
            let path = entry?.path().join("cmdline");
            // Most entries are no processes, and a process may have ended since.
            let Ok(bytes) = std::fs::read(&path) else { continue };
            self.require_absent(&path.display().to_string(), &String::from_utf8_lossy(&bytes))?;
        }
        Ok(())
    }
}

/// A connection string with a user whose password must not appear. Logging in checks it, although the server requires no
/// login.
async fn uri_with_user(server: &ReplicaSet, password: &str, role: &str) -> Result<String> {
    let roles = [role, "clusterMonitor"].map(|role| doc! { "role": role, "db": "admin" });
    let user = doc! { "createUser": "keeper", "pwd": password, "roles": roles.to_vec() };
    server.client().database("admin").run_command(user).await?;
    let uri = server
        .uri()
        .replacen("mongodb://", &format!("mongodb://keeper:{password}@"), 1);
    Ok(uri + "&authSource=admin")
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_in_no_log_no_error_and_no_list_of_processes() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let target_spec = ReplicaSetSpec::single().not_replayable();
    let (source, target) = (source(&env).await?, env.replica_set(target_spec).await?);
    let mut secrets = Secrets(Vec::new());
    let mut secret = |what, value: String| {
        secrets.0.push((what, value.clone()));
        value
    };
    let from = uri_with_user(
        &source,
        &secret("the source's password", "rivermouth7341".into()),
        "backup",
    )
    .await?;
    let to = uri_with_user(&target, &secret("the target's password", "estuary9052".into()), "root").await?;
    let wrong = to.replace("estuary9052", &secret("a wrong password", "backwater6610".into()));

    let mut headwater = env.headwater()?.with_env("HEADWATER_LOG", "trace");
    headwater.start_daemon().await?;
    let restorer = key(&headwater, "restorer", &["--role", "restorer"]).await?;
    let of_agent = ["--agent", "--deployment", "default", "--deployment", "gone"];
    let agent = key(&headwater, "agent", &of_agent).await?;
    headwater.start_agent_with_key(&agent)?;
    let admin = headwater.node_folder().join("admin.key");
    for (what, file) in [
        ("the administrator's key", &admin),
        ("the cluster's key", &headwater.node_folder().join("cluster.key")),
        ("the restorer's key", &restorer),
        ("the agent's key", &agent),
    ] {
        let key = std::fs::read_to_string(file)?;
        let key = key.trim().rsplit('_').next().unwrap_or_default();
        ensure!(key.len() == 64, "{what} is too short to be looked for");
        secret(what, key.to_owned());
    }

    // Runs a command and checks its output and, while it runs, the command lines of all processes.
    let run = async |key: &Path, arguments: &[&str], uri: Option<(&str, &str)>| {
        let mut command = headwater.command(arguments);
        command.env("HEADWATER_LOG", "trace").env("HEADWATER_KEY_FILE", key);
        command.envs(uri);
        let mut ending = std::pin::pin!(Headwater::end(command));
        let ended = loop {
            secrets.require_absent_in_command_lines()?;
            let a_while = tokio::time::sleep(Duration::from_millis(20));
            tokio::select! {
                biased;
                ended = &mut ending => break ended?,
                () = a_while => {}
            }
        };
        secrets.require_absent(&format!("{arguments:?}"), &format!("{}{}", ended.stdout, ended.stderr))?;
        anyhow::Ok(ended)
    };
    let add = ["deployment", "add", "default"];
    let source_uri = Some(("HEADWATER_SOURCE_URI", from.as_str()));
    ensure!(run(&admin, &add, source_uri).await?.code == 0);
    // The password must not appear even if the server refuses it.
    let locked = from.replace("rivermouth7341", "backwater6610");
    let locked = Some(("HEADWATER_SOURCE_URI", locked.as_str()));
    let ended = run(&admin, &add, locked).await?;
    ensure!(ended.code != 0, "a deployment was added twice: {}", ended.stdout);
    ensure!(run(&admin, &["deployment", "add", "gone"], locked).await?.code == 0);
    let complete = |status: &Value| {
        let set = status["replica_sets"]
            .as_array()?
            .iter()
            .find(|set| set["name"] == "default/rs0")?;
        (set["phase"] == "complete" && !set["restorable"].is_null()).then_some(())
    };
    headwater
        .until("a first restorable point", &["status"], complete)
        .await?;
    let is_reported = |status: &Value| status["alerts"].to_string().contains("gone").then_some(());
    headwater
        .until("a message about what cannot be restored", &["status"], is_reported)
        .await?;
    let restore = ["restore", "default", "--at", "latest", "--yes"];
    let ended = run(&restorer, &restore, Some(("HEADWATER_TARGET_URI", &wrong))).await?;
    ensure!(ended.code != 0, "a wrong password opened the target");
    let ended = run(&restorer, &restore, Some(("HEADWATER_TARGET_URI", &to))).await?;
    ensure!(ended.code == 0, "{}", ended.stderr);
    for arguments in [
        &["status"][..],
        &["deployment", "list"],
        &["restores", "list"],
        &["access", "list"],
        &["access", "log"],
        &["alerts", "list"],
    ] {
        let shown = run(&admin, &[arguments, &["--output", "json"]].concat(), None).await?;
        ensure!(shown.code == 0, "{}", shown.stderr);
    }
    for role in ["daemon", "agent"] {
        let log = std::fs::read(headwater.log(role))?;
        let log = String::from_utf8_lossy(&log);
        ensure!(
            log.contains("TRACE") || log.contains("DEBUG"),
            "the log of the {role} does not contain enough"
        );
        secrets.require_absent(&format!("the log of the {role}"), &log)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_expires_shows_its_creator_and_names_the_follower_that_it_leaves() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, target) = tokio::try_join!(source(&env), env.replica_set(ReplicaSetSpec::single().not_replayable()))?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;

    let brief = key(&headwater, "brief", &["--role", "viewer", "--expires", "1s"]).await?;
    let ann = key(&headwater, "ann", &["--role", "restorer", "--expires", "90d"]).await?;
    let is_expired = |keys: &Value| (keys[1]["name"] == "brief" && keys[1]["is_expired"] == true).then(|| keys.clone());
    let keys = headwater.until("the expiry", &["access", "list"], is_expired).await?;
    ensure!(
        keys[0]["created_by"] == "node-1-admin" && keys[0]["is_expired"] == false,
        "{keys}"
    );
    refused(&headwater, &brief, &["status"], "has expired").await?;
    key(&headwater, "brief", &["--role", "viewer"]).await?;

    let follow = [
        "restore",
        "default",
        "--at",
        "latest",
        "--follow",
        "--yes",
        "--to-uri",
        &target.uri(),
    ];
    let follower = done(&headwater, &ann, &follow).await?;
    ensure!(follower["ordered_by"]["name"] == "ann", "{follower}");
    let other = headwater.json(&["access", "revoke", "brief"]).await?;
    ensure!(
        other["running"] == serde_json::json!([]) && other["unattributed"] == other["running"],
        "{other}"
    );

    let planned = headwater.json(&["access", "revoke", "ann", "--dry-run"]).await?;
    ensure!(planned["running"][0]["id"] == follower["id"], "{planned}");
    let revoked = headwater.run(["access", "revoke", "ann"]).await?;
    ensure!(
        revoked.stdout.contains("still sends every new write of default"),
        "{revoked:?}"
    );

    let cancelled = headwater.paste(&revoked.stdout, "restores cancel", &[]).await?;
    let shown = headwater
        .json(&["restores", "show", &follower["id"].to_string()])
        .await?;
    ensure!(shown["state"] == "cancelled", "{cancelled:?}");
    Ok(())
}

//! Keys, nodes, alerts, and the program's own documentation.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use headwater_tests::released;
use serde_json::{Value, json};

use crate::documents;
use crate::live::Live;
use crate::past::each;

/// Other names of commands, with the names that their help shows.
const ALIASES: [(&str, &str); 2] = [
    ("headwater encryption", "headwater key"),
    ("headwater prune", "headwater groom"),
];

/// `access`: keys are created, listed and revoked; the audit log names what was done.
pub async fn keys(live: &Live) -> Result<()> {
    let viewer = live.key("alice", &["--role", "viewer", "--deployment", "shop"]).await?;
    let file = viewer.display().to_string();
    let as_viewer = [("HEADWATER_KEY_FILE", file.as_str())];
    let seen = live
        .ends_with(0, &["deployment", "list", "--output", "json"], &as_viewer)
        .await?;
    ensure!(
        seen.stdout.contains("\"shop\"") && !seen.stdout.contains("\"gone\""),
        "{seen:?}"
    );
    live.ends_with(6, &["snapshot", "take", "shop"], &as_viewer).await?;
    // A flag counts more than a variable.
    let admin = live.headwater.node_folder().join("admin.key").display().to_string();
    live.ends_with(0, &["access", "list", "--key-file", &admin], &as_viewer)
        .await?;

    let listed = live.shows("access list", &[], "list of Key").await?;
    ensure!(listed.to_string().contains("\"alice\""), "{listed}");
    let would = live.shows("access revoke --dry-run", &["alice"], "").await?;
    ensure!(would["key"]["name"] == "alice", "{would}");
    live.ends_with(0, &["deployment", "list"], &as_viewer).await?;
    live.shows("access revoke", &["alice"], "").await?;
    live.ends_with(6, &["status"], &as_viewer).await?;
    let entries = live.shows("access log", &[], "list of Deed").await?;
    ensure!(entries[0]["what"] == "access revoke", "{entries}");
    Ok(())
}

/// What commands print about a new key, and an agent key for all deployments by HTTP.
pub async fn new_keys(live: &Live) -> Result<()> {
    live.prints("key new", "--kind api", "").await?;
    live.prints("key new --to", &live.new_path("master.keys")?, "").await?;
    let arguments = format!("{} bob --role viewer", live.new_path("bob.key")?);
    live.prints("access create --to", &arguments, "").await?;

    for command in ["key new", "encryption new", "access create carol --role viewer"] {
        let file = live.new_path("new.key")?;
        live.says(0, &format!("{command} --to-file {file}")).await?;
        ensure!(std::fs::metadata(&file)?.len() > 0, "{command} wrote no key");
    }

    for all_deployments in [false, true] {
        let request = json!({ "name": "agents", "role": "agent", "all_deployments": all_deployments });
        let created = live.answer("POST /api/v1/access/keys", Some(&request)).await;
        ensure!(created.is_ok() == all_deployments, "{request}: {created:?}");
    }
    Ok(())
}

/// `status --check`, `alerts` and the webhook, for an unreachable source and an agent that is down.
pub async fn alerts(live: &Live) -> Result<()> {
    let id = "agent_down:shop/rs0";
    let found = |alerts: &Value| alerts.to_string().contains(id).then_some(());
    live.headwater.until("an alert", &["alerts", "list"], found).await?;
    live.hook.until_received("begin", id).await?;
    let acknowledged = live.shows("alerts ack", &[id, "--comment", "tonight"], "Alert").await?;
    ensure!(acknowledged["acknowledged"] == "tonight", "{acknowledged}");
    live.shows("alerts list", &[], "list of Alert").await?;
    let tested = live.shows("alerts test", &[], "list of ChannelTest").await?;
    ensure!(
        tested[0]["channel"] == "webhook" && tested[0]["error"].is_null(),
        "{tested}"
    );
    let status = live.shows("status", &[], "Status").await?;
    ensure!(status["open_alerts"].to_string().contains(id), "{status}");
    let of_one = live.shows("status", &["gone"], "Status").await?;
    ensure!(
        each(&of_one["deployments"], "name") == json!(["gone"]) && !of_one["open_alerts"].to_string().contains(id),
        "{of_one}"
    );
    let checked = live.ends(11, &["status", "--check", "--output", "json"]).await?;
    let error: Value = serde_json::from_str(&checked.stderr)?;
    live.printed(|printed| documents::describe("any command that fails", &error, printed));
    ensure!(
        error["error"]["exit"] == 11 && error["error"]["kind"] == "alert",
        "{error}"
    );
    Ok(())
}

/// `cluster`, as far as a single node permits.
pub async fn cluster(live: &Live) -> Result<()> {
    let status = live.shows("cluster status", &[], "Cluster").await?;
    let node = status["node"].to_string();
    let drained = live.shows("cluster drain", &[&node], "Cluster").await?;
    ensure!(drained["nodes"][0]["draining"] == true, "{drained}");
    let back = live.shows("cluster add", &[&node], "Cluster").await?;
    ensure!(back["nodes"][0]["draining"] == false, "{back}");
    live.shows("cluster drain", &[&node], "Cluster").await?;
    live.shows("cluster accept-clock", &["--yes"], "Cluster").await?;
    let back = live.shows("cluster undrain", &[&node], "Cluster").await?;
    ensure!(back["nodes"][0]["draining"] == false, "{back}");
    for command in ["add", "status"] {
        let how = live.ends(0, &["cluster", command]).await?;
        ensure!(how.stdout.contains("--join"), "{how:?}");
    }
    let would = live.shows("cluster remove --dry-run", &[&node], "").await?;
    ensure!(would["node"] == status["node"] && would["dry_run"] == true, "{would}");
    live.ends(4, &["cluster", "remove", "99"]).await?;
    Ok(())
}

/// `key`: the master key of encryption.
pub async fn master_keys(live: &Live) -> Result<()> {
    let listed = live.shows("key list", &[], "list of Deployment").await?;
    ensure!(listed.to_string().contains("\"master_key\":\"first\""), "{listed}");
    let file = live.env.path().join("master.keys");
    let first = std::fs::read_to_string(&file)?;
    let second = live.ends(0, &["key", "new", "second"]).await?.stdout;
    ensure!(live.ends(0, &["key", "new"]).await?.stdout.starts_with("k-"));
    std::fs::write(&file, second + &first)?;
    let rotated = live.shows("key rotate", &["shop"], "").await?;
    ensure!(
        rotated[0]["changed"] == true && rotated[0]["master_key"] == "second",
        "{rotated}"
    );
    ensure!(rotated[0]["deployment"] == "shop", "{rotated}");

    // The other name of these commands.
    let third = live.ends(0, &["encryption", "new", "third"]).await?.stdout;
    std::fs::write(&file, third + &std::fs::read_to_string(&file)?)?;
    let rotated = live.shows("encryption rotate", &["shop"], "").await?;
    ensure!(rotated[0]["master_key"] == "third", "{rotated}");
    let listed = live.shows("encryption list", &[], "list of Deployment").await?;
    ensure!(listed.to_string().contains("\"master_key\":\"third\""), "{listed}");
    Ok(())
}

/// `explain` and `completions`: every exit code and every setting of every release is explained.
pub async fn explanations(live: &Live) -> Result<()> {
    for (_, exits) in released::all("exits")? {
        for code in exits.names() {
            let explanation = live.shows("explain exit", &[code], "").await?;
            ensure!(
                exits
                    .facts(code)
                    .is_some_and(|facts| explanation["kind"].as_str().is_some_and(|k| facts.contains(k)))
            );
        }
    }
    live.ends(2, &["explain", "exit", "3"]).await?;
    let explained = live.shows("explain settings", &[], "").await?;
    let explained = explained.as_array().context("no list")?;
    for (version, settings) in released::all("settings")? {
        for name in settings.names() {
            let explanation = explained.iter().find(|entry| entry["setting"] == name);
            let variable = explanation
                .and_then(|entry| entry["variable"].as_str())
                .unwrap_or_default();
            let is_kept = settings
                .facts_after(name, "variable")
                .all(|promised| promised == variable);
            ensure!(
                explanation.is_some() && is_kept,
                "{name} of {version} is explained as {explanation:?}"
            );
        }
    }
    for shell in ["elvish", "powershell"] {
        let script = live.ends(0, &["completions", shell]).await?.stdout;
        ensure!(script.contains("quickstart"), "{shell}: {script}");
    }
    for shell in ["bash", "fish", "zsh"] {
        let script = live.ends(0, &["completions", shell]).await?.stdout;
        ensure!(
            script.contains(&format!("HEADWATER_COMPLETE={shell} headwater")),
            "{shell}: {script}"
        );
        for (line, expected) in [
            (&["quick"][..], "quickstart"),
            (&["snapshot", "list", "sh"][..], "shop"),
        ] {
            let candidates = completed(live, shell, line).await?;
            ensure!(candidates.contains(expected), "{shell}, {line:?}: {candidates}");
        }
    }
    Ok(())
}

/// The candidates that a shell gets when the user presses Tab after the last argument of `line`.
async fn completed(live: &Live, shell: &str, line: &[&str]) -> Result<String> {
    let arguments = [&["--", "headwater"][..], line].concat();
    let place = line.len().to_string();
    let variables = [
        ("HEADWATER_COMPLETE", shell),
        ("_CLAP_COMPLETE_INDEX", place.as_str()),
        ("_CLAP_IFS", "\n"),
    ];
    Ok(live.ends_with(0, &arguments, &variables).await?.stdout)
}

/// Every command of every release has a short and a long help text.
pub async fn help(live: &Live) -> Result<()> {
    for flag in ["--version", "-V"] {
        let version = live.ends(0, &[flag]).await?.stdout;
        ensure!(version.starts_with("headwater "), "{version}");
    }
    let releases = released::all("commands")?;
    let names = releases.iter().flat_map(|(_, commands)| commands.names());
    let names: BTreeSet<&str> = names
        .filter(|name| !name.contains(" -") && !name.contains('<'))
        .collect();
    for name in names {
        let command: Vec<&str> = name.split(' ').skip(1).collect();
        // The help of an alias has the name of its command.
        let shown = ALIASES
            .iter()
            .fold(name.to_owned(), |name, (alias, command)| name.replace(alias, command));
        for flag in ["-h", "--help"] {
            let help = live.ends(0, &[&command[..], &[flag]].concat()).await?.stdout;
            ensure!(help.contains(&format!("Usage: {shown}")), "{name} {flag}: {help}");
        }
    }
    Ok(())
}

/// Commands that work on a store without a service. They only read it, since the daemon is running.
pub async fn stores(live: &Live) -> Result<()> {
    let store = format!("file:{}", live.headwater.node_folder().join("store").display());
    let to = format!("file:{}", live.new_path("moved")?);
    let move_ = ["--store", &store, "--to", &to, "--dry-run"];
    let apart = [&move_[..], &["--to-oplog", &to, "--to-sync", &to]].concat();
    live.shows("store move", &apart, "").await?;
    let planned = live.shows("store move", &move_, "").await?;
    ensure!(
        planned["done"] == false && planned["settings"]["uri"] == to.as_str(),
        "{planned}"
    );
    let dir = live.new_path("recovered")?;
    let keys = live.env.path().join("master.keys").display().to_string();
    let recover = [
        "--store",
        &store,
        "--dir",
        &dir,
        "--master-key-file",
        &keys,
        "--dry-run",
    ];
    let plan = live.shows("cluster recover", &recover, "").await?;
    // These are null for a replica set whose initial sync is running. The store may not know of one yet.
    for field in ["head", "oplog"] {
        let name = format!("headwater cluster recover.replica_sets[].{field}");
        live.printed(|printed| printed.add(&name, ["or null"]));
    }
    let sets = plan["replica_sets"].as_array().into_iter().flatten();
    let shop = sets
        .into_iter()
        .find(|set| set["set"] == "shop/rs0")
        .context("shop is lost")?;
    ensure!(
        shop["snapshots"][0]["at"].is_string() && shop["head"].is_string(),
        "{plan}"
    );
    ensure!(!Path::new(&dir).join("admin.key").exists(), "--dry-run began a cluster");
    Ok(())
}

/// The address of the service, and the format of the output.
pub async fn services(live: &Live) -> Result<()> {
    let unused = format!("http://{}", live.unused.local_addr()?);
    let service = live.headwater.service();
    let unheard = live
        .ends(7, &["status", "--service", &unused, "--output", "json"])
        .await?;
    let error: Value = serde_json::from_str(&unheard.stderr)?;
    live.printed(|printed| documents::describe("any command that fails", &error, printed));
    live.ends_with(7, &["status"], &[("HEADWATER_SERVICE", &unused)])
        .await?;
    // Several addresses are tried in turn, also from the variable.
    let both = format!("{unused},{service}");
    live.ends(0, &["status", "--service", &both]).await?;
    live.ends_with(0, &["status"], &[("HEADWATER_SERVICE", &both)]).await?;
    let missing = live.new_path("missing")?;
    live.ends(1, &["status", "--key-file", &missing]).await?;
    let table = live.ends(0, &["deployment", "list", "--output", "table"]).await?;
    ensure!(table.stdout.starts_with("NAME"), "{table:?}");
    let listed: Value = serde_json::from_str(&live.says(0, "deployment list --json").await?.stdout)?;
    ensure!(each(&listed, "name") == json!(["gone", "shop"]), "{listed}");
    Ok(())
}

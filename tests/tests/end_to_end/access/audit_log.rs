//! The audit log in the store: through encryption, a copy, a recovery, and somebody who edits it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use headwater_tests::{Headwater, TestEnvironment, until};
use serde_json::Value;

const DAMAGED: i32 = 10;
const WHOLE_LOG: [&str; 4] = ["access", "log", "--since", "2020-01-01"];

fn objects(store: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(store.join("audit")).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(files.map(|file| file.path()));
    paths.sort();
    paths
}

fn stored_text(store: &Path) -> String {
    let texts = objects(store)
        .into_iter()
        .filter_map(|path| std::fs::read_to_string(path).ok());
    texts.collect()
}

async fn until_stored(store: &Path, text: &str) -> Result<()> {
    until(text, || async { Ok(stored_text(store).contains(text).then_some(())) }).await
}

fn entry<'a>(log: &'a Value, what: &str) -> Result<&'a Value> {
    let found = log.as_array().into_iter().flatten().find(|entry| entry["what"] == what);
    found.with_context(|| format!("no {what} in {log}"))
}

async fn is_noticed(headwater: &Headwater, object: &Path, fault: &str) -> Result<()> {
    let ended = headwater.run(WHOLE_LOG).await?;
    let name = object.file_name().context("no name")?.to_string_lossy();
    let is_named = ended.stderr.contains(&format!("audit/{name} {fault}"));
    ensure!(ended.code == DAMAGED && is_named, "{}", ended.stderr);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_reaches_store_and_copy_outlives_the_daemon_and_shows_every_edit() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let folder = env.new_folder("audit")?;
    let (store, copy) = (folder.join("store"), folder.join("copy"));
    let file = |name: &str| folder.join(name).display().to_string();
    let (store_uri, copy_uri) = (format!("file:{}", file("store")), format!("file:{}", file("copy")));
    std::fs::create_dir(&copy)?;

    let headwater = env.headwater()?.with_store(&store_uri);
    headwater
        .json(&["key", "new", "first", "--to", &file("master.keys")])
        .await?;
    let mut headwater = headwater
        .with_env("HEADWATER_LOG", "error")
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &file("master.keys"))
        .with_env(
            "HEADWATER_STORE_COPIES",
            &format!("[{{name: vault, uri: '{copy_uri}', interval: 1s}}]"),
        );
    headwater.start_daemon().await?;

    // No agent runs, so nothing contacts this source.
    let source = "mongodb://127.0.0.1:9/?replicaSet=rs0";
    let added = serde_json::json!({ "name": "shop", "uri": source, "encrypt": true });
    headwater
        .json_by_http("POST /api/v1/deployments", "admin.key", Some(&added))
        .await?;
    headwater.json(&["schedule", "set", "shop", "--monthly", "24"]).await?;
    until_stored(&store, "schedule set").await?;
    ensure!(
        !stored_text(&store).contains("monthly"),
        "the details are not encrypted"
    );

    for (name, role) in [("siem", "auditor"), ("leaver", "viewer")] {
        headwater
            .json(&["access", "create", name, "--role", role, "--to", &file(name)])
            .await?;
    }
    headwater.json(&["access", "revoke", "leaver"]).await?;
    until_stored(&copy, "access revoke").await?;

    let log = headwater
        .json(&[&WHOLE_LOG[..], &["--key-file", &file("siem")]].concat())
        .await?;
    let change = entry(&log, "schedule set")?;
    let setting = serde_json::json!({ "name": "monthly", "old": "13mo", "new": "24mo" });
    ensure!(
        change["details"]["settings"][0] == setting && change["peer"] == "127.0.0.1",
        "{change}"
    );
    ensure!(log == headwater.json(&["access", "log"]).await?);
    for store in [&store_uri, &copy_uri] {
        let from_store = [
            "access",
            "log",
            "--store",
            store,
            "--master-key-file",
            &file("master.keys"),
        ];
        let read = headwater.json(&from_store).await?;
        ensure!(entry(&read, "access revoke")?["who"] == change["who"], "{read}");
        ensure!(*store == copy_uri || entry(&read, "schedule set")? == change, "{read}");
    }

    for _ in 0..3 {
        ensure!(headwater.run(["status", "--key-file", &file("leaver")]).await?.code == 6);
    }
    let lines = std::fs::read_to_string(headwater.log("daemon"))?;
    let rejections = Vec::from_iter(lines.lines().filter(|line| line.contains("the key leaver was revoked")));
    ensure!(
        matches!(rejections[..], [line] if line.contains("peer=127.0.0.1")),
        "{lines}"
    );

    // The newest object has no successor, so only the control state can vouch for it.
    let written = objects(&store);
    for object in [written.first(), written.last()].into_iter().flatten() {
        let original = std::fs::read_to_string(object)?;
        std::fs::write(object, original.replace("127.0.0.1", "127.0.0.2"))?;
        is_noticed(&headwater, object, "was changed").await?;
        std::fs::remove_file(object)?;
        is_noticed(&headwater, object, "is missing").await?;
        std::fs::write(object, original)?;
    }
    ensure!(objects(&store) == written, "reading the log has written to it");

    headwater.daemon()?.kill()?;
    let node = headwater.node_folder();
    std::fs::remove_dir_all(&node)?;
    let node = node.display().to_string();
    let recover = [
        "cluster", "recover", "--yes", "--force", "--dir", &node, "--store", &store_uri,
    ];
    headwater
        .json(&[&recover[..], &["--master-key-file", &file("master.keys")]].concat())
        .await?;
    headwater.start_daemon().await?;
    headwater
        .json(&["access", "create", "successor", "--role", "viewer"])
        .await?;
    until_stored(&store, "key successor").await?;

    let continued = headwater.json(&WHOLE_LOG).await?;
    ensure!(entry(&continued, "schedule set")? == change, "{continued}");
    let last_of_lost_cluster = written.last().context("no object")?;
    std::fs::remove_file(last_of_lost_cluster)?;
    is_noticed(&headwater, last_of_lost_cluster, "is missing").await
}

//! A support bundle has what is needed to investigate, and no secret.

use std::path::Path;

use anyhow::{Result, ensure};
use headwater_tests::{Hook, TestEnvironment};
use serde_json::Value;

use super::{SECRET, back_up, is_private, private_file, with_master_keys};

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_is_shown_first_and_has_no_secret() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let hook = Hook::start().await?;
    let mut headwater = with_master_keys(&env)?
        .with_env("HEADWATER_ALERTS_WEBHOOK", &format!("{}/{SECRET}", hook.url("http")))
        .with_env(
            "HEADWATER_ALERTS_WEBHOOK_HEADER",
            &format!("Authorization: Bearer {SECRET}"),
        );
    let _source = back_up(&env, &mut headwater).await?;
    let key = headwater.admin_key()?;
    let lines =
        format!("größe {key}\nat s3://id:{SECRET}@bucket/a and https://chat/{SECRET}\n\"mongodb://u:a/{SECRET}@db\"\n");
    let log = private_file(env.path(), "agent.log", &lines)?;
    let file = env.path().join("bundle.json").display().to_string();
    let with = |flag| ["support", "bundle", "--to-file", &file, "--log-file", &log, flag];

    let unconfirmed = headwater.run(with("--output=table")).await?;
    ensure!(
        unconfirmed.code == 2 && unconfirmed.stderr.contains("recent log"),
        "{unconfirmed:?}"
    );
    ensure!(!Path::new(&file).exists());
    headwater.json(&with("--yes")).await?;
    ensure!(is_private(file.as_ref())? && headwater.run(with("--yes")).await?.code == 5);
    let text = std::fs::read_to_string(&file)?;
    for secret in [SECRET, &key, &"a".repeat(64)] {
        ensure!(!text.contains(secret), "{secret} is in {text}");
    }
    let bundle: Value = serde_json::from_str(&text)?;
    for (place, wanted) in [
        ("/nodes/0/log", "Headwater starts"),
        ("/nodes/0/settings", "Authorization"),
        ("/nodes/0/metrics", "headwater_lag_seconds"),
        ("/nodes/0/system", env!("CARGO_PKG_VERSION")),
        (
            "/status/replica_sets",
            xtask::mongod::version(&xtask::mongod::default_release())?,
        ),
        ("/deployments/0/name", "default"),
        ("/restores", "[]"),
        ("/doctor", "k1 opens default"),
    ] {
        ensure!(
            bundle
                .pointer(place)
                .is_some_and(|part| part.to_string().contains(wanted)),
            "{place}: {text}"
        );
    }

    // Without a daemon, what this machine has is still collected.
    headwater.daemon()?.kill()?;
    let folder = headwater.node_folder();
    let settings = format!(
        "node:\n  dir: {}\nnet:\n  listen: 127.0.0.1:{}\nencryption:\n  masterKey: k1\n  masterKeyCommand: false --token={SECRET}\n",
        folder.display(),
        headwater.port()
    );
    let settings = private_file(env.path(), "daemon.yaml", &settings)?;
    let headwater = headwater.with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", "");
    let partial = headwater
        .json(&[&with("--dry-run")[..], &["--config", &settings]].concat())
        .await?;
    ensure!(
        partial["status"]["error"]["kind"] == "unreachable" && partial["local"]["doctor"].is_array(),
        "{partial}"
    );
    ensure!(
        partial.to_string().contains("größe") && !partial.to_string().contains(SECRET),
        "{partial}"
    );
    ensure!(headwater.run(["support", "bundle", "--dry-run"]).await?.code == 7);
    Ok(())
}

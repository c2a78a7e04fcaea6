//! `headwater doctor` finds real faults, also those that a running backup does not notice yet.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_protocol::diagnosis::Diagnosis;
use headwater_protocol::diagnosis::Severity::{self, Failed, Warning};
use headwater_tests::{Headwater, TestEnvironment};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::{back_up, master_keys, private_file, with_access_control, with_master_keys};

/// Runs the command, and checks that its exit code and its advice fit its results.
pub async fn doctor(headwater: &Headwater, flags: &[&str]) -> Result<Vec<Diagnosis>> {
    let ended = headwater.run([&["doctor", "--output", "json"], flags].concat()).await?;
    let found: Vec<Diagnosis> = serde_json::from_str(&ended.stdout).with_context(|| format!("{ended:?}"))?;
    let code = if found.iter().any(|one| one.severity == Failed) {
        11
    } else {
        0
    };
    ensure!(ended.code == code, "{ended:?}");
    ensure!(
        found
            .iter()
            .all(|one| one.help.is_none() == (one.severity == Severity::Ok)),
        "{found:#?}"
    );
    Ok(found)
}

pub fn has(found: &[Diagnosis], test: &str, severity: Severity, text: &str) -> Result<()> {
    let fits = |one: &Diagnosis| one.test == test && one.severity == severity && format!("{one:?}").contains(text);
    ensure!(
        found.iter().any(fits),
        "no {test} is {severity:?} with {text:?}: {found:#?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_a_running_installation_are_found() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut headwater = with_master_keys(&env)?.with_env("HEADWATER_NODE_CORES", "1");
    let mut source = back_up(&env, &mut headwater).await?;
    let found = doctor(&headwater, &[]).await?;
    has(&found, "parallelism", Severity::Ok, "it uses 1 of ")?;
    for test in ["cluster", "store", "keys", "certificate", "source", "backup", "clock"] {
        has(&found, test, Severity::Ok, "")?;
    }
    ensure!(
        found.iter().any(|one| one.test == "space") && found.iter().all(|one| one.severity != Failed),
        "{found:#?}"
    );
    has(&found, "store", Warning, "own machine")?;
    let strict = headwater.run(["doctor", "--strict"]).await?;
    ensure!(
        strict.code == 11 && strict.stdout.contains("nobody is notified of alerts"),
        "{strict:?}"
    );

    let admin = with_access_control(&env, &mut source).await?;
    admin.run_command(doc! { "updateUser": "backup", "roles": [] }).await?;
    has(&doctor(&headwater, &[]).await?, "source", Failed, "grantRolesToUser")?;

    admin
        .run_command(doc! { "updateUser": "backup", "pwd": "rotated" })
        .await?;
    std::fs::set_permissions(master_keys(env.path(), "b")?, PermissionsExt::from_mode(0o644))?;
    // A file in place of the folder makes the write fail, also for root.
    let probes = headwater.node_folder().join("store/probe");
    if probes.exists() {
        std::fs::remove_dir(&probes).context("a test object was left in the store")?;
    }
    std::fs::write(&probes, "")?;
    let found = doctor(&headwater, &[]).await?;
    has(&found, "source", Failed, "authentication to the source failed")?;
    has(&found, "keys", Failed, "default is encrypted")?;
    has(&found, "keys", Warning, "chmod")?;
    has(&found, "store", Failed, "mounted")?;

    headwater.daemon()?.kill()?;
    let ended = headwater.run(["doctor"]).await?;
    ensure!(ended.code == 7 && ended.stderr.contains("--config"), "{ended:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_certificates_are_tested_without_a_daemon() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let headwater = env.headwater()?;
    let (folder, node) = (env.path(), headwater.node_folder());
    let tested = async |more: &str| {
        let text = format!(
            "node:\n  dir: {}\nnet:\n  listen: 127.0.0.1:{}\n{more}",
            node.display(),
            headwater.port()
        );
        doctor(&headwater, &["--config", &private_file(folder, "daemon.yaml", &text)?]).await
    };
    has(&tested("").await?, "store", Severity::Ok, "can create")?;
    has(&tested("stor:\n  uri: x\n").await?, "settings", Failed, "did you mean")?;
    has(
        &tested("cluster:\n  join: 127.0.0.1:1\n").await?,
        "keys",
        Failed,
        "cluster.key",
    )?;
    let below_a_file = format!("store:\n  uri: file:{}/daemon.yaml/store\n", folder.display());
    has(&tested(&below_a_file).await?, "store", Failed, "cannot create")?;

    let key = KeyPair::generate()?;
    private_file(folder, "key", &key.serialize_pem())?;
    let tls = format!(
        "  tls:\n    certFile: {0}/cert\n    keyFile: {0}/key\n",
        folder.display()
    );
    let year = |year| date_time_ymd(year, 1, 1);
    let soon = year(1970) + std::time::UNIX_EPOCH.elapsed()? + Duration::from_secs(60 * 3600);
    for (from, to, severity, text) in [
        (year(2000), year(2200), Severity::Ok, "more days"),
        (year(2000), soon, Warning, "within 3 days"),
        (year(2000), year(2001), Failed, "expired"),
        (year(2199), year(2200), Failed, "not valid yet"),
    ] {
        let mut params = CertificateParams::new(["localhost".to_owned()])?;
        (params.not_before, params.not_after) = (from, to);
        private_file(folder, "cert", &params.self_signed(&key)?.pem())?;
        has(&tested(&tls).await?, "certificate", severity, text)?;
    }
    private_file(folder, "key", &KeyPair::generate()?.serialize_pem())?;
    has(&tested(&tls).await?, "certificate", Failed, "with its key")?;
    ensure!(!node.exists(), "the test created the daemon's folder");
    Ok(())
}

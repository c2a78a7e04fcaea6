//! `headwater apply` against a daemon, an agent and a source with a login.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::verification::until_stored;
use headwater_tests::{Headwater, Process, TestEnvironment, until};
use serde_json::{Value, json};

use super::{SECRET, back_up, private_file, with_master_keys};

/// Applies these deployments, expects the exit code, and returns the report.
async fn apply(headwater: &Headwater, deployments: &str, flags: &[&str], code: i32) -> Result<Value> {
    let file = private_file(
        headwater.folder(),
        "apply.yaml",
        &format!("deployments: {{{deployments}}}"),
    )?;
    let ended = headwater
        .run([&["apply", "--output=json", "-f", &file], flags].concat())
        .await?;
    ensure!(
        ended.code == code && !format!("{ended:?}").contains(SECRET),
        "{ended:?}"
    );
    serde_json::from_str(&ended.stdout).context(ended.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_applied_repeatably_and_deletes_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut headwater = with_master_keys(&env)?;
    let source = back_up(&env, &mut headwater).await?;
    let mut headwater = headwater.with_env("SECOND_URI", &source.uri());
    let login = |password: &str| source.uri().replace("://", &format!("://backup:{password}@"));
    private_file(headwater.folder(), "uri", &login(SECRET))?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let before = headwater.json(&["schedule", "show", "default"]).await?;

    let second = "second: {uriEnv: SECOND_URI, filter: {exclude: ['*.c']}, schedule: {referenceTime: 2:00 europe/berlin}, retention: {window: 2h}}";
    let both = |retention: &str| {
        format!("{second}, default: {{uriFile: uri, filter: {{exclude: [a.b]}}, retention: {{{retention}}}}}")
    };
    let shorter = both("base: 0, daily: 0, weekly: 0, monthly: 0, yearly: 7y");
    let of_both = |report: &Value, field: &str| json!([0, 1].map(|n| &report["deployments"][n][field]));
    apply(&headwater, &both("window: 1h"), &[], 5).await?;
    for (flags, actions) in [
        (&["--dry-run"][..], ["update", "add"]),
        (&[], ["update", "add"]),
        (&[], ["unchanged"; 2]),
    ] {
        let report = apply(&headwater, &shorter, flags, 0).await?;
        ensure!(of_both(&report, "action") == json!(actions), "{report}");
    }
    ensure!(apply(&headwater, second, &[], 0).await?["not_in_file"] == json!(["default"]));
    let after = headwater.json(&["schedule", "show", "default"]).await?;
    ensure!(after["snapshot_retention_days"] == 0 && after["point_in_time_window_hours"] == 24);
    ensure!(after["yearly_snapshot_retention_years"] == 7);
    let longer = headwater
        .json(&["schedule", "set", "second", "--yearly", "10y"])
        .await?;
    ensure!(longer["yearly_snapshot_retention_years"] == 10);
    for (n, old) in before["snapshots"]
        .as_array()
        .context("no snapshots")?
        .iter()
        .enumerate()
    {
        let new = &after["snapshots"][n];
        ensure!(
            new["id"] == old["id"] && new["expires"] == old["expires"],
            "{old} became {new}"
        );
    }

    // The plan cannot see a new password. The daemon rejects it while it is wrong, and uses it once it is right.
    let password = format!("{SECRET}2");
    private_file(headwater.folder(), "uri", &login(&password))?;
    let report = apply(&headwater, &shorter, &[], 5).await?;
    ensure!(of_both(&report, "applied") == json!([false, true]), "{report}");
    let rotate = doc! { "updateUser": "backup", "pwd": &password };
    source.client().database("admin").run_command(rotate).await?;
    apply(&headwater, &shorter, &[], 0).await?;
    headwater.agent()?.stop().await?;
    headwater.start_agent().await?;
    until_stored(&headwater, source.mark("with the new password").await?).await?;

    // A watching command sends a password from its own file when that changes, and again until the database has it too.
    let folder = headwater.folder().to_owned();
    let login = format!(
        "deployments: {{default: {{uri: '{}', user: backup, passwordFile: password}}}}",
        source.uri()
    );
    private_file(&folder, "password", &format!("{password}\n"))?;
    let mut command = headwater.command(["apply", "--watch", "-f", &private_file(&folder, "apply.yaml", &login)?]);
    let log = std::fs::File::create(folder.join("watch"))?;
    let mut watching = Process::start("apply --watch", command.stdout(log.try_clone()?).stderr(log))?;
    let printed = async |what: &str, count: usize| {
        let log = || std::fs::read_to_string(folder.join("watch"));
        until(what, || async {
            Ok((log()?.matches(what).count() >= count).then_some(()))
        })
        .await
    };
    printed("default: unchanged", 1).await?;
    let password = format!("{SECRET} @/:%3");
    let file = private_file(&folder, "password", &format!("{password}\r\n"))?;
    printed("trying again", 1).await?;
    let rotate = doc! { "updateUser": "backup", "pwd": password };
    source.client().database("admin").run_command(rotate).await?;
    printed("default: unchanged", 2).await?;
    ensure!(watching.stop().await?.success());
    headwater.agent()?.stop().await?;
    headwater.start_agent().await?;
    until_stored(&headwater, source.mark("with the third password").await?).await?;
    let add = [
        "deployment",
        "add",
        "default",
        "--uri",
        &source.uri(),
        "--user=backup",
        "--password-file",
        &file,
    ];
    headwater.json(&add).await.map(drop)
}

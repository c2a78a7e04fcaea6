//! A drill passes only if the backup is of use, and people hear of one that fails or does not run.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::{Ended, Headwater, TestEnvironment};
use serde_json::Value;

use crate::operations::workspace;
use crate::setup::case::{Case, fill, says, server};
use crate::versions::double::{Double, name_of};

/// The command of the systemd unit, with its variables.
pub fn packaged_drill(case: &Case, options: &str) -> Result<Command> {
    let unit = std::fs::read_to_string(workspace().join("packaging/systemd/headwater-drill@.service"))?;
    let values = |key: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(key));

    let mongod = xtask::mongod::install(case.source.release())?.join("mongod");
    let line = values("ExecStart=/usr/bin/headwater ")
        .next()
        .context("the unit has no command")?
        .replace("%i", "default")
        .replace("%C", &case.path("cache")?)
        .replace("${DRILL_MONGOD}", &mongod.to_string_lossy())
        .replace("$DRILL_OPTIONS", options);

    let mut command = case.headwater.command(line.split_whitespace());
    command.envs(values("Environment=").filter_map(|pair| pair.split_once('=')));
    Ok(command)
}

async fn drill(case: &Case, options: &str) -> Result<Ended> {
    Headwater::end(packaged_drill(case, options)?).await
}

/// Waits until the open alerts about drills are one with these words, or none.
async fn until_alert(case: &Case, words: Option<&str>) -> Result<()> {
    let is_so = |status: &Value| {
        let open = status["open_alerts"].as_array()?.iter();
        let mut of_drills = open.filter(|alert| alert["kind"].as_str().is_some_and(|kind| kind.starts_with("drill")));
        match words {
            Some(words) => of_drills.any(|alert| alert.to_string().contains(words)),
            None => of_drills.next().is_none(),
        }
        .then_some(())
    };
    case.headwater
        .until(&format!("the alert {words:?}"), &["status"], is_so)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_packaged_drill_fails_and_alerts_unless_the_backup_is_of_use() -> Result<()> {
    let mut case = Case::new().await?;
    case.run("shop", doc! { "create": "orders" }).await?;
    case.protect().await?;

    says(&drill(&case, "").await?, 8, &["has brought no document"])?;
    until_alert(&case, Some("has brought no document")).await?;
    let metrics = case.headwater.get("/metrics").await?;
    ensure!(
        metrics.contains("headwater_last_drill_passed{deployment=\"default\"} 0"),
        "{metrics}"
    );
    let alerts = case.headwater.run(["alerts", "list"]).await?.stdout;
    case.headwater.paste(&alerts, "restores show", &[]).await?;

    fill(case.source.client(), "orders", 0..200).await?;
    fill(case.source.client(), "products", 0..5).await?;
    says(&drill(&case, "").await?, 0, &[])?;
    until_alert(&case, None).await?;
    says(
        &case.headwater.run(["verify", "status"]).await?,
        0,
        &["last drill: passed"],
    )?;
    let overview = case
        .headwater
        .json_by_http("GET /api/v1/overview", "admin.key", None)
        .await?;
    ensure!(overview["deployments"][0]["last_drill"]["restore"] == 2, "{overview}");

    // This fails before any restore begins.
    says(&drill(&case, "--ns-include=shop.typo").await?, 2, &[])?;
    until_alert(&case, Some("exited with code 2")).await?;

    case.run("shop", doc! { "drop": "orders" }).await?;
    let has_hold = |holds: &Value| holds.to_string().contains("disappeared").then_some(());
    case.headwater.until("the hold", &["hold", "list"], has_hold).await?;
    says(&drill(&case, "").await?, 8, &["lies after a loss"])?;
    until_alert(&case, Some("lies after a loss")).await?;
    case.headwater
        .json(&["hold", "release", "default", "1", "--yes"])
        .await?;

    // A drill that reads the store reports to the daemons too.
    let store = format!("file:{}/store", case.headwater.node_folder().display());
    let from_store = format!("--store={store}");
    let is_released =
        || async { Ok((drill(&case, &format!("{from_store} --dry-run")).await?.code == 0).then_some(())) };
    headwater_tests::until("the catalog to have the release", is_released).await?;
    says(&drill(&case, &from_store).await?, 0, &[])?;
    until_alert(&case, None).await?;

    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut on_dead_backup = packaged_drill(&case, &from_store)?;
    ensure!(on_dead_backup.get_envs().any(|(name, _)| name == "HEADWATER_MAX_AGE"));
    on_dead_backup.env("HEADWATER_MAX_AGE", "2s");
    let parts = [
        "old, and --max-age allows 2 s",
        "no daemon knows the result of this drill",
    ];
    says(&Headwater::end(on_dead_backup).await?, 8, &parts)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_that_does_not_run_or_whose_command_dies_raises_an_alert() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server(&xtask::mongod::default_release())).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_CHECKS_DRILL_INTERVAL", "1s");
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let case = Case { source, headwater, env };
    fill(case.source.client(), "orders", 0..5).await?;
    case.protect().await?;
    until_alert(&case, Some("no drill has ended yet")).await?;

    let proxy = Double::before(case.target().await?, None).await?;
    let caught = proxy.hold(|command| name_of(command) == "insert");
    let line = format!("restore default --yes --at latest --verify --to-uri {}", proxy.uri);
    let mut command = case.headwater.command(line.split(' '));
    let mut process = command.env("HEADWATER_DRILL", "true").spawn()?;
    let held = caught.await?;
    let is_marked = |log: &Value| log.to_string().contains("restore drill").then_some(());
    case.headwater.until("the mark", &["access", "log"], is_marked).await?;
    process.kill()?;
    process.wait()?;

    fill(proxy.behind.client(), "orders", 9..10).await?;
    drop(held);
    until_alert(&case, Some("its restore has failed")).await
}

//! A quickstart that is started again with an outdated source, another store or an empty directory.

use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use headwater_model::shell::quoted;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, Hook, Process, ReplicaSet, ReplicaSetSpec, TestEnvironment};

use crate::setup::shop::{self, text, until_catalogued};

const ALERT: &str = "source_ignored:default";
/// No server listens there.
const OUTDATED: &str = "mongodb://127.0.0.1:1";

fn line(headwater: &Headwater, uri: &str, options: &str) -> String {
    format!(
        "quickstart --uri {} --listen 127.0.0.1:{} {options}",
        quoted(uri),
        headwater.port()
    )
}

fn shell(headwater: &Headwater, line: &str) -> Command {
    let mut command = headwater.shell(line);
    command.env("HOME", headwater.folder());
    command
}

async fn until_backed_up(headwater: &Headwater, source: &ReplicaSet) -> Result<()> {
    until_stored(headwater, source.mark("a write").await?).await
}

/// Runs a quickstart with these options until it has stored a write.
async fn backs_up(headwater: &Headwater, source: &ReplicaSet, options: &str) -> Result<Process> {
    let log = headwater.log("daemon");
    let mut command = shell(headwater, &line(headwater, &source.uri(), options));
    command.stderr(std::fs::File::options().create(true).append(true).open(&log)?);

    let mut quickstart = Process::start("headwater quickstart", &mut command)?;
    quickstart.until_it_listens(headwater.port(), &log).await?;
    until_complete(headwater).await?;
    until_backed_up(headwater, source).await?;
    Ok(quickstart)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_address_raises_an_alert_and_the_backup_continues() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let hook = Hook::start().await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_ALERTS_WEBHOOK", &hook.url("http"));
    backs_up(&headwater, &source, "--dir node").await?.stop().await?;

    headwater.start_quickstart(OUTDATED, "default").await?;
    let alert = headwater.alert("source_ignored").await?;
    ensure!(alert.contains(OUTDATED) && alert.contains("not reachable"), "{alert}");
    hook.until_received("begin", ALERT).await?;
    until_backed_up(&headwater, &source).await?;
    ensure!(headwater.daemon()?.stop().await?.success());

    headwater.start_quickstart(&source.uri(), "default").await?;
    hook.until_received("end", ALERT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_source_that_lives_ends_it_only_on_a_terminal() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let other = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?;
    backs_up(&headwater, &source, "--dir node").await?.stop().await?;

    let typed = format!(
        "{} {}",
        quoted(text(headwater.binary())?),
        line(&headwater, &other.uri(), "--dir node")
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &typed, "/dev/null"]).stdin(Stdio::null());
    terminal
        .env("SHELL", "/bin/sh")
        .env("HOME", headwater.folder())
        .current_dir(headwater.folder());
    let ended = Headwater::end(terminal).await?;
    ensure!(ended.code == 5 && ended.stdout.contains("--name"), "{ended:?}");

    headwater.start_quickstart(&other.uri(), "default").await?;
    headwater.alert("source_ignored").await?;
    until_backed_up(&headwater, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_errors_about_a_new_store_and_a_new_directory_name_the_commands_that_help() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let headwater = env.headwater()?;
    let old = format!("file:{}/store", text(&headwater.node_folder())?);
    let new = format!("file:{}/new-store", text(env.path())?);
    let options = format!("--dir node --store {new}");
    let refused = async || {
        let ended = Headwater::end(shell(&headwater, &line(&headwater, &source.uri(), &options))).await?;
        ensure!(ended.code == 1, "{ended:?}");
        Ok(ended.stderr)
    };
    backs_up(&headwater, &source, "--dir node").await?.stop().await?;

    let error = refused().await?;
    ensure!(error.contains("another --dir"), "{error}");
    headwater
        .paste(&error, "store move", &[("OLD_URI", &old), ("NEW_URI", &new)])
        .await?;
    let mut quickstart = backs_up(&headwater, &source, &options).await?;
    until_catalogued(&headwater, &new).await?;
    quickstart.stop().await?;

    std::fs::remove_dir_all(headwater.node_folder())?;
    let error = refused().await?;
    headwater
        .paste(&error, "cluster recover", &[("URI", &new), ("DIR", "node")])
        .await?;
    backs_up(&headwater, &source, &options).await.map(drop)
}

//! A process that is asked to stop ends cleanly, whatever it is doing. Nothing else stops it.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use headwater_testkit::Process;
use headwater_tests::divergence::caught_up;
use headwater_tests::{ReplicaSetSpec, TestEnvironment, until};

/// Each stream has a cursor, which the driver kills in a task of its own while the runtime ends.
const STREAMS: usize = 16;
/// About one stop in four meets that race, so thirty hardly ever miss it.
const STOPS: usize = 30;

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_agent_stops_without_a_panic_in_its_log() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    for number in 0..STREAMS {
        let body = serde_json::json!({ "name": format!("shop-{number}"), "uri": source.uri() });
        let added = headwater.json_by_http("POST /api/v1/deployments", "admin.key", Some(&body));
        added.await?;
    }
    let log = headwater.log("agent");
    let count = |text| std::fs::read_to_string(&log).map(|log| log.matches(text).count());
    let mut opened = 0;
    for _ in 0..STOPS {
        headwater.start_agent().await?;
        let all_are_open = || async { Ok((count("stream opened")? >= opened + STREAMS).then_some(())) };
        until("open streams", all_are_open).await?;
        ensure!(headwater.agent()?.stop().await?.success());
        opened = count("stream opened")?;
    }
    assert_eq!(count("panicked")?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_broken_log_nor_sighup_stops_a_backup() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let headwater = env.headwater()?;

    let mut command = headwater.command(["daemon", "--listen", &format!("127.0.0.1:{}", headwater.port())]);
    command.arg("--dir").arg(headwater.node_folder());
    command.stderr(File::options().write(true).open("/dev/full")?);
    let mut daemon = Process::start("headwater daemon", &mut command)?;
    daemon
        .until_it_listens(headwater.port(), &headwater.log("daemon"))
        .await?;

    let (reader, closed_pipe) = std::io::pipe()?;
    drop(reader);
    let mut command = headwater.command(["agent", "--key-file"]);
    command.arg(headwater.node_folder().join("agent.key"));
    command.stderr(closed_pipe);
    let mut agent = Process::start("headwater agent", &mut command)?;

    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    caught_up(&headwater, &source).await?;

    daemon.signal("HUP")?;
    agent.signal("HUP")?;
    caught_up(&headwater, &source).await?;

    ensure!(agent.stop().await?.success());
    ensure!(daemon.stop().await?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quickstart_works_on_a_terminal_that_ctrl_s_has_stopped() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let headwater = env.headwater()?;

    // The link to the terminal appears only after the terminal has received Ctrl-S.
    let (input, mut keyboard) = std::io::pipe()?;
    let mut command = Command::new("script");
    command.args(["-qc", "read line; ln -s $(tty) terminal; cat", "/dev/null"]);
    command.env("SHELL", "/bin/sh").current_dir(env.path());
    let _script = Process::start("script", command.stdin(input).stdout(Stdio::null()))?;
    keyboard.write_all(b"\x13\n")?;
    let link = env.path().join("terminal");
    let terminal = until("the terminal", || async {
        Ok(File::options().write(true).open(&link).ok())
    })
    .await?;

    let mut command = headwater.command(["quickstart", "--uri", &source.uri(), "--output", "json"]);
    command.args([
        "--name",
        "default",
        "--listen",
        &format!("127.0.0.1:{}", headwater.port()),
    ]);
    command.arg("--dir").arg(headwater.node_folder());
    command
        .env("TERM", "xterm")
        .stdout(terminal.try_clone()?)
        .stderr(terminal);
    let mut quickstart = Process::start("headwater quickstart", &mut command)?;
    quickstart
        .until_it_listens(headwater.port(), &headwater.log("daemon"))
        .await?;

    caught_up(&headwater, &source).await?;
    ensure!(quickstart.stop().await?.success());
    Ok(())
}

//! A command does not send an option to a daemon that would ignore it.

use anyhow::{Result, ensure};
use headwater_tests::verification::until_complete;
use headwater_tests::{Headwater, TestEnvironment};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use xtask::builds::{RELEASES, headwater_at};

use crate::setup::case::{fill, says, server};

const RESTORE: &str = "restore default/rs0 --at latest --to-archive -";

/// Commands with an option, and the level from which on daemons know it.
const NEWER: [(&str, &str, u32); 9] = [
    (RESTORE, "--no-expiry", 2),
    ("verify", "source default/rs0", 2),
    (RESTORE, "--skip-damaged", 3),
    (
        "deployment add other --uri mongodb://127.0.0.1:1",
        "--ns-exclude a.b",
        3,
    ),
    (RESTORE, "--filter {n:1}", 4),
    ("schedule set default", "--yearly 7", 4),
    ("verify data default/rs0", "--copy vault", 4),
    (RESTORE, "--with-users --skip-collections", 5),
    (
        "restore default/rs0 --at latest --to-uri mongodb://127.0.0.1:1",
        "--verify",
        5,
    ),
];

async fn newer_options_are_rejected(headwater: &Headwater, level: u32) -> Result<()> {
    for (command, option, needed) in NEWER {
        if needed > level {
            let ended = headwater.run(command.split(' ').chain(option.split(' '))).await?;
            let reason = format!("needs Headwater 0.{needed}.0 or newer, but a daemon runs 0.{level}.0");
            says(&ended, 5, &[&reason])?;
        }
    }
    Ok(())
}

/// Describes a cluster as release 0.1.0 does, without a level or a version, and fails at any other request.
async fn answer_as_first_release(listener: TcpListener) -> Result<()> {
    let body = json!({ "cluster": "a", "node": 1, "leader": 1, "nodes": [] });
    let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
    loop {
        let (mut stream, _) = listener.accept().await?;
        let mut lines = BufReader::new(&mut stream).lines();
        let request = lines.next_line().await?.unwrap_or_default();
        ensure!(request.starts_with("GET /api/v1/cluster "), "it was sent {request}");

        while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
        stream.write_all(answer.as_bytes()).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_names_no_version_is_sent_no_newer_option() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut headwater = env.headwater()?;
    // The daemon only makes the key that commands need.
    headwater.start_daemon().await?;
    headwater.talk_to(&format!("http://{}", listener.local_addr()?));

    tokio::select! {
        served = answer_as_first_release(listener) => served,
        rejected = newer_options_are_rejected(&headwater, 1) => rejected,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds every earlier release"]
async fn the_command_is_careful_with_an_older_daemon() -> Result<()> {
    for (level, release) in (1..).zip(RELEASES) {
        let old = tokio::task::block_in_place(|| headwater_at(release.commit))?;
        let env = TestEnvironment::new().await?;
        let source = env.replica_set(server(release.mongodb)).await?;
        fill(source.client(), "orders", 0..10).await?;

        let mut headwater = env.headwater()?;
        let new = headwater.binary().to_owned();
        headwater.run_binary(&old);
        headwater.start_quickstart(&source.uri(), "default").await?;
        until_complete(&headwater).await?;
        headwater.run_binary(&new);

        newer_options_are_rejected(&headwater, level).await?;
        assert_eq!(headwater.json(&["restores", "list"]).await?, json!([]));
        if matches!(level, 2 | 3) {
            says(&headwater.run(["changes"]).await?, 0, &["finds no incidents"])?;
        }
        if level < 3 {
            let taken = headwater.run(["snapshot", "take", "--wait"]).await?;
            says(&taken, 0, &["may lack the newest writes"])?;
        }
    }
    Ok(())
}

//! A service rejects wrong keys and malformed bodies, and the backup goes on.

use anyhow::{Result, ensure};
use bson::doc;
use bytes::Bytes;
use headwater_protocol::frame::{FrameKind, seal};
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{Headwater, ReplicaSetSpec, TestEnvironment, filler_data};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends a request as it is, and returns the status of the answer; 0 if the connection was closed without one.
async fn posted(headwater: &Headwater, path: &str, key: &str, declared: usize, body: &[u8]) -> Result<u16> {
    let address = headwater.service();
    let mut socket = TcpStream::connect(address.trim_start_matches("http://")).await?;
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {key}\r\nconnection: close\r\n\
         content-type: application/octet-stream\r\ncontent-length: {declared}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await?;
    // A service that refuses the request may close the connection before everything was sent.
    let _ = socket.write_all(body).await;
    let _ = socket.shutdown().await;
    let mut answer = Vec::new();
    let _ = socket.read_to_end(&mut answer).await;
    let text = String::from_utf8_lossy(&answer);
    Ok(text
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .unwrap_or(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_keys_and_hostile_bodies_are_refused_and_the_service_goes_on() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let wrong = env.new_folder("key")?.join("wrong.key");
    std::fs::write(&wrong, "0123456789abcdef0123456789abcdef\n")?;
    let status = headwater
        .command(["status"])
        .env("HEADWATER_KEY_FILE", &wrong)
        .output()?;
    ensure!(
        status.status.code() == Some(6),
        "{}",
        String::from_utf8_lossy(&status.stderr)
    );
    let agent_key = std::fs::read_to_string(headwater.node_folder().join("agent.key"))?;
    let agent_key = agent_key.trim();
    let by_agent = headwater
        .command(["status"])
        .env("HEADWATER_KEY_FILE", headwater.node_folder().join("agent.key"))
        .output()?;
    ensure!(by_agent.status.code() == Some(6), "an agent's key opens the user's API");

    let oplog = "/agent/v1/default/rs0/oplog";
    ensure!(posted(&headwater, oplog, "unknown", 4, b"oops").await? == 401);
    ensure!(posted(&headwater, oplog, &headwater.admin_key()?, 4, b"oops").await? == 403);
    ensure!(posted(&headwater, oplog, agent_key, 4, b"oops").await? == 400);
    ensure!(posted(&headwater, oplog, agent_key, 1 << 30, b"large").await? == 413);
    let mut nested = bson::rawdoc! {};
    for _ in 0..400 {
        nested = bson::rawdoc! { "a": nested };
    }
    let bodies: [(&str, Bytes); 4] = [
        ("a bomb", seal(FrameKind::OplogSlice, &doc! {}, &vec![0; 50 << 20])?),
        (
            "deep nesting",
            seal(FrameKind::OplogSlice, &doc! {}, nested.as_bytes())?,
        ),
        (
            "a lying length",
            seal(FrameKind::OplogSlice, &doc! {}, &[255, 255, 255, 127, 0])?,
        ),
        ("another kind", seal(FrameKind::Image, &doc! {}, &[5, 0, 0, 0, 0])?),
    ];
    for (what, body) in &bodies {
        let status = posted(&headwater, oplog, agent_key, body.len(), body).await?;
        ensure!(status == 400, "{what} was answered with {status}");
        let truncated = posted(&headwater, oplog, agent_key, body.len(), &body[..body.len() / 2]).await?;
        ensure!(
            matches!(truncated, 0 | 400),
            "half of {what} was answered with {truncated}"
        );
    }
    comes_back(&env, &headwater, &source).await?;
    Ok(())
}

//! Problems around a service: missing keys, malicious requests, an unreachable source, a full disk. The service must report
//! them clearly, lose nothing, and continue.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bson::{Document, doc};
use bytes::Bytes;
use headwater_model::BackupState;
use headwater_protocol::frame::{FrameKind, seal};
use headwater_tests::shown::everywhere;
use headwater_tests::verification::{comes_back, restored, set_of, until_complete};
use headwater_tests::{Headwater, LogWatch, ReplicaSetSpec, TestEnvironment, filler_data, until};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The first alert that contains `text`.
fn alert(status: &Value, text: &str) -> Option<String> {
    let alerts = status.get("alerts")?.as_array()?;
    let found = alerts
        .iter()
        .filter_map(Value::as_str)
        .find(|alert| alert.contains(text))?;
    Some(found.to_owned())
}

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate shows each state"]
async fn an_unreachable_source_is_reported_and_backed_up_again_when_it_is_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    let absent = "mongodb://127.0.0.1:1/?replicaSet=rs0&serverSelectionTimeoutMS=1000";
    headwater
        .json(&["deployment", "add", "absent", "--uri", absent])
        .await?;
    headwater.start_agent().await?;
    // The unreachable source does not delay the other one.
    until_complete(&headwater).await?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "not reachable"))
        .await?;
    ensure!(reported.contains("absent"), "{reported}");
    headwater.run(["deployment", "remove", "absent", "--yes"]).await?;

    source.member_mut(0).kill()?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "default"))
        .await?;
    eprintln!("{reported}");
    source.member_mut(0).start_again().await?;
    source.primary().await?;
    source
        .client()
        .database("later")
        .collection::<Document>("c")
        .insert_one(doc! { "_id": 1 })
        .await?;
    comes_back(&env, &headwater, &source).await?;
    let silent = |status: &Value| alert(status, "default").is_none().then_some(());
    headwater.until("no alert any more", &["status"], silent).await
}

/// A member is started as a standalone for maintenance, on its usual port. The driver then removes it from its list.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_member_that_was_no_member_for_a_moment_is_taken_up_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let set = source.member(0).spec().replica_set.clone();
    for name in [None, set] {
        source.member_mut(0).stop().await?;
        source.member_mut(0).spec_mut().replica_set = name;
        source.member_mut(0).start_again().await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    source.primary().await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}

/// A small file system.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(folder: PathBuf, mebibytes: u32) -> Result<SmallDisk> {
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(&folder)
            .output()?;
        let said = String::from_utf8_lossy(&mounted.stderr);
        ensure!(mounted.status.success(), "cannot mount a small disk: {said}");
        Ok(SmallDisk(folder))
    }

    /// Fills the file system.
    fn fill(&self) -> Result<PathBuf> {
        let filler = self.0.join("filler");
        // Fails on purpose, once the disk is full.
        let _ = std::fs::write(&filler, vec![1; 200 << 20]);
        ensure!(filler.exists(), "nothing was written");
        Ok(filler)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the privileges of root"]
async fn a_full_store_is_reported_loses_nothing_and_is_used_again_when_there_is_space() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let disk = SmallDisk::mount(env.new_folder("disk")?, 128)?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 400, 10_000).await?;
    let store = format!("file:{}", disk.path().join("store").display());
    let mut headwater = env.headwater()?.with_env("HEADWATER_STORE_URI", &store);
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent().await?;
    until_complete(&headwater).await?;
    let before = comes_back(&env, &headwater, &source).await?;
    let filler = disk.fill()?;
    let mut agent_log = LogWatch::from_now(&headwater.log("agent"))?;
    let more: mongodb::Collection<Document> = source.client().database("more").collection("c");
    for id in 0..50 {
        more.insert_one(doc! { "_id": id, "text": "more ".repeat(5000) })
            .await?;
    }
    agent_log.until_logged("full").await?;
    let reported = headwater
        .until("an alert", &["status"], |status| alert(status, "full"))
        .await?;
    eprintln!("{reported}");
    everywhere(&headwater, "default", BackupState::StoreFull).await?;
    // This snapshot is taken once there is space again.
    headwater.json(&["snapshot", "take", "default"]).await?;
    // A restart with a full disk must not lose or damage anything.
    headwater.daemon()?.kill()?;
    if headwater.start_daemon().await.is_err() {
        bail!(
            "the daemon does not start on a full store: {}",
            headwater.log_tail("daemon")
        );
    }
    std::fs::remove_file(&filler)?;
    until("the alert to go", || async {
        let status = headwater.json(&["status"]).await?;
        ensure!(set_of(&status).is_some(), "the replica set is forgotten");
        Ok(alert(&status, "full").is_none().then_some(()))
    })
    .await?;
    comes_back(&env, &headwater, &source).await?;
    let old = restored(&env, &headwater, &before.to_string()).await?;
    let names = old.client().list_database_names().await?;
    ensure!(!names.contains(&"more".to_owned()), "{names:?}");
    Ok(())
}

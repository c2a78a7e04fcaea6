//! Two deployments share a daemon, and the callers of one cannot harm the other.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bson::doc;
use futures::{StreamExt, TryStreamExt, stream};
use headwater_model::limits;
use headwater_tests::daemon_logs::VERBOSE_LOG;
use headwater_tests::until::PATIENCE;
use headwater_tests::verification::until_stored;
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment, until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A daemon that backs up one source twice, as `neighbour` and as `own`. It has a key of each role for `own`.
pub struct Site {
    pub headwater: Headwater,
    pub source: ReplicaSet,
}

impl Site {
    pub async fn start(env: &TestEnvironment) -> Result<Site> {
        let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        // A pattern can keep a query busy with this text for half an hour.
        let order = doc! { "essay": "abcdefghijklmnopqrst.".repeat(100_000) };
        source
            .client()
            .database("shop")
            .collection("orders")
            .insert_one(order)
            .await?;
        let mut headwater = env
            .headwater()?
            .with_deletion_delay("1d")
            .with_env("HEADWATER_LOG", VERBOSE_LOG);
        headwater.start_daemon().await?;
        headwater.start_agent().await?;
        for name in ["neighbour", "own"] {
            headwater
                .json(&["deployment", "add", name, "--uri", &source.uri()])
                .await?;
        }
        let site = Site { headwater, source };
        for role in ["agent", "operator", "restorer"] {
            let key = json!({ "name": role, "role": role, "deployments": ["own"] });
            let made = site.admin("POST /api/v1/access/keys", key).await?;
            std::fs::write(site.key(role), made["key"].as_str().context("no key")?)?;
        }
        for name in ["neighbour", "own"] {
            let is_complete = |list: &Value| (list[0]["complete"] == true).then_some(());
            site.headwater
                .until("a snapshot", &["snapshot", "list", name], is_complete)
                .await?;
        }
        Ok(site)
    }

    pub fn key(&self, role: &str) -> PathBuf {
        match role {
            "admin" => self.headwater.node_folder().join("admin.key"),
            _ => self.headwater.folder().join(role),
        }
    }

    /// The status and the text of the answer.
    pub async fn send(&self, role: &str, route: &str, body: &Value) -> Result<(u16, String)> {
        let (key, body) = (self.key(role), Some(body).filter(|body| !body.is_null()));
        let answer = timeout(PATIENCE, self.headwater.request(route, Some(&key), body)).await;
        let (status, answer) = answer.with_context(|| format!("{route} hangs"))??;
        Ok((status, String::from_utf8_lossy(&answer).into_owned()))
    }

    pub async fn admin(&self, route: &str, body: Value) -> Result<Value> {
        let (status, answer) = self.send("admin", route, &body).await?;
        ensure!(status == 200, "{route}: {answer}");
        Ok(serde_json::from_str(&answer)?)
    }

    /// Sends the head of a request and `rest`, and leaves the connection open.
    async fn begin(&self, role: &str, route: &str, length: usize, rest: &str) -> Result<TcpStream> {
        let key = std::fs::read_to_string(self.key(role))?;
        let head = format!("{route} HTTP/1.1\r\nhost: test\r\nauthorization: Bearer {}", key.trim());
        let mut stream = TcpStream::connect(("127.0.0.1", self.headwater.port())).await?;
        stream
            .write_all(format!("{head}\r\ncontent-length: {length}\r\n\r\n{rest}").as_bytes())
            .await?;
        Ok(stream)
    }
}

async fn require_ok(stream: &mut TcpStream) -> Result<()> {
    let mut status = [0; 12];
    timeout(PATIENCE, stream.read_exact(&mut status))
        .await
        .context("no answer")??;
    ensure!(status.ends_with(b"200"), "{}", String::from_utf8_lossy(&status));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_uses_up_only_its_own_share() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let outcomes = [
        rejected_requests(&site).await.context("rejected requests"),
        restores(&site).await.context("restores"),
        slow_queries(&site).await.context("slow queries"),
        slow_uploads(&site).await.context("slow uploads"),
        idle_connections(&site).await.context("idle connections"),
        a_pipe_as_certificate(&site).await.context("a pipe as certificate"),
    ];
    let failures = Vec::from_iter(
        outcomes
            .into_iter()
            .filter_map(|outcome| Some(format!("{:#}", outcome.err()?))),
    );
    ensure!(failures.is_empty(), "{failures:#?}");
    Ok(())
}

async fn rejected_requests(site: &Site) -> Result<()> {
    let cancel = |_| site.send("restorer", "POST /api/v1/restores/999/cancel", &Value::Null);
    let requests = stream::iter(0..limits::AUDIT_KEPT + 20).map(cancel);
    requests.buffer_unordered(16).try_collect::<Vec<_>>().await?;
    let log = site.admin("GET /api/v1/access/log", Value::Null).await?;
    ensure!(log.as_array().map(Vec::len) == Some(limits::AUDIT_KEPT));
    ensure!(
        log.to_string().contains("done: key restorer"),
        "the creation of the key is gone"
    );
    Ok(())
}

async fn restores(site: &Site) -> Result<()> {
    let snapshots = site.admin("GET /api/v1/deployments/own/snapshots", Value::Null).await?;
    let order = json!({ "at": { "snapshot": snapshots[0]["id"] }, "to": "archive" });
    for _ in 0..limits::RESTORES_RUNNING_MAX {
        let (status, answer) = site
            .send("restorer", "POST /api/v1/deployments/own/restores", &order)
            .await?;
        ensure!(
            status == 200 || answer.contains("of own are already running"),
            "{answer}"
        );
    }
    let log = std::fs::read_to_string(site.headwater.log("daemon"))?;
    ensure!(
        !log.contains("planned again"),
        "a permanent rejection was planned again"
    );

    let order = json!({ "at": "latest", "to": "archive" });
    site.admin("POST /api/v1/deployments/neighbour/restores", order)
        .await
        .map(drop)
}

async fn slow_queries(site: &Site) -> Result<()> {
    let snapshots = site.admin("GET /api/v1/deployments/own/snapshots", Value::Null).await?;
    let at = json!({ "snapshot": snapshots[0]["id"] });
    let slow = json!({ "namespace": "shop.orders", "at": at, "filter": r"{essay:/(\w+\s?)+\d/}" }).to_string();
    let mut readers = Vec::new();
    for _ in 0..limits::PAST_READS_MAX {
        let mut reader = site
            .begin("restorer", "POST /api/v1/deployments/own/query", slow.len(), &slow)
            .await?;
        require_ok(&mut reader).await?;
        readers.push(reader);
    }
    let counted = site
        .headwater
        .run(["query", "neighbour", "shop.orders", "--count"])
        .await?;
    ensure!(counted.code == 0, "{counted:?}");
    Ok(())
}

async fn slow_uploads(site: &Site) -> Result<()> {
    let mut uploads = Vec::new();
    for length in [[10_000; 20], [limits::FRAME_MAX_BYTES; 20]].concat() {
        uploads.push(site.begin("agent", "POST /agent/v1/own/rs0/oplog", length, "x").await?);
    }
    let trickle = until("the end of the test", || async {
        uploads.iter().try_for_each(|upload| upload.try_write(b"x").map(drop))?;
        Ok(None)
    });
    // The status lists the neighbour first.
    let stored = until_stored(&site.headwater, site.source.mark("beside slow uploads").await?);
    tokio::select! {
        ended = trickle => ended,
        ended = stored => ended,
    }
}

async fn idle_connections(site: &Site) -> Result<()> {
    rlimit::increase_nofile_limit(limits::OPEN_FILES_WANTED)?;
    // The first route checks no key.
    for route in ["GET /livez", "GET /api/v1/access/caller"] {
        let mut idle = Vec::new();
        for _ in 0..limits::CONNECTIONS_MAX + 50 {
            let mut stream = site.begin("restorer", route, 0, "").await?;
            require_ok(&mut stream).await?;
            stream.write_all(b"G").await?;
            idle.push(stream);
        }
        until_stored(&site.headwater, site.source.mark("beside idle connections").await?).await?;
    }
    let log = std::fs::read_to_string(site.headwater.log("daemon"))?;
    ensure!(log.contains("too many connections"), "the log is silent");
    Ok(())
}

async fn a_pipe_as_certificate(site: &Site) -> Result<()> {
    let pipe = site.headwater.folder().join("pipe");
    ensure!(std::process::Command::new("mkfifo").arg(&pipe).status()?.success());
    for option in ["tlsCAFile", "tlsCertificateKeyFile"] {
        let uri = format!("{}&tls=true&{option}={}", site.source.uri(), pipe.display());
        let plan = json!({ "at": "latest", "to": { "uri": uri } });
        let (status, answer) = site
            .send("restorer", "POST /api/v1/deployments/own/restores/plan", &plan)
            .await?;
        ensure!(status != 200 && answer.contains("not a regular file"), "{answer}");
    }
    Ok(())
}

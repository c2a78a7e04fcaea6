//! Stalls a command in the middle of its answer, and removes the blocks that it has yet to read.

use std::path::PathBuf;
use std::process::Stdio;

use headwater_model::{Ts, limits};
use headwater_store::layout::images::position_of;
use headwater_tests::{LogWatch, damage};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, copy};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::*;

/// So much of an answer passes the relay at once. It overfills the command's pipe, so that the command waits for its reader, and
/// does not take the daemon for silent.
const PASSED_BYTES: u64 = 2 << 20;

/// The most bytes of documents that a daemon hands out while its command is stalled. Its read-ahead comes on top.
pub fn bytes_in_transit() -> usize {
    let setting = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_wmem").unwrap_or_default();
    let largest = setting.split_whitespace().next_back();
    let send_buffer: usize = largest.and_then(|bytes| bytes.parse().ok()).unwrap_or(4 * limits::MIB);

    // The daemon queues 4 MiB of lines. Its chunks and the relay's buffer take less than 2 MiB.
    send_buffer + PASSED_BYTES as usize + 6 * limits::MIB
}

/// A command whose answer a relay holds back. Not reading its output would not be enough, since the kernel may grow the command's
/// receive buffer to 32 MiB.
pub struct Stalled {
    command: Child,
    output: BufReader<ChildStdout>,
    log: LogWatch,
    release: watch::Sender<()>,
    _relay: JoinSet<()>,
}

impl Stalled {
    /// Returns once the command has printed a document, so its image is chosen.
    pub async fn start(headwater: &Headwater, line: &str) -> Result<Stalled> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let service = headwater.url(&listener.local_addr()?.to_string());
        let port = headwater.port();
        let (release, released) = watch::channel(());
        let mut relay = JoinSet::new();
        relay.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, port, released.clone()));
            }
        });

        let mut command = Command::from(headwater.command(line.split(' ')))
            .args(["--output", "json"])
            .env("HEADWATER_SERVICE", service)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut output = BufReader::new(command.stdout.take().context("no output")?);
        output.fill_buf().await?;

        Ok(Stalled {
            command,
            output,
            log: LogWatch::from_now(&headwater.log("daemon"))?,
            release,
            _relay: relay,
        })
    }

    /// Lets the command end, and returns its output. The daemon must have turned to another image for it.
    pub async fn finish_from_another_image(mut self) -> Result<Value> {
        self.release.send(())?;
        let mut printed = String::new();
        self.output.read_to_string(&mut printed).await?;
        let status = self.command.wait().await?;
        ensure!(status.success(), "the stalled command ended with {status}");

        self.log.until_logged("continues with another image").await?;
        Ok(serde_json::from_str(&printed)?)
    }
}

async fn forward(mut client: TcpStream, port: u16, mut released: watch::Receiver<()>) -> Result<u64> {
    let socket = TcpSocket::new_v4()?;
    // A buffer whose size is set does not grow.
    socket.set_recv_buffer_size(1 << 18)?;
    let mut daemon = socket.connect(([127, 0, 0, 1], port).into()).await?;
    let (mut from_client, mut to_client) = client.split();
    let (from_daemon, mut to_daemon) = daemon.split();

    let answering = async {
        let mut answers = from_daemon.take(PASSED_BYTES);
        if copy(&mut answers, &mut to_client).await? == PASSED_BYTES {
            released.changed().await?;
        }
        answers.set_limit(u64::MAX);
        anyhow::Ok(copy(&mut answers, &mut to_client).await?)
    };
    tokio::select! {
        asked = copy(&mut from_client, &mut to_daemon) => Ok(asked?),
        answered = answering => answered,
    }
}

/// Takes a snapshot that has every write so far, and returns its id.
pub async fn snapshot_of_present(shop: &Shop) -> Result<String> {
    // The command itself waits only briefly for a backup that lags.
    shop.mark().await?;
    let snapshot = ask(&shop.headwater, "snapshot take default --wait").await?;
    Ok(snapshot["id"].as_str().context("no id")?.to_owned())
}

/// Drops `shop.large`, deletes its snapshot, and grooms until the store has none of its blocks.
pub async fn remove_large(shop: &Shop, created_after: &str, snapshot: &str) -> Result<()> {
    let headwater = &shop.headwater;
    let created_after: Ts = created_after.parse()?;

    // Otherwise the drop would count as a loss, and its hold would keep the snapshot.
    ask(headwater, "hold expect default shop.large").await?;
    shop.db.run_command(doc! { "drop": "large" }).await?;
    let dropped_before: Ts = shop.mark().await?.parse()?;
    // The head keeps the blocks until it has applied the drop, for which a snapshot waits.
    ask(headwater, "snapshot take default --wait").await?;
    ask(headwater, &format!("snapshot delete default {snapshot} --yes")).await?;

    // A recovery image may have been written while the collection existed. It keeps the blocks until the next one, a minute later.
    let has_collection = |image: &PathBuf| {
        let position = image.file_name().and_then(|name| position_of(name.to_str()?));
        position.is_some_and(|at| created_after < at && at < dropped_before)
    };
    let are_gone = |_: &Value| {
        let images = damage::objects(headwater, "/images/").ok()?;
        (!images.iter().any(has_collection)).then_some(())
    };
    let groom = ["groom", "run", "default"];
    headwater
        .until("the removal of all images with shop.large", &groom, are_gone)
        .await?;

    // The last image may have gone after that groom had counted its blocks as live.
    headwater.json(&groom).await.map(drop)
}

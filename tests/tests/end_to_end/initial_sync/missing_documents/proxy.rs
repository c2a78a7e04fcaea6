//! A proxy between agent and service that changes what the agent sends, so that an initial sync misses documents or is held
//! up in the middle.

use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use headwater_block::slice::{self, LeafSlice};
use headwater_protocol::frame::{Frame, FrameKind, seal};
use headwater_protocol::slices::{SyncSliceHeader, documents};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Which requests the proxy passes on. Others wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gates {
    /// Whether the answer to the begin of the initial sync waits, and with it the scan.
    pub holds_scan: bool,
    /// Whether only the first slice of each part is passed on.
    pub first_slices_only: bool,
    /// Whether the end of the scan is passed on.
    pub scan_may_end: bool,
    /// Whether fetched documents are passed on.
    pub documents_may_arrive: bool,
}

/// A running proxy, which ends with the test's runtime.
pub struct Proxy {
    address: String,
    gates: watch::Sender<Gates>,
}

impl Proxy {
    /// Passes all requests on to `service`, but removes documents with the field `hole` from sync slices.
    #[expect(
        clippy::disallowed_methods,
        reason = "a proxy of the test's own, beside the processes under test"
    )]
    pub async fn start(service: &str) -> Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = format!("http://{}", listener.local_addr()?);
        let (gates, watched) = watch::channel(Gates::default());
        let service: Arc<str> = service.trim_start_matches("http://").into();
        tokio::spawn(async move {
            while let Ok((agent, _)) = listener.accept().await {
                let (service, watched) = (service.clone(), watched.clone());
                // If a connection breaks, the agent tries again.
                tokio::spawn(async move { forward(agent, &service, watched).await.ok() });
            }
        });
        Ok(Proxy { address, gates })
    }

    /// The address that the agent uses for the service.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Changes which requests are passed on.
    pub fn open(&self, which: impl FnOnce(&mut Gates)) {
        self.gates.send_modify(which);
    }
}

/// Handles one request and its answer, and closes the connection.
async fn forward(mut agent: TcpStream, service: &str, mut gates: watch::Receiver<Gates>) -> Result<()> {
    let mut received = Vec::new();
    let head_end = loop {
        if let Some(at) = received.windows(4).position(|four| four == b"\r\n\r\n") {
            break at + 4;
        }
        if agent.read_buf(&mut received).await? == 0 {
            return Ok(());
        }
    };
    let head = String::from_utf8(received[..head_end].to_vec())?;
    let length = head
        .lines()
        .filter_map(|line| line.split_once(':'))
        .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        .map_or(Ok(0), |(_, length)| length.trim().parse())?;
    while received.len() < head_end + length {
        if agent.read_buf(&mut received).await? == 0 {
            return Ok(());
        }
    }
    let mut body = Bytes::from(received).slice(head_end..);
    let path = head.split(' ').nth(1).context("a request without a path")?.to_owned();
    if path.ends_with("/sync/slice") {
        let (header, _) = opened(&body)?;
        gates
            .wait_for(|gates| header.number == 0 || !gates.first_slices_only)
            .await?;
        body = with_holes(body)?;
    } else if path.ends_with("/sync/end") {
        gates.wait_for(|gates| gates.scan_may_end).await?;
    } else if path.ends_with("/documents") {
        gates.wait_for(|gates| gates.documents_may_arrive).await?;
    }
    let mut service = TcpStream::connect(service).await?;
    for line in head.lines().filter(|line| !line.is_empty()) {
        let name = line.split(':').next().unwrap_or_default();
        if !["content-length", "connection"]
            .iter()
            .any(|own| name.eq_ignore_ascii_case(own))
        {
            service.write_all(format!("{line}\r\n").as_bytes()).await?;
        }
    }
    let own = format!("content-length: {}\r\nconnection: close\r\n\r\n", body.len());
    service.write_all(own.as_bytes()).await?;
    service.write_all(&body).await?;
    let mut answer = Vec::new();
    service.read_to_end(&mut answer).await?;
    if path.ends_with("/sync/begin") {
        gates.wait_for(|gates| !gates.holds_scan).await?;
    }
    agent.write_all(&answer).await?;
    agent.shutdown().await?;
    Ok(())
}

/// Header and documents of a sync slice of either form.
fn opened(body: &Bytes) -> Result<(SyncSliceHeader, Bytes)> {
    if FrameKind::SyncSlice.begins(body) {
        let frame = Frame::open(FrameKind::SyncSlice, body.clone())?;
        return Ok((frame.header()?, frame.payload()?));
    }
    let (slice, mut all) = (LeafSlice::open(body.clone())?, Vec::new());
    for leaf in slice.leaves.iter().flat_map(|(_, leaves)| leaves) {
        all.extend(slice::documents(leaf)?);
    }
    Ok((slice.header, all.concat().into()))
}

/// A slice that loses documents is sent on as plain documents.
fn with_holes(body: Bytes) -> Result<Bytes> {
    let (mut header, raw) = opened(&body)?;
    let mut kept = Vec::new();
    let mut count = 0;
    for document in documents(&raw) {
        let document = document?;
        if bson::RawDocument::from_bytes(document)?.get("hole")?.is_none() {
            kept.extend_from_slice(document);
            count += 1;
        }
    }
    if count == header.count {
        return Ok(body);
    }
    header.count = count;
    Ok(seal(FrameKind::SyncSlice, &header, &kept)?)
}

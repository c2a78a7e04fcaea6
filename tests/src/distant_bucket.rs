//! MinIO behind a link with latency, which counts its requests. The link has no limit of bandwidth.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{S3, s3};

/// The round trip to a bucket in another region, or the time to the first byte of one in the same.
pub const LATENCY: Duration = Duration::from_millis(30);
const CHUNK_BYTES: usize = 256 << 10;

/// Requests by their method; a listing counts as `LIST`.
pub type Requests = BTreeMap<String, u64>;

/// The server and its link. Dropping it removes both.
pub struct DistantBucket {
    port: u16,
    requests: Arc<Mutex<Requests>>,
    _link: JoinSet<()>,
    _server: S3,
}

impl DistantBucket {
    /// Each request takes `latency` longer, and so does each new connection.
    pub async fn start(latency: Duration) -> Result<DistantBucket> {
        let (server, listener) = (S3::start().await?, TcpListener::bind("127.0.0.1:0").await?);
        let (port, behind) = (listener.local_addr()?.port(), server.port());
        let (mut link, requests) = (JoinSet::new(), Arc::<Mutex<Requests>>::default());
        let counted = requests.clone();
        link.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, behind, latency, counted.clone()));
                // Either side may close a connection at any time.
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(DistantBucket {
            port,
            requests,
            _link: link,
            _server: server,
        })
    }

    /// The URI of a store in the bucket.
    pub fn uri(&self) -> String {
        s3::uri(self.port, "store")
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.requests.lock())
    }
}

/// HTTP/1.1 alternates, so the first bytes of a client after an answer begin a request.
async fn forward(mut client: TcpStream, port: u16, latency: Duration, requests: Arc<Mutex<Requests>>) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    sleep(latency).await;
    let ((mut questions, mut back), (mut answers, mut there)) = (client.split(), server.split());
    let is_answered = AtomicBool::new(true);
    let asking = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let length @ 1.. = questions.read(&mut chunk).await? {
            if is_answered.swap(false, Ordering::SeqCst) {
                *requests.lock().entry(kind(&chunk[..length])).or_default() += 1;
                if !latency.is_zero() {
                    sleep(latency).await;
                }
            }
            there.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    let answering = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let length @ 1.. = answers.read(&mut chunk).await? {
            is_answered.store(true, Ordering::SeqCst);
            back.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = asking => ended,
        ended = answering => ended,
    }
}

fn kind(request: &[u8]) -> String {
    let mut words = request.split(|byte| *byte == b' ').map(String::from_utf8_lossy);
    match (words.next(), words.next()) {
        (_, Some(target)) if target.contains("list-type=") => "LIST".to_owned(),
        (_, Some(target)) if target.ends_with("?delete") => "DELETE".to_owned(),
        (method, _) => method.unwrap_or_default().into_owned(),
    }
}

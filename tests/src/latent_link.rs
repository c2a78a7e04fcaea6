//! A link with latency before a server. It has no limit of bandwidth.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

const CHUNK_BYTES: usize = 256 << 10;

/// Gets the first bytes of each request.
type OnRequest = Arc<dyn Fn(&[u8]) + Send + Sync>;

/// The link. Dropping it closes all connections.
pub struct LatentLink {
    /// Where it listens on this machine.
    pub port: u16,
    _listening: JoinSet<()>,
}

impl LatentLink {
    /// Each request to the port `behind` takes `latency` longer, and so does each new connection.
    pub async fn start(behind: u16, latency: Duration, on_request: OnRequest) -> Result<LatentLink> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();

        let mut listening = JoinSet::new();
        listening.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, behind, latency, on_request.clone()));
                // Either side may close a connection at any time.
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(LatentLink {
            port,
            _listening: listening,
        })
    }
}

/// HTTP/1.1 and MongoDB's protocol alternate, so the first bytes of a client after an answer begin a request.
async fn forward(mut client: TcpStream, port: u16, latency: Duration, on_request: OnRequest) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    sleep(latency).await;
    let ((mut questions, mut back), (mut answers, mut there)) = (client.split(), server.split());
    let is_answered = AtomicBool::new(true);
    let asking = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let length @ 1.. = questions.read(&mut chunk).await? {
            if is_answered.swap(false, Ordering::SeqCst) {
                on_request(&chunk[..length]);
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

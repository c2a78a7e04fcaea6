//! A link with latency before a server, and maybe with a limit of bandwidth for each connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const CHUNK_BYTES: usize = 256 << 10;

/// Gets the first bytes of each request.
type OnRequest = Arc<dyn Fn(&[u8]) + Send + Sync>;

/// What each connection is like.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// Each request takes so much longer, and so does each new connection.
    pub latency: Duration,
    /// The bandwidth in each direction; `None` for no limit.
    pub bytes_per_second: Option<u64>,
}

impl From<Duration> for Line {
    fn from(latency: Duration) -> Line {
        Line {
            latency,
            bytes_per_second: None,
        }
    }
}

impl Line {
    /// Waits until so many bytes have passed, after those that pass until `busy_until`.
    async fn transmit(self, bytes: usize, busy_until: &mut Instant) {
        /// A timer is late by up to this, which must not lower the bandwidth.
        const SLACK: Duration = Duration::from_millis(3);
        if let Some(rate) = self.bytes_per_second {
            let begin = (*busy_until).max(Instant::now() - SLACK);
            *busy_until = begin + Duration::from_secs_f64(bytes as f64 / rate as f64);
            sleep_until(*busy_until).await;
        }
    }
}

/// The link. Dropping it closes all connections.
pub struct LatentLink {
    /// Where it listens on this machine.
    pub port: u16,
    _listening: JoinSet<()>,
}

impl LatentLink {
    /// Forwards each connection to the port `behind`.
    pub async fn start(behind: u16, line: impl Into<Line>, on_request: OnRequest) -> Result<LatentLink> {
        let line = line.into();
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();

        let mut listening = JoinSet::new();
        listening.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, behind, line, on_request.clone()));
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
async fn forward(mut client: TcpStream, port: u16, line: Line, on_request: OnRequest) -> Result<()> {
    let latency = line.latency;
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    sleep(latency).await;
    let ((mut questions, mut back), (mut answers, mut there)) = (client.split(), server.split());
    let is_answered = AtomicBool::new(true);
    let asking = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut busy_until = Instant::now();
        while let length @ 1.. = questions.read(&mut chunk).await? {
            if is_answered.swap(false, Ordering::SeqCst) {
                on_request(&chunk[..length]);
                if !latency.is_zero() {
                    sleep(latency).await;
                }
            }
            line.transmit(length, &mut busy_until).await;
            there.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    let answering = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut busy_until = Instant::now();
        while let length @ 1.. = answers.read(&mut chunk).await? {
            is_answered.store(true, Ordering::SeqCst);
            line.transmit(length, &mut busy_until).await;
            back.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = asking => ended,
        ended = answering => ended,
    }
}

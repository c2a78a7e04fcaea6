//! A proxy before an HTTP server. Some requests fail as with real networks and overloaded services.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::s3;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// Nothing special.
    None,
    /// It is refused because of too many requests, without effect.
    Throttled,
    /// It fails without effect.
    FailedBefore,
    /// Its connection is reset, without effect.
    Reset,
    /// It takes effect, and the answer is an error.
    FailedAfter,
    /// It takes effect, and the connection closes without an answer.
    Unanswered,
    /// The connection closes in the middle of the answer.
    Truncated,
    /// It is delayed.
    Slow,
    /// Its condition is removed, so that it is always carried out.
    Unconditional,
    /// It has no effect, and gets this answer: the status, and the code in the body.
    Answered(u16, &'static str),
}

/// A request, for the function that decides what happens to it.
#[derive(Clone, Debug)]
pub struct Request {
    /// The number of the request, counted from 0.
    pub number: u64,
    /// `GET`, `PUT`, …
    pub method: String,
    /// Path and query.
    pub target: String,
    /// Everything before the body, in lower case.
    pub head: String,
}

type Decide = Box<dyn FnMut(&Request) -> Mishap + Send>;

/// The proxy. Dropping it closes its port.
pub struct HttpFront {
    port: u16,
    mishaps: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for HttpFront {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HttpFront {
    /// Starts a proxy before `port`, which calls `decide` for every request.
    #[expect(
        clippy::disallowed_methods,
        reason = "a proxy of the test environment runs beside the test"
    )]
    pub async fn before(port: u16, decide: impl FnMut(&Request) -> Mishap + Send + 'static) -> Result<HttpFront> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let own = listener.local_addr()?.port();
        let (decide, mishaps) = (
            Arc::new(Mutex::new(Box::new(decide) as Decide)),
            Arc::new(AtomicU64::new(0)),
        );
        let counted = mishaps.clone();
        let numbers = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (decide, counted, numbers) = (decide.clone(), counted.clone(), numbers.clone());
                // A client may close its connection at any time.
                tokio::spawn(async move { serve(stream, port, &decide, &counted, &numbers).await.ok() });
            }
        });
        Ok(HttpFront {
            port: own,
            mishaps,
            task,
        })
    }

    /// Starts a proxy before a bucket that gives this answer to every replacement and deletion.
    pub async fn immutable(port: u16, status: u16, code: &'static str) -> Result<HttpFront> {
        let mut written = BTreeSet::new();
        HttpFront::before(port, move |request| {
            let is_conditional = request.head.contains("if-none-match") || request.head.contains("if-generation-match");
            let is_forbidden = match request.method.as_str() {
                "PUT" => !written.insert(request.target.clone()) && !is_conditional,
                // Azure's deletions come in a batch.
                method => method == "DELETE" || request.target.contains("comp=batch"),
            };
            if is_forbidden {
                Mishap::Answered(status, code)
            } else {
                Mishap::None
            }
        })
        .await
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Number of requests that something happened to.
    pub fn mishaps(&self) -> u64 {
        self.mishaps.load(Ordering::SeqCst)
    }
}

const THROTTLED: &[u8] = b"HTTP/1.1 503 Slow Down\r\nContent-Length: 76\r\nConnection: close\r\n\r\n<Error><Code>SlowDown</Code><Message>Reduce your rate.</Message></Error>    ";
const FAILED: &[u8] = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// The head that the server gets, without its last, empty line.
///
/// Google's service is nearly S3: the condition has another header, and the client encodes more of a path. So its requests are
/// translated. A request to S3 that was changed needs a new signature.
fn forwarded(head: &str, request: &Request, mishap: Mishap) -> String {
    let is_of_s3 = request.target.starts_with(&format!("/{}", s3::BUCKET));
    let is_changed = mishap == Mishap::Unconditional || !head.contains("AWS4-");
    let is_signed_again = is_of_s3 && is_changed;
    let (mut target, mut signature) = (request.target.clone(), String::new());
    if is_signed_again {
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        target = path
            .replace("%2F", "/")
            .replace("%2D", "-")
            .replace("%2E", ".")
            .replace("%5F", "_")
            + query;
        signature = s3::signed(&request.method, &target);
    }
    let mut kept = format!(
        "{} {target} HTTP/1.1\r\n{signature}Connection: close\r\n",
        request.method
    );
    for (name, value) in head.lines().skip(1).filter_map(|line| line.split_once(':')) {
        match name.to_ascii_lowercase().as_str() {
            "connection" => {}
            "if-none-match" | "x-goog-if-generation-match" if mishap == Mishap::Unconditional => {}
            "x-goog-if-generation-match" => kept.push_str("if-none-match: *\r\n"),
            name if is_signed_again && s3::SIGNED_HEADERS.contains(&name) => {}
            _ => kept.extend([name, ":", value, "\r\n"]),
        }
    }
    kept
}

/// Handles one request. Every answer closes the connection.
async fn serve(
    mut client: TcpStream,
    port: u16,
    decide: &Mutex<Decide>,
    counted: &AtomicU64,
    numbers: &AtomicU64,
) -> Result<()> {
    let mut bytes = Vec::new();
    let head_ends = loop {
        if let Some(at) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            break at + 4;
        }
        anyhow::ensure!(client.read_buf(&mut bytes).await? > 0, "no request");
    };
    let head = String::from_utf8_lossy(&bytes[..head_ends]).into_owned();
    let mut parts = head.split_whitespace();
    let request = Request {
        number: numbers.fetch_add(1, Ordering::SeqCst),
        method: parts.next().context("no method")?.to_owned(),
        target: parts.next().context("no target")?.to_owned(),
        head: head.to_lowercase(),
    };
    let header = |name: &str| {
        let mut lines = head.lines().filter_map(|line| line.split_once(':'));
        lines
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim().to_owned())
    };
    let length: usize = header("content-length").map_or(Ok(0), |value| value.parse())?;
    while bytes.len() < head_ends + length {
        anyhow::ensure!(client.read_buf(&mut bytes).await? > 0, "half a request");
    }
    let mishap = decide.lock()(&request);
    if mishap != Mishap::None {
        counted.fetch_add(1, Ordering::SeqCst);
    }
    match mishap {
        Mishap::Throttled => return Ok(client.write_all(THROTTLED).await?),
        Mishap::FailedBefore => return Ok(client.write_all(FAILED).await?),
        Mishap::Reset => return Ok(client.set_zero_linger()?),
        Mishap::Answered(status, code) => {
            let body = format!("<Error><Code>{code}</Code><Message>as some services say</Message></Error>");
            let length = body.len();
            let answer =
                format!("HTTP/1.1 {status} Other\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
            return Ok(client.write_all(answer.as_bytes()).await?);
        }
        Mishap::Slow => tokio::time::sleep(Duration::from_millis(300)).await,
        _ => {}
    }
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    server
        .write_all((forwarded(&head, &request, mishap) + "\r\n").as_bytes())
        .await?;
    server.write_all(&bytes[head_ends..]).await?;
    let mut answer = Vec::new();
    server.read_to_end(&mut answer).await?;
    let answer = match mishap {
        Mishap::FailedAfter => FAILED,
        Mishap::Unanswered => &[],
        // The connection closes within the body, if the answer has one of some size.
        Mishap::Truncated => &answer[..answer.len() - answer.len() / 4],
        _ => &answer,
    };
    client.write_all(answer).await?;
    client.shutdown().await?;
    Ok(())
}

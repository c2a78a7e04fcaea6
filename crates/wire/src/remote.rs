//! Reads a point in time from a daemon.
//!
//! A daemon answers few requests at once, while clients leave cursors open for minutes. So a scan whose reader pauses ends
//! its request, and continues with a new one after the last batch. It does the same when its daemon is lost.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use headwater_host::Host;
use headwater_model::{Namespace, limits};
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{DefinitionsRequest, PastLine, ReadOptions, ScanRequest};
use serde::Serialize;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout};

use crate::answer::{Answer, Chunks, split};
use crate::catalog::Catalog;
use crate::error::{Code, Result};
use crate::memory::MemoryTracker;

/// Batches that wait for the reader, so that daemon and client work at the same time.
const BATCHES_AHEAD: usize = 2;
/// The least time that a request waits for its reader, in which a client can decode a reply.
const READER_WAIT_MIN: Duration = Duration::from_millis(500);
/// The longest such wait: half the time after which a silent connection counts as broken.
const READER_WAIT_MAX: Duration = Duration::from_secs(60);
/// The first pause after a daemon was busy or unreachable. Each further pause is longer by this much.
const RETRY_STEP: Duration = Duration::from_millis(100);
/// These retries take a minute together, which is enough for a daemon to restart.
const RETRIES: u32 = 35;

/// The daemons that have the backup.
#[async_trait]
pub trait Daemon: Send + Sync {
    /// Posts a request to a route of the deployment. A lost connection is [`RequestErrorKind::Unavailable`].
    async fn ask(&self, route: &str, request: serde_json::Value) -> std::result::Result<Chunks, RequestError>;
}

pub type Documents = BoxStream<'static, Result<Bytes>>;

/// One point in time of a backup.
pub struct Remote {
    pub host: Host,
    pub catalog: Catalog,
    pub memory: MemoryTracker,
    daemon: Box<dyn Daemon>,
    at: At,
    options: ReadOptions,
    with_sizes: OnceCell<Catalog>,
    permits: Semaphore,
}

/// How a request of a scan ended.
enum RequestEnd {
    Complete,
    /// The reader has yet to take this batch.
    Paused(Result<Vec<Bytes>>),
}

impl Remote {
    pub fn new(host: Host, daemon: Box<dyn Daemon>, opened: DefinitionsRequest, catalog: Catalog) -> Remote {
        Remote {
            // Any time but a snapshot is pinned to the position that it resolved to, so that all reads see the same data.
            at: match opened.at {
                At::Snapshot(_) => opened.at,
                _ => At::Position(catalog.at),
            },
            host,
            catalog,
            memory: MemoryTracker::default(),
            daemon,
            options: opened.options,
            with_sizes: OnceCell::new(),
            // One of the daemon's slots for reads stays free for other users.
            permits: Semaphore::new(limits::PAST_READS_MAX - 1),
        }
    }

    /// The catalog with sizes, which are read when a client first asks for them.
    pub async fn sizes(&self) -> Result<&Catalog> {
        let request = DefinitionsRequest {
            at: self.at.clone(),
            sizes: true,
            options: self.options.clone(),
        };
        let read = || async {
            let (_permit, chunks) = self.ask("definitions", &request).await?;
            Catalog::read(chunks).await
        };
        self.with_sizes.get_or_try_init(|| with_retries(read)).await
    }

    pub fn request(&self, name: &Namespace, selection: &[u8], limit: Option<u64>) -> ScanRequest {
        ScanRequest {
            namespace: name.to_string(),
            at: self.at.clone(),
            selection: BASE64_STANDARD.encode(selection),
            resume_after: None,
            limit,
            count: false,
            options: self.options.clone(),
        }
    }

    pub async fn count(&self, mut request: ScanRequest) -> Result<u64> {
        request.count = true;
        with_retries(|| async {
            let (_permit, chunks) = self.ask("scan", &request).await?;
            let mut answer = Answer::new(chunks);
            let mut count = None;
            while let Some(line) = answer.next().await? {
                if let PastLine::Count(counted) = line {
                    count = Some(counted);
                }
            }
            count.ok_or_else(|| RequestError::internal("the daemon's answer has no count"))
        })
        .await
    }

    /// Starts a scan, which runs ahead of its reader and ends when that is dropped.
    pub fn scan(self: Arc<Self>, request: ScanRequest) -> Documents {
        let (sender, mut receiver) = mpsc::channel(BATCHES_AHEAD);
        let task = self
            .host
            .clone()
            .spawn(async move { self.feed(request, &sender).await });

        // The end of the channel is not the end of the collection unless the task says so.
        let end = async {
            task.await
                .map_err(|error| Code::OperationFailed.because(error))?
                .map(|()| Vec::new())
        };
        let batches = stream::poll_fn(move |cx| receiver.poll_recv(cx)).chain(stream::once(end));
        batches
            .map_ok(|batch| stream::iter(batch).map(Ok))
            .try_flatten()
            .boxed()
    }

    /// Sends the batches of a scan to `reader`, with as many requests as that takes. Progress resets the count of failures.
    async fn feed(&self, mut request: ScanRequest, reader: &mpsc::Sender<Result<Vec<Bytes>>>) -> Result<()> {
        let mut failures = 0;
        loop {
            let before = request.resume_after.clone();
            let end = self.scan_once(&mut request, reader).await;
            if request.resume_after != before {
                failures = 0;
            }

            match end {
                Ok(RequestEnd::Complete) => return Ok(()),
                Ok(RequestEnd::Paused(batch)) => _ = reader.send(batch).await,
                Err(error) => back_off(error, &mut failures).await?,
            }
        }
    }

    /// Sends one request, and moves its resume token past each batch.
    async fn scan_once(
        &self,
        request: &mut ScanRequest,
        reader: &mpsc::Sender<Result<Vec<Bytes>>>,
    ) -> std::result::Result<RequestEnd, RequestError> {
        let (_permit, chunks) = self.ask("scan", request).await?;
        let mut answer = Answer::new(chunks);
        let began = Instant::now();
        let mut max_wait = None;
        while let Some(line) = answer.next().await? {
            let PastLine::Batch(batch) = line else { continue };
            let documents = self.memory.track(batch.documents).and_then(split);
            let count = documents.as_ref().map_or(0, Vec::len) as u64;
            request.resume_after = batch.resume_token;
            request.limit = request.limit.map(|limit| limit.saturating_sub(count));

            // A new request may take as long to start as this one did, so waiting twice that time for the reader is worthwhile.
            let max_wait =
                max_wait.get_or_insert_with(|| (began.elapsed() * 2).clamp(READER_WAIT_MIN, READER_WAIT_MAX));
            match timeout(*max_wait, reader.reserve()).await {
                Ok(Ok(permit)) => permit.send(documents),
                _ => return Ok(RequestEnd::Paused(documents)),
            }
        }
        Ok(RequestEnd::Complete)
    }

    async fn ask(
        &self,
        route: &str,
        request: &impl Serialize,
    ) -> std::result::Result<(SemaphorePermit<'_>, Chunks), RequestError> {
        let request = serde_json::to_value(request).map_err(RequestError::internal)?;
        let permit = self.permits.acquire().await.map_err(RequestError::internal)?;
        Ok((permit, self.daemon.ask(route, request).await?))
    }
}

async fn with_retries<T, F: Future<Output = std::result::Result<T, RequestError>>>(
    attempt: impl Fn() -> F,
) -> Result<T> {
    let mut failures = 0;
    loop {
        match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(error) => back_off(error, &mut failures).await?,
        }
    }
}

/// Waits for the next attempt, or returns the error if there is none.
async fn back_off(error: RequestError, failures: &mut u32) -> Result<()> {
    *failures += 1;
    if error.kind != RequestErrorKind::Unavailable || *failures > RETRIES {
        return Err(error.into());
    }
    sleep(RETRY_STEP * *failures).await;
    Ok(())
}

//! The client of the service: every call of `protocol::agent`, retried until it is answered.
//!
//! If a node cannot be reached, is busy, full or broken, the call goes to the next node after a growing pause, for as
//! long as it takes. The protocol makes all calls harmless to repeat. The caller gets an answer, or a [`RequestError`] that
//! a retry would not change.

mod body;
mod polls;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_host::real::Watched;
use headwater_host::{Backoff, Host};
use headwater_model::{ReplicaSetId, limits};
use headwater_protocol::agent::{Accepted, OpenReply, OpenRequest, OplogAck, OrdersReply, OrdersRequest, SyncEnd};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

pub use self::body::Body;
use crate::repeats::repeated;
use crate::settings::AgentSettings;

/// One POST request.
#[derive(Clone, Debug)]
pub struct Call {
    /// The URL.
    pub url: String,
    /// The API key, sent as bearer token.
    pub key: Arc<str>,
    /// The content type of the body.
    pub content: &'static str,
    /// The body.
    pub body: Body,
}

/// Sends a POST to a node: [`crate::http`] in the product, a simulated network in simulations. It must limit the time.
#[async_trait]
pub trait HttpTransport: Send + Sync {
    /// Status and body of the answer, or why there is none. Without an answer, the call may have been carried out or not.
    async fn post(&self, call: Call) -> Result<(u16, Bytes), String>;
}

/// The client of the service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    transport: Arc<dyn HttpTransport>,
    urls: Arc<[String]>,
    /// The index of the URL in use, modulo their number.
    url_index: Arc<AtomicUsize>,
    /// The same for orders. They keep the agent's leases, so they do not leave a node that answers them for one that may be silent.
    orders_index: Arc<AtomicUsize>,
    key: Watched<Arc<str>>,
    host: Host,
    /// The permits of each [`Queue`].
    permits: Arc<[Semaphore; 5]>,
    streams: Arc<AtomicUsize>,
    batch: Arc<polls::OpenBatch>,
}

/// Calls wait for their turn, so that connections do not grow with streams. Each kind has its own queue: initial syncs
/// must not delay the oplog, and nothing may delay the request for orders, which keeps the agent's leases.
#[derive(Clone, Copy)]
enum Queue {
    Orders,
    /// Separate from reports, since opening a stream reads the store, which may be slow.
    Opens,
    Reports,
    Oplog,
    Documents,
}

/// The settings cannot work.
#[derive(Debug, thiserror::Error)]
pub enum InvalidService {
    /// No URL at all.
    #[error("no service URL is set; specify at least one, as http://host:port")]
    NoUrl,
    /// The HTTP client could not be created.
    #[error("the HTTP client could not be set up: {0}")]
    Client(String),
}

/// What an HTTP answer means for the call.
#[derive(Debug, PartialEq)]
enum Verdict {
    Answered,
    Retry(String),
    Refused(RequestError),
}

fn classify(status: u16, body: &[u8]) -> Verdict {
    if (200..300).contains(&status) {
        return Verdict::Answered;
    }

    match serde_json::from_slice::<RequestError>(body) {
        Ok(error) => match error.kind {
            RequestErrorKind::Unavailable | RequestErrorKind::StoreFull | RequestErrorKind::Internal => {
                Verdict::Retry(format!("{:?}: {}", error.kind, error.message))
            }
            _ => Verdict::Refused(error),
        },
        // The body is not from the service, so the status decides. 408, 425 and 429 mean timeout, too early and too many.
        Err(_) if status >= 500 || matches!(status, 408 | 425 | 429) => Verdict::Retry(format!("HTTP status {status}")),
        Err(_) => {
            let kind = match status {
                401 => RequestErrorKind::Unauthorized,
                403 => RequestErrorKind::Forbidden,
                404 => RequestErrorKind::NotFound,
                409 => RequestErrorKind::Conflict,
                _ => RequestErrorKind::Invalid,
            };
            Verdict::Refused(RequestError::new(
                kind,
                format!("HTTP status {status} without an explanation"),
            ))
        }
    }
}

/// The result of a call that was answered. The outer error means that the agent tries again.
fn outcome<R: DeserializeOwned>(status: u16, body: &[u8]) -> Result<Result<R, RequestError>, String> {
    match classify(status, body) {
        Verdict::Answered => serde_json::from_slice(body)
            .map(Ok)
            .map_err(|error| format!("the service's answer cannot be read: {error}")),
        Verdict::Retry(reason) => Err(reason),
        Verdict::Refused(error) => Ok(Err(error)),
    }
}

fn json<B: Serialize>(body: &B) -> Result<Body, RequestError> {
    let text = serde_json::to_vec(body).map_err(|error| {
        RequestError::new(
            RequestErrorKind::Invalid,
            format!("the request cannot be written as JSON: {error}"),
        )
    })?;
    Ok(Bytes::from(text).into())
}

/// The longest pause between two attempts. It is short, so that a node that is back, or has taken over, gets data soon.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The factor that shortens the pause of an oplog upload after a failed connection, so that a failover delays it little.
///
/// Such an attempt costs no more than a poll. So all streams together may retry as often as they may poll, and each at most four
/// times as often as usual.
fn pause_factor(streams: usize) -> f64 {
    (streams as f64 / limits::IDLE_POLLS_PER_SECOND as f64).clamp(0.25, 1.0)
}

/// How long to wait for an answer: 3 s, plus 1 s per MiB of the body. A stopped node accepts connections but never
/// answers. Repeating a call is harmless. The limit doubles with each failure, up to 60 s, so that a slow node can
/// finish.
pub(crate) fn answer_timeout(body_bytes: usize, failures: u32) -> Duration {
    let first = Duration::from_secs(3) + Duration::from_secs(1) * (body_bytes >> 20) as u32;
    (first * (1 << failures.min(5))).min(Duration::from_secs(60))
}

/// How long the other nodes may take to give orders. With the pause between two requests, that stays below the silence after which
/// an agent loses its leases.
const OTHERS_ANSWER_WITHIN: Duration = Duration::from_secs(2);

const ORDERS: &str = "/agent/v1/orders";
const JSON: &str = "application/json";
const FRAME: &str = "application/octet-stream";

impl Service {
    /// A client of the service. `transport` sends the requests.
    pub fn new(
        host: Host,
        settings: &AgentSettings,
        transport: Arc<dyn HttpTransport>,
    ) -> Result<Service, InvalidService> {
        if settings.service.is_empty() {
            return Err(InvalidService::NoUrl);
        }

        let urls = settings
            .service
            .iter()
            .map(|url| url.trim_end_matches('/').to_owned())
            .collect();
        Ok(Service {
            transport,
            urls,
            url_index: Arc::default(),
            orders_index: Arc::default(),
            key: settings.key.clone(),
            host,
            permits: Arc::new(std::array::from_fn(|_| Semaphore::new(limits::SERVICE_CALLS_AT_ONCE))),
            streams: Arc::default(),
            batch: Arc::default(),
        })
    }

    /// How many streams share this client.
    pub(crate) fn streams(&self) -> usize {
        self.streams.load(Ordering::Relaxed)
    }

    pub(crate) fn set_streams(&self, streams: usize) {
        self.streams.store(streams, Ordering::Relaxed);
    }

    /// `POST /agent/v1/orders`. A node that is cut off from its cluster still answers, so the others are asked too.
    pub async fn orders(&self, request: &OrdersRequest) -> Result<OrdersReply, RequestError> {
        let reply: OrdersReply = self.call(Queue::Orders, ORDERS, JSON, json(request)?).await?;
        if !reply.is_cut_off {
            return Ok(reply);
        }

        let better = tokio::time::timeout(OTHERS_ANSWER_WITHIN, self.orders_of_another_node(request)).await;
        Ok(better.ok().flatten().unwrap_or(reply))
    }

    /// The first reply of another node that is not cut off. All further calls go to that node.
    async fn orders_of_another_node(&self, request: &OrdersRequest) -> Option<OrdersReply> {
        let without_wait = OrdersRequest {
            wait_ms: 0,
            ..request.clone()
        };
        let body = json(&without_wait).ok()?;
        let ask = async |(index, url): (usize, &String)| {
            let call = self.call_to(url, ORDERS, JSON, body.clone());
            let (status, answer) = self.transport.post(call).await.ok()?;
            let reply: OrdersReply = outcome(status, &answer).ok()?.ok()?;
            (!reply.is_cut_off).then_some((index, reply))
        };

        let in_use = self.orders_index.load(Ordering::Relaxed) % self.urls.len();
        let mut replies = FuturesUnordered::new();
        for other in self.urls.iter().enumerate() {
            if other.0 != in_use {
                replies.push(ask(other));
            }
        }
        loop {
            if let Some((index, reply)) = replies.next().await? {
                self.orders_index.store(index, Ordering::Relaxed);
                self.url_index.store(index, Ordering::Relaxed);
                return Some(reply);
            }
        }
    }

    /// `POST …/open`.
    pub async fn open(&self, set: &ReplicaSetId, request: &OpenRequest) -> Result<OpenReply, RequestError> {
        self.call(Queue::Opens, &path(set, "open"), JSON, json(request)?).await
    }

    /// `POST …/sync/begin`.
    pub async fn sync_begin(&self, set: &ReplicaSetId, frame: Bytes) -> Result<Accepted, RequestError> {
        self.call(Queue::Documents, &path(set, "sync/begin"), FRAME, frame.into())
            .await
    }

    /// `POST …/sync/slice`.
    pub async fn sync_slice(&self, set: &ReplicaSetId, slice: Body) -> Result<Accepted, RequestError> {
        self.call(Queue::Documents, &path(set, "sync/slice"), FRAME, slice)
            .await
    }

    /// Makes a single attempt at [`Service::sync_slice`], and returns whether the slice was accepted.
    pub async fn offer_sync_slice(&self, set: &ReplicaSetId, slice: Body) -> bool {
        let _permit = self.permits[Queue::Documents as usize].acquire().await;
        let url = &self.urls[self.url_index.load(Ordering::Relaxed) % self.urls.len()];
        let answer_timeout = answer_timeout(slice.size(), 0);
        let call = self.call_to(url, &path(set, "sync/slice"), FRAME, slice);

        match tokio::time::timeout(answer_timeout, self.transport.post(call)).await {
            Ok(Ok((status, body))) => matches!(outcome(status, &body), Ok(Ok(Accepted {}))),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// `POST …/sync/end`.
    pub async fn sync_end(&self, set: &ReplicaSetId, end: &SyncEnd) -> Result<Accepted, RequestError> {
        self.call(Queue::Documents, &path(set, "sync/end"), JSON, json(end)?)
            .await
    }

    /// `POST …/oplog`.
    pub async fn oplog(&self, set: &ReplicaSetId, frame: Bytes) -> Result<OplogAck, RequestError> {
        self.call(Queue::Oplog, &path(set, "oplog"), FRAME, frame.into()).await
    }

    /// `POST …/documents`.
    pub async fn documents(&self, set: &ReplicaSetId, frame: Bytes) -> Result<Accepted, RequestError> {
        self.call(Queue::Documents, &path(set, "documents"), FRAME, frame.into())
            .await
    }

    /// Sends the other calls to the next node, if they use this one. An idle agent has no other way to learn that it is gone.
    fn leave(&self, node: usize) {
        let nodes = self.urls.len();
        let next = |in_use: usize| (in_use % nodes == node % nodes).then(|| in_use.wrapping_add(1));
        let _ = self.url_index.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    async fn call<R: DeserializeOwned>(
        &self,
        queue: Queue,
        path: &str,
        content: &'static str,
        body: Body,
    ) -> Result<R, RequestError> {
        self.call_with(queue, path, content, || Ok(body.clone())).await
    }

    fn call_to(&self, url: &str, path: &str, content: &'static str, body: Body) -> Call {
        Call {
            url: format!("{url}{path}"),
            key: Arc::clone(&self.key.recent()),
            content,
            body,
        }
    }

    /// Makes the body anew for each attempt.
    async fn call_with<R: DeserializeOwned>(
        &self,
        queue: Queue,
        path: &str,
        content: &'static str,
        mut body: impl FnMut() -> Result<Body, RequestError>,
    ) -> Result<R, RequestError> {
        let in_use = match queue {
            Queue::Orders => &self.orders_index,
            _ => &self.url_index,
        };

        let mut backoff = Backoff::new(Duration::from_millis(100), LONGEST_PAUSE);
        loop {
            // The time in the queue does not count against the node. The semaphore is never closed.
            let permit = self.permits[queue as usize].acquire().await;
            let url_index = in_use.load(Ordering::Relaxed);
            let url = &self.urls[url_index % self.urls.len()];
            let body = body()?;
            let answer_timeout = answer_timeout(body.size(), backoff.failures());
            let call = self.call_to(url, path, content, body);

            let posted = tokio::time::timeout(answer_timeout, self.transport.post(call)).await;
            let factor = match (&posted, queue) {
                (Ok(Err(_)), Queue::Oplog) => pause_factor(self.streams()),
                _ => 1.0,
            };
            let posted = posted.unwrap_or_else(|_| Err(format!("no answer within {} s", answer_timeout.as_secs())));
            let has_answered = posted.is_ok();
            let reason = match posted.and_then(|(status, body)| outcome(status, &body)) {
                Ok(outcome) => return outcome,
                Err(reason) => reason,
            };

            // Calls run at the same time. Only the first one that fails moves on to the next node, or they would skip nodes.
            let _ = in_use.compare_exchange(
                url_index,
                url_index.wrapping_add(1),
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            if matches!(queue, Queue::Orders) {
                self.leave(url_index);
            }
            drop(permit);
            let wait = backoff.after_failure(self.host.entropy.number()).mul_f64(factor);
            let attempt = backoff.failures();
            repeated!(warn, (url, has_answered), service = %url, path, attempt, "{reason}; trying again");
            tokio::time::sleep(wait).await;
        }
    }
}

fn path(set: &ReplicaSetId, call: &str) -> String {
    format!("/agent/v1/{}/{}/{call}", set.deployment(), set.set())
}

#[cfg(test)]
mod tests {
    use headwater_protocol::agent::PollRequest;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    fn refusal(kind: RequestErrorKind) -> Vec<u8> {
        serde_json::to_vec(&RequestError::new(kind, "refused")).unwrap()
    }

    #[test]
    fn temporary_errors_are_retried_and_others_are_returned() {
        for kind in [
            RequestErrorKind::Unavailable,
            RequestErrorKind::StoreFull,
            RequestErrorKind::Internal,
        ] {
            assert!(
                matches!(classify(kind.status(), &refusal(kind)), Verdict::Retry(_)),
                "{kind:?}"
            );
        }
        for kind in [
            RequestErrorKind::Unauthorized,
            RequestErrorKind::NotFound,
            RequestErrorKind::Invalid,
            RequestErrorKind::Gap,
            RequestErrorKind::Stale,
            RequestErrorKind::Conflict,
        ] {
            assert!(
                matches!(classify(kind.status(), &refusal(kind)), Verdict::Refused(r) if r.kind == kind),
                "{kind:?}"
            );
        }
    }

    #[test]
    fn only_agents_with_few_streams_try_a_node_that_is_down_more_often() {
        assert_eq!([0, 1, 125, 250, 1000].map(pause_factor), [0.25, 0.25, 0.5, 1.0, 1.0]);
    }

    #[test]
    fn answers_of_a_proxy_in_between_are_understood_by_their_status() {
        assert!(matches!(classify(502, b"<html>"), Verdict::Retry(_)));
        assert!(matches!(classify(429, b""), Verdict::Retry(_)));
        assert!(matches!(classify(413, b""), Verdict::Refused(r) if r.kind == RequestErrorKind::Invalid));
        assert_eq!(classify(204, b""), Verdict::Answered);
    }

    pub(super) async fn listener_and_client() -> (tokio::net::TcpListener, Service) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = AgentSettings::new(vec![format!("http://{}", listener.local_addr().unwrap())], "key", "a");
        let http = Arc::new(crate::http::Http::new(&settings).unwrap());
        let service = Service::new(Host::real().unwrap(), &settings, http).unwrap();
        (listener, service)
    }

    /// Serves as a node that gives orders with this digest, and answers every other call with this status.
    async fn serve(listener: &tokio::net::TcpListener, digest: u64, status: u16) {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut request = Vec::new();
            stream.read_until(b'}', &mut request).await.unwrap();

            let is_for_orders = String::from_utf8_lossy(&request).contains(ORDERS);
            let status = if is_for_orders { 200 } else { status };
            let body = format!(r#"{{"deployments": [], "digest": {digest}}}"#);
            let head = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}",
                body.len()
            );
            stream
                .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
                .await
                .unwrap();
        }
    }

    #[tokio::test]
    async fn orders_stay_with_their_node_when_another_call_moves_on() {
        let (first, mut service) = listener_and_client().await;
        let (second, of_second) = listener_and_client().await;
        service.urls = [&service.urls[..], &of_second.urls].concat().into();

        let calls = async {
            let set = "shop/rs0".parse().unwrap();
            let rejected = service.oplog(&set, Bytes::from("{}")).await.unwrap_err();
            assert_eq!(rejected.kind, RequestErrorKind::Conflict);

            let request = serde_json::from_str(r#"{"agent": "a", "host": "h", "version": "1"}"#).unwrap();
            service.orders(&request).await.unwrap()
        };
        tokio::select! {
            biased;
            orders = calls => assert_eq!(orders.digest, Some(1)),
            _ = futures::future::join(serve(&first, 1, 503), serve(&second, 2, 409)) => panic!("the nodes have ended"),
        }
    }

    #[tokio::test]
    async fn a_repeated_report_tells_its_age() {
        let (listener, service) = listener_and_client().await;
        let report = r#"{"agent": "a", "incarnation": 1, "source_silent_ms": 7000, "clock_ms": 0}"#;
        let (set, report) = ("shop/rs0".parse().unwrap(), serde_json::from_str(report).unwrap());
        let unanswered = async || {
            let (mut stream, mut body) = (BufReader::new(listener.accept().await.unwrap().0), vec![b'{']);
            stream.read_until(b'{', &mut Vec::new()).await.unwrap();
            stream.read_until(b'}', &mut body).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
            serde_json::from_slice::<PollRequest>(&body).unwrap()
        };
        let (first, second) = tokio::select! {
            _ = service.poll(&set, report) => panic!("nothing answers"),
            both = async { (unanswered().await, unanswered().await) } => both,
        };
        assert!(second.source_silent_ms >= 7200, "{second:?}");
        assert!(second.clock_ms > first.clock_ms, "{second:?}");
    }

    #[tokio::test]
    async fn chunks_arrive_as_one_body_of_a_declared_length_at_each_attempt() {
        let (listener, service) = listener_and_client().await;
        let set = "shop/rs0".parse().unwrap();
        let chunks = ["one", "", " two", " three."].map(Bytes::from).to_vec();
        let unanswered = async || {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = Vec::new();
            while !request.ends_with(b"three.") {
                assert_ne!(stream.read_until(b'.', &mut request).await.unwrap(), 0);
            }
            String::from_utf8(request).unwrap()
        };

        let attempts = tokio::select! {
            _ = service.sync_slice(&set, Body { chunks }) => panic!("nothing answers"),
            both = async { [unanswered().await, unanswered().await] } => both,
        };

        for request in attempts {
            assert!(request.contains("\r\ncontent-length: 14\r\n"), "{request}");
            assert!(request.ends_with("\r\n\r\none two three."), "{request}");
        }
    }

    #[tokio::test]
    async fn calls_beyond_the_limit_wait_without_delaying_other_kinds() {
        let (listener, service) = listener_and_client().await;
        let (set, most) = ("shop/rs0".parse().unwrap(), limits::SERVICE_CALLS_AT_ONCE);
        // A large frame gets much time, so no call is repeated during the test.
        let frame = Body::from(Bytes::from(vec![0; 50 << 20]));
        let slices = futures::future::join_all((0..2 * most).map(|_| service.sync_slice(&set, frame.clone())));
        let accept = async || {
            let (mut stream, mut line) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            stream.read_line(&mut line).await.unwrap();
            (line, stream)
        };
        let next_call = async {
            let mut unanswered = Vec::new();
            for _ in 0..most {
                unanswered.push(accept().await);
            }
            tokio::select! {
                _ = service.oplog(&set, Bytes::new()) => panic!("nothing answers"),
                (line, _) = accept() => line,
            }
        };
        tokio::select! {
            _ = slices => panic!("nothing answers"),
            line = next_call => assert!(line.contains("/oplog"), "{line}"),
        }
    }
}

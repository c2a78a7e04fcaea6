//! The one policy by which every request to a bucket is repeated. It works below the client library, whose own retries are
//! off, so it covers the requests that the library lacks, and a failed page of a listing costs only that page.
//!
//! Every request may be repeated: if the first attempt of a conditional write took effect, the next one finds the object.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_host::Backoff;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use super::client::is_certificate_error;
use super::pages::Truncated;

/// How long a request to a bucket is repeated after its first failure. Callers have limits of their own, and another daemon
/// may take over.
const STORE_RETRY_SECONDS: u64 = 30;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// A service that is back is used again within this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The codes that are transient although their status does not say so, from the error lists of S3, KMS, Google and Azure.
const TRANSIENT_CODES: [&str; 14] = [
    "ConditionalRequestConflict",
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "OperationAborted",
    "OperationTimedOut",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestTimeout",
    "ServerBusy",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// Whether an answer says that there is no space. Ceph and Backblaze say so with 403, MinIO with 400 or 507.
pub fn is_quota_error(answer: &str) -> bool {
    const SIGNS: [&str; 6] = [
        "QuotaExceeded",
        "StorageFull",
        "InsufficientStorage",
        "Insufficient Storage",
        "EntityTooLarge",
        "storage cap",
    ];
    SIGNS.iter().any(|sign| answer.contains(sign))
}

/// Whether the same request may get another answer than this error.
pub fn is_transient(status: StatusCode, body: &str) -> bool {
    let has_code = |code: &&str| body.contains(&format!("<Code>{code}</Code>"));
    let is_lasting = matches!(
        status,
        StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED | StatusCode::INSUFFICIENT_STORAGE
    );
    let is_server_error = status.is_server_error() && !is_lasting;
    let is_busy = matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
    !is_quota_error(body) && (is_server_error || is_busy || TRANSIENT_CODES.iter().any(has_code))
}

/// Whether a request without a complete answer would fail in the same way again.
fn is_permanent(error: &HttpError) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<reqwest::Error>());
    is_certificate_error(error) || cause.is_some_and(|cause| cause.is_builder() || cause.is_redirect())
}

/// Repeats the requests of a client.
#[derive(Debug)]
pub struct Retrying(pub HttpClient);

struct Attempt {
    outcome: Result<HttpResponse, HttpError>,
    /// Whether another attempt may do better.
    is_retryable: bool,
}

impl Retrying {
    /// Sends the request once. It reads the whole answer, since that may end early.
    async fn attempt(&self, request: HttpRequest) -> Attempt {
        // S3 reports the failure to join the parts of an upload in the body of a success.
        let may_hide_error = request.method() == Method::POST;
        let uri = request.uri().clone();
        let answered = async {
            let (head, body) = self.0.execute(request).await?.into_parts();
            Ok::<(_, Bytes), HttpError>((head, body.bytes().await?))
        };

        match answered.await {
            Ok((mut head, body)) => {
                // The library drops the field that says whether a listing has more pages, so `pages.rs` gets it by this mark.
                if let Some(mark) = Truncated::of(uri.query().unwrap_or_default(), &body) {
                    head.extensions.insert(mark);
                }

                let may_be_error = may_hide_error || !head.status.is_success();
                let is_retryable = may_be_error && is_transient(head.status, &String::from_utf8_lossy(&body));
                let outcome = Ok(HttpResponse::from_parts(head, body.into()));
                Attempt { outcome, is_retryable }
            }
            Err(error) => {
                let is_retryable = !is_permanent(&error);
                Attempt {
                    outcome: Err(error),
                    is_retryable,
                }
            }
        }
    }
}

#[async_trait]
impl HttpService for Retrying {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        let mut first_failure = None;
        let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            let Attempt { outcome, is_retryable } = self.attempt(request.clone()).await;
            if !is_retryable {
                return outcome;
            }
            let failing_since = *first_failure.get_or_insert_with(Instant::now);
            if failing_since.elapsed().as_secs() >= STORE_RETRY_SECONDS {
                return outcome;
            }

            let status = outcome.ok().map(|answer| answer.status().as_u16());
            tracing::debug!(method = %request.method(), status, "repeating a request to a bucket");
            // The nanoseconds serve as jitter, so that requests which have failed together are not repeated together.
            let jitter = began.elapsed().subsec_nanos();
            tokio::time::sleep(pauses.after_failure(jitter.into())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use object_store::client::HttpRequestBody;

    use super::*;

    /// A service that gives one answer to so many requests, and succeeds afterwards.
    #[derive(Debug)]
    struct Failing(u16, &'static str, Arc<AtomicU32>);

    #[async_trait]
    impl HttpService for Failing {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            if self.2.fetch_sub(1, Ordering::SeqCst) == 0 {
                return Ok(HttpResponse::new(String::new().into()));
            }
            let mut answer = HttpResponse::new(format!("<Error><Code>{}</Code></Error>", self.1).into());
            *answer.status_mut() = StatusCode::from_u16(self.0).unwrap();
            Ok(answer)
        }
    }

    /// Whether a request outlasts so many failures.
    async fn passes(method: Method, status: u16, code: &'static str, failures: u32) -> bool {
        let service = Failing(status, code, Arc::new(failures.into()));
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = method;
        let answer = Retrying(HttpClient::new(service)).call(request).await.unwrap();
        answer.into_body().bytes().await.unwrap().is_empty()
    }

    #[tokio::test(start_paused = true)]
    async fn the_code_of_an_answer_decides_with_its_status() {
        for (method, status, code, is_repeated) in [
            (Method::GET, 503, "SlowDown", true),
            (Method::GET, 429, "", true),
            (Method::PUT, 400, "RequestTimeout", true),
            (Method::PUT, 409, "OperationAborted", true),
            (Method::POST, 200, "InternalError", true),
            (Method::GET, 200, "InternalError", false),
            (Method::PUT, 501, "NotImplemented", false),
            (Method::PUT, 507, "XMinioStorageFull", false),
            (Method::PUT, 503, "QuotaExceeded", false),
            (Method::PUT, 403, "AccessDenied", false),
            (Method::PUT, 409, "BlobImmutableDueToPolicy", false),
        ] {
            assert_eq!(passes(method, status, code, 8).await, is_repeated, "{status} {code}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_retries_end_after_their_time() {
        let began = Instant::now();
        assert!(!passes(Method::GET, 503, "SlowDown", 1000).await);
        assert!((30..=35).contains(&began.elapsed().as_secs()));
    }
}

//! Calls the service over HTTP. Several addresses are tried in turn; a request goes to the next one only if it is a GET, or
//! was certainly not carried out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headwater_model::Feature;
use headwater_protocol::admin::ClusterView;
use headwater_protocol::error::RequestError;
use headwater_protocol::needs::{Needs, Request};
use reqwest::{Method, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::ca_certificates;
use crate::exit::Exit;
use crate::failure::{CommandError, Outcome, innermost};

/// Every release answers here quickly, for every key of a user, and says which releases its daemons run.
const CLUSTER_PATH: &str = "/api/v1/cluster";

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// A connection counts as broken if the service sends nothing for so long while the command waits for it. The `read_timeout` of
/// the HTTP client would also count the time in which the command waits for the reader of its output.
const SILENCE_DEADLINE: Duration = Duration::from_secs(120);
/// How long a request that changes nothing waits for the answer to begin before the next address is tried, if there is one.
const NEXT_ADDRESS_DEADLINE: Duration = Duration::from_secs(5);
/// How long a request whose answer was lost is repeated, and the pause before each repetition.
const REPEAT_FOR: Duration = Duration::from_secs(60);
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// How to reach a service.
#[derive(Clone, PartialEq, Eq)]
pub struct Access {
    /// Addresses, tried in turn.
    pub services: Vec<String>,
    /// The API key.
    pub key: String,
    /// CA certificates, PEM, for a service with `https`; `None` for those of the system.
    pub ca_pem: Option<Vec<u8>>,
}

/// A client of the service. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    access: Access,
    /// The index of the address that is tried first: the last one that has carried out a change. Another daemon may not have
    /// heard of that change yet.
    first: Arc<AtomicUsize>,
    /// Whether the service runs in this process, and so ends with the command.
    pub is_of_own_process: bool,
}

impl Client {
    /// Creates a client; it does not connect yet.
    pub fn new(access: Access) -> Outcome<Self> {
        headwater_host::real::use_aws_lc();
        let secured = access.services.iter().any(|url| ca_certificates::is_secured(url));
        let unusable = |error: reqwest::Error| {
            let failure = CommandError::new(
                Exit::Failed,
                format!("the HTTP client cannot start: {}", innermost(&error)),
            );
            if secured {
                failure.help("pass the CA certificate of the backup server with --ca-file")
            } else {
                failure
            }
        };

        let builder = reqwest::Client::builder();
        let builder = ca_certificates::with_ca(builder, secured, access.ca_pem.as_deref()).map_err(unusable)?;
        let http = builder
            .connect_timeout(CONNECT_DEADLINE)
            // Neither a proxy nor the target of a redirect may get the API key.
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("headwater/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(unusable)?;
        Ok(Client {
            http,
            access,
            first: Arc::default(),
            is_of_own_process: false,
        })
    }

    /// Marks the service as one that runs in this process.
    pub fn of_own_process(self) -> Client {
        Client {
            is_of_own_process: true,
            ..self
        }
    }

    /// Sends a GET request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        read(self.send(Method::GET, path).await?).await
    }

    /// Sends a GET request whose query needs features.
    pub async fn get_needing<T: DeserializeOwned>(&self, needs: &Needs, path: &str) -> Outcome<T> {
        read(self.send_needing(needs, Method::GET, path, None::<&()>).await?).await
    }

    /// Whether the daemons have a feature, for a command that can do without it and says so.
    pub async fn has(&self, feature: Feature) -> Outcome<bool> {
        Ok(self.is_of_own_process
            || self
                .get::<ClusterView>(CLUSTER_PATH)
                .await?
                .running_level()
                .has(feature))
    }

    /// Fails if a daemon is too old. Each request checks its own needs; this lets a command check those of several before the first.
    pub async fn require(&self, needs: &Needs) -> Outcome {
        if needs.is_empty() {
            return Ok(());
        }
        reject_if_too_old(needs, &self.get(CLUSTER_PATH).await?)
    }

    /// Sends a GET request that takes long, to the first address that answers a quick one.
    pub async fn get_patiently<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        let quick = self.stream(CLUSTER_PATH).await?;
        let mut client = self.clone();
        client.access.services = vec![quick.url().origin().ascii_serialization()];
        client.get(path).await
    }

    /// Sends a POST request.
    pub async fn post<B: Request, T: DeserializeOwned>(&self, path: &str, body: &B) -> Outcome<T> {
        read(self.send_needing(&body.needs(), Method::POST, path, Some(body)).await?).await
    }

    /// Sends a POST request that is carried out only once however often it arrives, since its `body` has a token. If the
    /// connection breaks before the answer arrives, the request is repeated for a minute.
    pub async fn post_idempotent<B: Request, T: DeserializeOwned>(&self, path: &str, body: &B) -> Outcome<T> {
        let mut unanswered_since = None;
        loop {
            let answer = self.post(path, body).await;
            let Err(failure) = &answer else { return answer };
            if failure.is_unanswered {
                unanswered_since.get_or_insert_with(Instant::now);
            }

            // A request is repeated only after an answer was lost. Before that, every error is final.
            let is_over = unanswered_since.is_none_or(|since| since.elapsed() >= REPEAT_FOR);
            if is_over || !matches!(failure.exit, Exit::Unreachable | Exit::Retry) {
                return answer;
            }
            tokio::time::sleep(REPEAT_AFTER).await;
        }
    }

    /// Sends a POST request without a body.
    pub async fn post_empty<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        read(self.send(Method::POST, path).await?).await
    }

    /// Sends a DELETE request.
    pub async fn delete(&self, path: &str) -> Outcome {
        self.send(Method::DELETE, path).await.map(drop)
    }

    /// Sends a DELETE request, and reads the answer: what is left.
    pub async fn delete_and_read<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        read(self.send(Method::DELETE, path).await?).await
    }

    /// Sends a GET request whose answer is a stream.
    pub async fn stream(&self, path: &str) -> Outcome<Response> {
        self.send(Method::GET, path).await
    }

    /// Sends a POST request whose answer is a stream.
    pub async fn post_stream<B: Request>(&self, path: &str, body: &B) -> Outcome<Response> {
        self.send_needing(&body.needs(), Method::POST, path, Some(body)).await
    }

    /// Whether the service at the first address is ready.
    pub async fn is_ready(&self) -> bool {
        let Some(service) = self.access.services.first() else {
            return false;
        };
        let answer = self
            .http
            .get(format!("{service}/readyz"))
            .timeout(SILENCE_DEADLINE)
            .send()
            .await;
        answer.is_ok_and(|response| response.status().is_success())
    }

    async fn send(&self, method: Method, path: &str) -> Outcome<Response> {
        self.send_needing(&Needs::default(), method, path, None::<&()>).await
    }

    async fn send_needing<B: Serialize>(
        &self,
        needs: &Needs,
        method: Method,
        path: &str,
        body: Option<&B>,
    ) -> Outcome<Response> {
        let mut last_error =
            CommandError::new(Exit::Usage, "no service address is set").help("pass --service http://HOST:PORT");
        let services = &self.access.services;
        let first = self.first.load(Ordering::Relaxed);
        for attempt in 0..services.len() {
            let index = (first + attempt) % services.len();
            let service = &services[index];
            let has_next = attempt + 1 < services.len();

            // The releases are checked at each address, since nothing proves that all belong to one cluster.
            if !needs.is_empty() && !self.is_of_own_process {
                match self.cluster_at(service, answer_deadline(has_next)).await {
                    Ok(cluster) => reject_if_too_old(needs, &cluster)?,
                    Err(error) if matches!(error.exit, Exit::Unreachable | Exit::Retry) => {
                        last_error = error;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }

            let request = self
                .http
                .request(method.clone(), format!("{service}{path}"))
                .bearer_auth(&self.access.key);
            let request = match body {
                Some(body) => request.json(body),
                None => request,
            };

            // A GET changes nothing, so the next address may get it even if this one has received it.
            let may_try_next = has_next && method == Method::GET;
            let sent = match tokio::time::timeout(answer_deadline(may_try_next), request.send()).await {
                Ok(sent) => sent,
                Err(_) if may_try_next => continue,
                Err(_) => return Err(silence_error()),
            };

            last_error = match sent {
                Ok(response) if response.status().is_success() => {
                    if method != Method::GET {
                        self.first.store(index, Ordering::Relaxed);
                    }
                    return Ok(response);
                }
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => error_of(response).await,
                Ok(response) => return Err(error_of(response).await),

                // A daemon has said why it cannot serve. That explains more than another daemon that is down.
                Err(error) if error.is_connect() && last_error.exit == Exit::Retry => continue,
                Err(error) if may_try_next => broken_connection_error(&error),
                Err(error) if error.is_connect() => connect_error(service, &error),
                Err(error) => return Err(broken_connection_error(&error)),
            };
        }
        Err(last_error)
    }

    async fn cluster_at(&self, service: &str, deadline: Duration) -> Outcome<ClusterView> {
        let request = self
            .http
            .get(format!("{service}{CLUSTER_PATH}"))
            .bearer_auth(&self.access.key);
        match request.timeout(deadline).send().await {
            Ok(response) if response.status().is_success() => read(response).await,
            Ok(response) => Err(error_of(response).await),
            Err(error) if error.is_connect() => Err(connect_error(service, &error)),
            Err(error) => Err(broken_connection_error(&error)),
        }
    }
}

/// How long a request waits for its answer to begin.
fn answer_deadline(may_try_next: bool) -> Duration {
    if may_try_next {
        NEXT_ADDRESS_DEADLINE
    } else {
        SILENCE_DEADLINE
    }
}

fn reject_if_too_old(needs: &Needs, cluster: &ClusterView) -> Outcome {
    let level = cluster.level_for(needs);
    let Some((option, feature)) = needs.unmet(level) else {
        return Ok(());
    };

    let message = format!(
        "{option} needs Headwater {} or newer, but a daemon runs {}, so the request was not sent",
        feature.level().first_release(),
        level.first_release()
    );
    Err(CommandError::new(Exit::Conflict, message).help("upgrade every daemon that `headwater cluster status` lists"))
}

/// The next piece of an answer; `None` at its end.
pub async fn next_piece(response: &mut Response) -> Outcome<Option<Bytes>> {
    let piece = tokio::time::timeout(SILENCE_DEADLINE, response.chunk()).await;
    piece
        .map_err(|_| silence_error())?
        .map_err(|error| broken_connection_error(&error))
}

async fn body(mut response: Response) -> Outcome<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(piece) = next_piece(&mut response).await? {
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

async fn read<T: DeserializeOwned>(response: Response) -> Outcome<T> {
    serde_json::from_slice(&body(response).await?).map_err(|error| unreadable(&error))
}

/// The failure of an answer that is not the expected JSON.
pub fn unreadable(error: &serde_json::Error) -> CommandError {
    let failure = CommandError::new(Exit::Failed, format!("cannot read the service's response: {error}"));
    failure.help("use the same version of headwater on both sides")
}

async fn error_of(response: Response) -> CommandError {
    let status = response.status();
    let body = body(response).await.unwrap_or_default();
    match serde_json::from_slice::<RequestError>(&body) {
        Ok(error) => error.into(),
        Err(_) => {
            let failure = CommandError::new(
                Exit::Failed,
                format!("a response with status {status} does not come from a Headwater service"),
            );
            failure.help("check the address given with --service")
        }
    }
}

fn connect_error(service: &str, error: &reqwest::Error) -> CommandError {
    let reason = innermost(error);
    let help = match reason.as_str() {
        reason if reason.contains("certificate") => {
            "pass the CA certificate of the backup server with --ca-file, and use the host name of its certificate"
        }
        reason if reason.contains("corrupt message") => "it may not use TLS: write http:// instead of https://",
        _ => "start `headwater daemon`, or pass its address with --service",
    };
    CommandError::new(Exit::Unreachable, format!("no service answers at {service}: {reason}")).help(help)
}

/// The failure of a connection that broke after the request was sent: it is unknown whether the service carried it out.
fn broken_connection_error(error: &reqwest::Error) -> CommandError {
    lost_answer_error(&innermost(error))
}

fn silence_error() -> CommandError {
    lost_answer_error(&format!("no data was received for {} s", SILENCE_DEADLINE.as_secs()))
}

fn lost_answer_error(reason: &str) -> CommandError {
    let message = format!("the connection to the service was lost: {reason}");
    let failure = CommandError {
        is_unanswered: true,
        ..CommandError::new(Exit::Unreachable, message)
    };
    failure.help("see `headwater status` for what was done, then run the command again if necessary")
}

#[cfg(test)]
mod tests {
    use actix_web::{App, HttpResponse, HttpServer, web};
    use headwater_protocol::error::RequestErrorKind;
    use headwater_protocol::retention::GroomRequest;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn said(path: web::Path<u16>) -> HttpResponse {
        let refusal = |kind| HttpResponse::build(status(kind)).json(RequestError::new(kind, "reason"));
        match path.into_inner() {
            200 => HttpResponse::Ok().json([1, 2]),
            401 => refusal(RequestErrorKind::Unauthorized),
            404 => refusal(RequestErrorKind::NotFound),
            409 => refusal(RequestErrorKind::Conflict),
            503 => refusal(RequestErrorKind::Unavailable),
            422 => refusal(RequestErrorKind::NotRestorable),
            507 => refusal(RequestErrorKind::StoreFull),
            302 => HttpResponse::Found().insert_header(("location", "/200")).finish(),
            _ => HttpResponse::BadGateway().body("<html>proxy</html>"),
        }
    }

    fn status(kind: RequestErrorKind) -> actix_web::http::StatusCode {
        actix_web::http::StatusCode::from_u16(kind.status()).unwrap()
    }

    async fn with_service<T>(ask: impl AsyncFnOnce(String) -> T) -> T {
        with_answers(said, ask).await
    }

    async fn with_answers<T, F>(answer: fn(web::Path<u16>) -> F, ask: impl AsyncFnOnce(String) -> T) -> T
    where
        F: Future<Output = HttpResponse> + 'static,
    {
        let server = HttpServer::new(move || App::new().route("/{status}", web::to(answer)));
        let server = server.workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", server.addrs()[0]);
        let server = server.run();
        let handle = server.handle();
        let asking = async {
            let answer = ask(url).await;
            handle.stop(false).await;
            answer
        };
        futures::join!(server, asking).1
    }

    fn client(services: &[&str]) -> Client {
        let services = services.iter().map(|s| (*s).to_owned()).collect();
        Client::new(Access {
            services,
            key: "k".into(),
            ca_pem: None,
        })
        .unwrap()
    }

    #[actix_rt::test]
    async fn every_answer_of_a_service_has_its_exit_code() {
        with_service(async |url: String| {
            let client = client(&[&url]);
            for (path, exit) in [
                ("/401", Exit::Auth),
                ("/404", Exit::NotFound),
                ("/409", Exit::Conflict),
                ("/503", Exit::Retry),
                ("/422", Exit::NotRestorable),
                ("/507", Exit::Retry),
                ("/502", Exit::Failed),
                ("/302", Exit::Failed),
            ] {
                assert_eq!(client.get::<Vec<u8>>(path).await.unwrap_err().exit, exit, "{path}");
            }
            assert_eq!(client.get::<Vec<u8>>("/200").await.unwrap(), [1, 2]);
            assert_eq!(client.get::<String>("/200").await.unwrap_err().exit, Exit::Failed);
        })
        .await;
    }

    #[actix_rt::test]
    async fn a_daemon_that_is_down_does_not_hide_the_answer_of_another() {
        // A socket that is bound and does not listen refuses connections, and keeps its port.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let down = format!("http://{}", socket.local_addr().unwrap());

        with_service(async |url: String| {
            let error = client(&[&url, &down, &down]).get::<Vec<u8>>("/503").await.unwrap_err();
            assert_eq!((error.exit, error.message.as_str()), (Exit::Retry, "reason"));
        })
        .await;
    }

    #[actix_rt::test]
    async fn the_daemon_that_has_taken_an_order_is_asked_for_it() {
        // It cannot take the order, and has not heard of it yet.
        let lagging = |path: web::Path<u16>| said(if *path == 200 { 503 } else { 404 }.into());
        let able = |_| said(200.into());

        with_answers(lagging, async |first: String| {
            with_answers(able, async |second: String| {
                let client = client(&[&first, &second]);
                client.post::<_, Vec<u8>>("/200", &ORDER).await.unwrap();
                assert_eq!(client.clone().get::<Vec<u8>>("/1").await.unwrap(), [1, 2]);
            })
            .await;
        })
        .await;
    }

    const ORDER: GroomRequest = GroomRequest { dry_run: true };

    /// Answers the third connection only. The first two break once the request has arrived.
    async fn answers_at_last(listener: tokio::net::TcpListener) -> Vec<String> {
        let mut asked = Vec::new();
        for number in 1..=3 {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"true}") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            asked.push(String::from_utf8(request).unwrap().to_lowercase());
            if number == 3 {
                let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nConnection: close\r\n\r\n[8]";
                stream.write_all(answer).await.unwrap();
            }
        }
        asked
    }

    #[tokio::test]
    async fn an_order_with_a_token_is_repeated_when_its_answer_is_lost_and_others_are_not() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = client(&[&url]);
        let asking = async {
            let once = client.post::<_, Vec<u8>>("/orders", &ORDER).await.unwrap_err();
            assert_eq!((once.exit, once.is_unanswered), (Exit::Unreachable, true));
            client.post_idempotent::<_, Vec<u8>>("/orders", &ORDER).await
        };
        let (asked, answer) = futures::join!(answers_at_last(listener), asking);
        assert_eq!((asked.len(), answer.unwrap()), (3, vec![8]));
        // Nothing listens at this address, so the request was certainly not carried out, and the user gets the error at once.
        let unreachable = self::client(&["http://127.0.0.1:1"]);
        let unheard = unreachable.post_idempotent::<_, Vec<u8>>("/orders", &ORDER).await;
        assert!(!unheard.unwrap_err().is_unanswered);
    }

    #[actix_rt::test]
    async fn services_are_tried_in_turn() {
        with_service(async |url: String| {
            let unreachable = "http://127.0.0.1:1";
            assert_eq!(
                client(&[unreachable, &url]).get::<Vec<u8>>("/200").await.unwrap(),
                [1, 2]
            );
            assert_eq!(
                client(&[unreachable]).get::<Vec<u8>>("/200").await.unwrap_err().exit,
                Exit::Unreachable
            );
            assert_eq!(
                client(&[&url, unreachable])
                    .get::<Vec<u8>>("/404")
                    .await
                    .unwrap_err()
                    .exit,
                Exit::NotFound
            );
        })
        .await;
    }
}

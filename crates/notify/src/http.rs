//! What all channels over HTTP have in common: each message is a POST with JSON. An address may contain a credential, so
//! neither the log nor an error repeats one.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, bail};
use headwater_client::ca_certificates;
use headwater_client::failure::innermost;
use headwater_config::channels::Secret;
use headwater_daemon_context::channels::NotifyError;
use headwater_host::real::{Authorities, Watched};
use reqwest::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Proxy, StatusCode};
use serde::Serialize;

use super::text::one_line;

/// How long a service may take to answer.
const DEADLINE: Duration = Duration::from_secs(10);
/// Bytes of an answer that are read: more than the services need to explain an error.
const ANSWER_MAX_BYTES: usize = 2 << 10;

/// Where a channel sends its messages.
pub struct Endpoint {
    http: Watched<reqwest::Client>,
    url: Secret,
    header: Option<(HeaderName, HeaderValue)>,
    has_proxy: bool,
}

/// An answer other than success.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its status.
    pub status: StatusCode,
    /// Its text, on one line and shortened.
    pub text: String,
}

impl Answer {
    /// An answer with this text.
    pub fn new(status: StatusCode, text: &str) -> Self {
        Answer {
            status,
            text: one_line(text),
        }
    }
}

impl Endpoint {
    /// Creates an endpoint; it does not connect yet. `setting` names the address in errors.
    ///
    /// With `https` the service needs a certificate of an authority that the system trusts, or of one of `authorities`; so does
    /// the proxy. Without `proxy` the service is called directly: a proxy of the environment, `http_proxy`, was not meant to
    /// get these credentials.
    pub fn new(setting: &str, url: &Secret, proxy: Option<&Secret>, authorities: &Authorities) -> anyhow::Result<Self> {
        headwater_host::real::use_aws_lc();
        let secured = ca_certificates::is_secured(url.reveal())
            || proxy.is_some_and(|proxy| ca_certificates::is_secured(proxy.reveal()));
        // The library's error may repeat the address, so it is dropped.
        let Ok(parsed_proxy) = proxy.map(|proxy| Proxy::all(proxy.reveal())).transpose() else {
            bail!("alerts.webhookProxy is not a valid address; write http://HOST:PORT");
        };

        let http = authorities
            .map(move |pem| {
                let builder = reqwest::Client::builder().no_proxy();
                let builder = parsed_proxy
                    .iter()
                    .cloned()
                    .fold(builder, reqwest::ClientBuilder::proxy);
                ca_certificates::with_extra_ca(builder, secured, pem.as_deref())?
                    .timeout(DEADLINE)
                    .redirect(reqwest::redirect::Policy::none())
                    .user_agent(concat!("headwater/", env!("CARGO_PKG_VERSION")))
                    .build()
            })
            .with_context(|| {
                format!("the HTTP client of {setting} cannot start: does this machine have CA certificates?")
            })?;

        if reqwest::Url::parse(url.reveal()).is_err() {
            bail!("{setting} is not a valid address; copy it again");
        }
        Ok(Endpoint {
            http,
            url: url.clone(),
            header: None,
            has_proxy: proxy.is_some(),
        })
    }

    /// Adds a header that the user configured, by name and value.
    pub fn with_header(mut self, header: Option<&(String, Secret)>) -> anyhow::Result<Self> {
        let Some((name, value)) = header else { return Ok(self) };
        let unusable = "alerts.webhookHeader is not a valid header; write NAME: VALUE";
        let name = HeaderName::from_bytes(name.as_bytes()).context(unusable)?;
        let mut value = HeaderValue::from_str(value.reveal()).context(unusable)?;
        value.set_sensitive(true);
        self.header = Some((name, value));
        Ok(self)
    }

    /// Sends one message. `explain` explains an answer other than success.
    pub fn post<T: Serialize>(
        &self,
        message: &T,
        explain: fn(&Answer) -> String,
    ) -> impl Future<Output = Result<(), NotifyError>> + Send + use<T> {
        let json = serde_json::to_vec(message);
        let http = self.http.clone();
        let url = self.url.clone();
        let header = self.header.clone();
        let has_proxy = self.has_proxy;

        async move {
            let mut request = http
                .current()
                .await
                .post(url.reveal())
                .header(CONTENT_TYPE, "application/json");
            if let Some((name, value)) = header {
                request = request.header(name, value);
            }

            let json = json.map_err(|error| format!("the message cannot be written as JSON: {error}"))?;
            let mut answer = request.body(json).send().await.map_err(|error| {
                let may_be_the_proxy = has_proxy && error.is_connect();
                let reason = with_advice(&innermost(&error.without_url()));
                if may_be_the_proxy {
                    format!("through the proxy in alerts.webhookProxy: {reason}")
                } else {
                    reason
                }
            })?;

            let status = answer.status();
            if status.is_success() {
                return Ok(());
            }
            if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
                return Err(with_advice("proxy authorization required").into());
            }

            let pause = answer
                .headers()
                .get(RETRY_AFTER)
                .and_then(|value| value.to_str().ok()?.parse().ok());
            let mut text = Vec::new();
            while let Ok(Some(part)) = answer.chunk().await {
                text.extend_from_slice(&part);
                if text.len() > ANSWER_MAX_BYTES {
                    text.clear();
                    break;
                }
            }

            Err(NotifyError {
                why: explain(&Answer::new(status, &String::from_utf8_lossy(&text))),
                pause: pause.map(Duration::from_secs),
                // Bad Request, Content Too Large and Unprocessable Content are about this message, and not about the channel.
                is_rejection: matches!(status.as_u16(), 400 | 413 | 422),
            })
        }
    }
}

/// A cause, with a fix if one is known.
pub fn with_advice(cause: &str) -> String {
    let fix = match cause {
        cause if cause.to_lowercase().contains("expired") => "it needs a new certificate",
        cause if cause.contains("certificate") => {
            "add its CA to net.tls.caFile or to those of the system, and use the host name of its certificate"
        }
        cause if cause.contains("proxy auth") => "write http://USER:PASSWORD@HOST:PORT in alerts.webhookProxy",
        cause if cause.contains("tunnel error") => "the proxy refuses this connection, or is not a proxy",
        cause if cause.contains("corrupt message") => "it may not use TLS: write http:// instead of https://",
        cause => return cause.to_owned(),
    };
    format!("{cause}: {fix}")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn endpoint(url: &str, proxy: Option<&str>) -> Endpoint {
        Endpoint::new(
            "alerts.webhook",
            &Secret::new(url),
            proxy.map(Secret::new).as_ref(),
            &Watched::fixed(None),
        )
        .unwrap()
    }

    fn why(answer: &Answer) -> String {
        answer.status.to_string()
    }

    /// Sends a message to a listener that answers with `status`. Returns the head that the listener received, in lower case,
    /// and the result of the endpoint.
    async fn exchange(endpoint: &Endpoint, listener: &TcpListener, status: &str) -> (String, Result<(), NotifyError>) {
        let listening = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
                assert!(stream.read_buf(&mut head).await.unwrap() > 0);
            }
            let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap().to_lowercase()
        };
        futures::join!(listening, endpoint.post(&(), why))
    }

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[tokio::test]
    async fn a_webhook_is_called_by_way_of_the_proxy_that_the_settings_name() {
        let ((way, by), (_unheard, hook)) = (listen().await, listen().await);
        let by = format!("http://u:secret%40@{by}");
        let plain = endpoint(&format!("http://{hook}/alerts"), Some(&by));
        let (head, outcome) = exchange(&plain, &way, "204 No Content").await;
        assert!(
            head.starts_with(&format!("post http://{hook}/alerts http/1.1")),
            "{head}"
        );
        // This is u:secret@ in Base64.
        assert!(head.contains("proxy-authorization: basic dtpzzwnyzxra"), "{head}");
        assert_eq!(outcome, Ok(()));
        let secured = endpoint(&format!("https://{hook}/alerts"), Some(&by));
        for (webhook, begin) in [(&plain, "post "), (&secured, "connect ")] {
            let (head, outcome) = exchange(webhook, &way, "407 Proxy Authentication Required").await;
            let fault = outcome.unwrap_err().why;
            assert!(head.starts_with(begin), "{head}");
            assert!(fault.contains("USER:PASSWORD") && !fault.contains("secret"), "{fault}");
        }
        drop(way);
        let fault = plain.post(&(), why).await.unwrap_err().why;
        assert!(
            fault.contains("alerts.webhookProxy") && !fault.contains("secret"),
            "{fault}"
        );
    }

    /// Runs itself again in a process with a proxy in the environment, since tests of one process share its variables.
    #[tokio::test]
    async fn a_proxy_of_the_environment_gets_nothing() {
        if std::env::var_os("http_proxy").is_some() {
            let (hook, at) = listen().await;
            let webhook = endpoint(&format!("http://{at}/alerts"), None);
            let (head, outcome) = exchange(&webhook, &hook, "200 OK").await;
            assert!(head.starts_with("post /alerts ") && outcome.is_ok(), "{head}");
            return;
        }
        let (_unheard, by) = listen().await;
        let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
        again.args(["--exact", "http::tests::a_proxy_of_the_environment_gets_nothing"]);
        for name in ["http_proxy", "HTTP_PROXY", "ALL_PROXY"] {
            again.env(name, format!("http://{by}"));
        }
        let ended = again
            .env_remove("no_proxy")
            .env_remove("NO_PROXY")
            .output()
            .await
            .unwrap();
        let text = String::from_utf8_lossy(&ended.stdout);
        assert!(ended.status.success() && text.contains("1 passed"), "{text}");
    }

    #[test]
    fn known_causes_are_shown_with_their_cure() {
        for (cause, fix) in [
            ("invalid peer certificate: UnknownIssuer", "net.tls.caFile"),
            ("invalid peer certificate: Expired", "new certificate"),
            ("received corrupt message of type InvalidContentType", "write http://"),
            ("proxy authorization required", "USER:PASSWORD"),
            ("Connection refused (os error 111)", "Connection refused (os error 111)"),
        ] {
            let reason = with_advice(cause);
            assert!(reason.starts_with(cause) && reason.contains(fix), "{reason}");
        }
    }
}

//! The HTTP client for buckets: its proxy, trusted certificates and time limits.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::Blocking;
use headwater_host::real::{Authorities, Watched, read_pem};
use headwater_model::limits::STORE_SLOWEST_BYTES_PER_SECOND;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::{Certificate, ClientBuilder, NoProxy, Proxy};

use super::retries::Retrying;

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// After this long without a byte of a response, the request counts as lost. Amazon responds within a second; a small
/// service with busy disks may take half a minute.
const SILENCE: Duration = Duration::from_secs(60);
/// The largest body that is sent in one request.
pub const BODY_MAX_BYTES: usize = 64 << 20;

/// The addresses of the cloud's metadata service: link-local addresses, Amazon's of IPv6, and Google's name for them.
/// It provides credentials, and is not reachable through a proxy.
const METADATA: &str = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";
/// Environment variables that give it another address: URLs, and hosts with or without a port.
const METADATA_VARIABLES: [&str; 7] = [
    "AWS_METADATA_ENDPOINT",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "IDENTITY_ENDPOINT",
    "MSI_ENDPOINT",
    "GCE_METADATA_HOST",
    "GCE_METADATA_ROOT",
    "GCE_METADATA_IP",
];

/// Whether the service is reached without TLS.
pub fn is_plain(endpoint: Option<&str>) -> bool {
    endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"))
}

/// Makes clients whose time limits grow with the length of what is sent and received.
#[derive(Clone, Debug)]
pub struct Connector {
    trusted: Authorities,
    /// Whether the system's certificates are not loaded: without TLS the client must work on a machine that has none.
    is_plain: bool,
    proxy: Option<Proxy>,
}

impl Connector {
    /// A connector for a service at `endpoint`.
    pub fn new(
        endpoint: Option<&str>,
        ca_file: Option<&Path>,
        proxy: Option<&str>,
        blocking: Arc<dyn Blocking>,
    ) -> Result<Connector, String> {
        let read = |file: &Path| {
            let failed = |error: &dyn std::fmt::Display| format!("caFile {}: {error}", file.display());
            let pem = read_pem(file).map_err(|error| failed(&error))?;
            Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))?;
            Ok::<_, String>(pem)
        };
        let trusted = match ca_file {
            None if is_plain(endpoint) => Watched::fixed(None),
            _ => Authorities::watch(ca_file, blocking, read)?,
        };

        let direct = hosts_without_proxy(super::environment::variable);
        let through = |url: &str| match Proxy::all(url) {
            Ok(proxy) => Ok(proxy.no_proxy(NoProxy::from_string(&direct))),
            // The error's own text could contain the password.
            Err(_) => Err("the proxy's address is invalid: write proxy=http://host:port".to_owned()),
        };

        Ok(Connector {
            trusted,
            is_plain: is_plain(endpoint),
            proxy: proxy.map(through).transpose()?,
        })
    }

    /// The options that `object_store` has to know, too.
    pub fn options(&self) -> ClientOptions {
        ClientOptions::new()
            .with_allow_http(self.is_plain)
            .with_connect_timeout(CONNECT_DEADLINE)
    }

    fn builder(&self, options: &ClientOptions, trusted: Vec<Certificate>) -> ClientBuilder {
        // `object_store` reaches the metadata service over plain HTTP, whatever the bucket's service uses.
        let may_be_plain = options.get_config_value(&ClientConfigKey::AllowHttp);
        let builder = ClientBuilder::new()
            .user_agent("headwater")
            .https_only(may_be_plain.as_deref() != Some("true"))
            .connect_timeout(CONNECT_DEADLINE)
            // With HTTP/2 all objects would share one connection and its flow control window.
            .http1_only()
            // The length of a response must be the length of the object, so it may not be compressed.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();

        let builder = if self.is_plain {
            builder.tls_certs_only(trusted)
        } else {
            builder.tls_certs_merge(trusted)
        };
        match self.proxy.clone() {
            Some(proxy) => builder.proxy(proxy),
            // Otherwise the client would use the proxy of the environment, which could see all requests.
            None => builder.no_proxy(),
        }
    }
}

/// The hosts that are reached directly although there is a proxy.
fn hosts_without_proxy(variable: impl Fn(&str) -> Option<String>) -> String {
    let named = METADATA_VARIABLES
        .into_iter()
        .filter_map(variable)
        .filter_map(|endpoint| {
            let rest = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, rest)| rest);
            let authority = rest.split(['/', '?']).next()?;
            let host = match authority.strip_prefix('[') {
                Some(address) => address.split(']').next()?,
                None => authority.split(':').next()?,
            };
            (!host.is_empty()).then(|| host.to_owned())
        });
    [METADATA.to_owned()]
        .into_iter()
        .chain(named)
        .collect::<Vec<_>>()
        .join(",")
}

/// How long a request with a body of this length may take until its response begins.
fn deadline(bytes: usize) -> Duration {
    SILENCE + Duration::from_secs(bytes as u64 / STORE_SLOWEST_BYTES_PER_SECOND)
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = self.clone();
        let options = options.clone();
        let clients = self.trusted.map(move |pem| {
            let trusted = Certificate::from_pem_bundle(pem.as_deref().unwrap_or_default())?;
            let builder = || connector.builder(&options, trusted.clone());
            Ok::<_, reqwest::Error>(TimedClients {
                // A response may take any time while its bytes keep coming.
                reading: HttpClient::new(builder().read_timeout(SILENCE).build()?),
                writing: HttpClient::new(builder().timeout(deadline(BODY_MAX_BYTES)).build()?),
            })
        });

        let clients = clients.map_err(|error| object_store::Error::Generic {
            store: "HTTP client",
            source: Box::new(error),
        })?;
        Ok(HttpClient::new(Retrying(HttpClient::new(WatchedClients(clients)))))
    }
}

/// The clients for the present certificate authorities.
#[derive(Debug)]
struct WatchedClients(Watched<TimedClients>);

#[async_trait]
impl HttpService for WatchedClients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.0.current().await.call(request).await
    }
}

/// One client for requests without a body and one for those with a body, since their time limits differ.
#[derive(Debug)]
struct TimedClients {
    reading: HttpClient,
    /// Its own time limit is that of the largest body.
    writing: HttpClient,
}

#[async_trait]
impl HttpService for TimedClients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let bytes = request.body().content_length();
        if bytes == 0 {
            return self.reading.execute(request).await;
        }
        let answered = tokio::time::timeout(deadline(bytes), self.writing.execute(request)).await;
        answered.unwrap_or_else(|late| Err(HttpError::new(HttpErrorKind::Timeout, late)))
    }
}

/// Whether the service's certificate was rejected.
pub fn is_certificate_error(error: &(dyn Error + 'static)) -> bool {
    innermost(error).to_string().contains("invalid peer certificate")
}

/// The first cause of an error. The outer errors only say that a request failed.
pub fn innermost<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, innermost)
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn the_machine_itself_is_never_asked_through_a_proxy() {
        let none = hosts_without_proxy(|_| None);
        assert_eq!(none, METADATA);
        let set = hosts_without_proxy(|name| match name {
            "AWS_METADATA_ENDPOINT" => Some("http://127.0.0.2:80/x".to_owned()),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some("http://[fd00:ec2::23]/v1".to_owned()),
            "GCE_METADATA_HOST" => Some("metadata:8080".to_owned()),
            _ => None,
        });
        assert_eq!(set, format!("{METADATA},127.0.0.2,fd00:ec2::23,metadata"));
    }

    /// A service that accepts a request and never responds.
    #[derive(Debug)]
    struct Silent;

    #[async_trait]
    impl HttpService for Silent {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            std::future::pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_body_has_more_time_than_a_small_one() {
        let silent = || HttpClient::new(Silent);
        let client = TimedClients {
            reading: silent(),
            writing: silent(),
        };
        for (bytes, seconds) in [(1, 60), (16 << 20, 188), (BODY_MAX_BYTES, 572)] {
            let began = Instant::now();
            let body = HttpRequestBody::from(bytes::Bytes::from(vec![0; bytes]));
            let fault = client.call(HttpRequest::new(body)).await.map(drop).unwrap_err();
            assert_eq!(fault.kind(), HttpErrorKind::Timeout);
            assert_eq!(began.elapsed().as_secs(), seconds, "{bytes}");
        }
    }
}

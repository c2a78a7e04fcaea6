//! POST requests over HTTP; the only file that uses `reqwest`.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use headwater_host::real::Watched;
use headwater_model::limits;

use crate::service_client::{Call, HttpTransport, InvalidService};
use crate::settings::AgentSettings;

/// An HTTP client with its pool of connections.
pub struct Http(Watched<reqwest::Client>);

impl Http {
    /// A client with the time limits of the settings.
    pub fn new(settings: &AgentSettings) -> Result<Http, InvalidService> {
        headwater_host::real::use_aws_lc();
        let uses_tls = settings.service.iter().any(|url| url.starts_with("https://"));
        let timeout = settings.request_timeout;

        let client = settings.authorities.map(move |pem| {
            let builder = reqwest::Client::builder();
            let builder = match (uses_tls, pem) {
                // Plain HTTP must work on a machine without any CA certificates.
                (false, _) => builder.tls_certs_only([]),
                (true, None) => builder,
                (true, Some(pem)) => builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem)?),
            };
            builder
                // Key and data must go only to the configured addresses, not to a proxy.
                .no_proxy()
                .pool_max_idle_per_host(limits::SERVICE_CALLS_AT_ONCE)
                .connect_timeout(Duration::from_secs(5))
                .timeout(timeout)
                .redirect(reqwest::redirect::Policy::none())
                .build()
        });

        client
            .map(Http)
            .map_err(|error| InvalidService::Client(describe(error)))
    }
}

#[async_trait]
impl HttpTransport for Http {
    async fn post(&self, call: Call) -> Result<(u16, Bytes), String> {
        let request = self.0.recent().post(&call.url).bearer_auth(&call.key);
        // A daemon reserves memory by the declared length, which reqwest cannot tell from a stream.
        let length = call.body.size();
        let chunks = stream::iter(call.body.chunks).map(Ok::<Bytes, !>);
        let response = request
            .header("content-type", call.content)
            .header("content-length", length)
            .body(reqwest::Body::wrap_stream(chunks))
            .send()
            .await
            .map_err(describe)?;

        let status = response.status().as_u16();
        let body = response.bytes().await.map_err(describe)?;
        Ok((status, body))
    }
}

/// The error with its causes, because reqwest has the useful part there. The URL is left out: it may hold secrets.
fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

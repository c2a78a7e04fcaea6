//! POST requests over HTTP; the only file that uses `reqwest`.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::limits;

use crate::service_client::{Call, HttpTransport, InvalidService};
use crate::settings::AgentSettings;

/// An HTTP client with its pool of connections.
pub struct Http(reqwest::Client);

impl Http {
    /// A client with the time limits of the settings.
    pub fn new(settings: &AgentSettings) -> Result<Http, InvalidService> {
        headwater_host::real::use_ring();
        let unusable = |e: reqwest::Error| InvalidService::Client(describe(e));
        let builder = reqwest::Client::builder();
        let secured = settings.service.iter().any(|url| url.starts_with("https://"));
        let builder = match (secured, &settings.ca_pem) {
            // Plain HTTP must work on a machine without any CA certificates.
            (false, _) => builder.tls_certs_only([]),
            (true, None) => builder,
            (true, Some(pem)) => builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem).map_err(unusable)?),
        };
        let client = builder
            // Key and data must go only to the configured addresses, not to a proxy.
            .no_proxy()
            .pool_max_idle_per_host(limits::SERVICE_CALLS_AT_ONCE)
            .connect_timeout(Duration::from_secs(5))
            .timeout(settings.request_timeout)
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(unusable)?;
        Ok(Http(client))
    }
}

#[async_trait]
impl HttpTransport for Http {
    async fn post(&self, call: Call) -> Result<(u16, Bytes), String> {
        let sent = self.0.post(&call.url).bearer_auth(&call.key);
        let response = sent
            .header("content-type", call.content)
            .body(call.body)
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

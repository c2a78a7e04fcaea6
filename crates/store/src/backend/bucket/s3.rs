//! Requests of the S3 API that `object_store` lacks. The crate signs them, so they use the key, the endpoint and the proxy of
//! all others.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpError, HttpRequest};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer};
use serde::de::DeserializeOwned;

use super::client::innermost;
use super::failure::{failure, short_reason};
use super::retries::is_transient;
use crate::objects::StoreError;

/// As long as S3 accepts any other signature.
const SIGNATURE_LASTS: Duration = Duration::from_secs(15 * 60);

/// A store in a bucket with the S3 API, with the versions of its objects.
#[derive(Clone)]
pub struct S3Bucket {
    /// Signs the requests.
    pub store: AmazonS3,
    /// Sends them; the simulation passes its own.
    pub http: HttpClient,
    /// Empty, or with a `/` at its end.
    pub prefix: String,
    /// Its URI without secrets.
    pub shown: String,
}

impl fmt::Debug for S3Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl S3Bucket {
    /// Reads an XML document about an object, or about the bucket.
    pub(super) async fn get_xml<T: DeserializeOwned>(
        &self,
        key: Option<&str>,
        query: &[(&str, &str)],
    ) -> Result<T, StoreError> {
        let options = SignedUrlOptions::new().with_query(query.iter().copied());
        let body = self.send(Method::GET, key, &options, "").await?;
        quick_xml::de::from_reader(&body[..])
            .map_err(|error| StoreError::unavailable(&self.shown, format!("its response is invalid: {error}")))
    }

    /// Sends one request. [`StoreError::Refused`] if the service rejects it. No error has the URL, which is a credential.
    pub(super) async fn send(
        &self,
        method: Method,
        key: Option<&str>,
        options: &SignedUrlOptions,
        body: &str,
    ) -> Result<Bytes, StoreError> {
        let name = key.unwrap_or(&self.shown);
        let path = key.map_or_else(Path::default, |key| Path::from(format!("{}{key}", self.prefix)));
        let url = self
            .store
            .signed_url_opts(method.clone(), &path, SIGNATURE_LASTS, options)
            .await;
        let url = url.map_err(|error| failure(name, &error))?;

        let mut request = HttpRequest::new(body.to_owned().into());
        *request.method_mut() = method;
        *request.uri_mut() = url
            .as_str()
            .parse()
            .map_err(|_| StoreError::refused(name, "its address is invalid"))?;
        request.headers_mut().clone_from(&options.signed_headers);

        let lost = |error: HttpError| StoreError::unavailable(name, innermost(&error));
        let response = self.http.execute(request).await.map_err(lost)?;
        let status = response.status();
        let answer = response.into_body().bytes().await.map_err(lost)?;
        if status.is_success() {
            return Ok(answer);
        }

        let answer = String::from_utf8_lossy(&answer);
        let reason = short_reason(&format!("{status} {answer}"));
        Err(match status.as_u16() {
            404 if !reason.contains("NoSuchBucket") => StoreError::NotFound(name.to_owned()),
            _ if is_transient(status, &answer) => StoreError::unavailable(name, reason),
            _ => StoreError::refused(name, reason),
        })
    }
}

/// Adds the permission that a request needs to its rejection.
pub(super) fn add_permission_hint(permission: &str) -> impl Fn(StoreError) -> StoreError {
    move |error| match error {
        StoreError::Refused { key, detail } => StoreError::refused(
            &key,
            format!("{detail} (the request needs the permission {permission})"),
        ),
        other => other,
    }
}

//! Opening a bucket from its URI.

use std::sync::Arc;

use headwater_host::{Blocking, Host, real};
use headwater_model::store_uri::{
    AzureStore, ChecksumKind, Conditions, GoogleStore, S3Store, ServerSideEncryption, StoreUri,
};
use jiff::Timestamp;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::HttpConnector;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

use super::client::{Connector, is_plain};
use super::environment::{settings, variable};
use super::{BucketObjects, S3Bucket, Service, credentials};
use crate::backend::open::Access;
use crate::backend::probe::{self, Fault};
use crate::layout;
use crate::objects::{Objects, StoreError};

/// The environment variables that other programs take a proxy from.
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

/// The end of the names of Amazon's directory buckets, which reject a listing that starts after a name.
const OF_DIRECTORY_BUCKET: &str = "--x-s3";

/// An open bucket.
pub struct OpenedBucket {
    /// Its objects.
    pub objects: Arc<dyn Objects>,
    /// What the probe has found, and `conditions=warn` accepts.
    pub fault: Option<Fault>,
}

/// Opens a bucket of a service with the S3 API. For writing, it checks that the bucket is writable and honours conditions.
pub async fn amazon(place: &S3Store, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let bucket = S3Bucket::connect(place, host).await?;
    let opened = match place.as_of {
        Some(at) => opened_as_of(bucket, at, access, host).await,
        None => {
            let objects = BucketObjects {
                takes_offsets: !place.bucket.ends_with(OF_DIRECTORY_BUCKET),
                ..BucketObjects::new(bucket.store, bucket.prefix)
            };
            opened(objects, access, place.conditions, host).await
        }
    };
    opened.map_err(|e| name_proxy(e, place.proxy.as_deref(), |name| std::env::var(name).ok()))
}

impl S3Bucket {
    /// Makes no request yet.
    pub async fn connect(place: &S3Store, host: &Host) -> Result<S3Bucket, StoreError> {
        real::use_ring();
        let (wanted, blocking) = (place.clone(), host.blocking.clone());
        host.blocking(move || amazon_client(&wanted, blocking)).await
    }
}

async fn opened_as_of(
    bucket: S3Bucket,
    at: Timestamp,
    access: Access,
    host: &Host,
) -> Result<OpenedBucket, StoreError> {
    if access != Access::Read {
        let detail = "a store with asOf is read-only: `headwater store copy --store URI --to NEW_URI` creates a writable store from it";
        return Err(StoreError::refused(&bucket.shown, detail));
    }
    // The listing would mix several moments of a bucket that is still written.
    if at.as_millisecond() > host.clock.now_ms() {
        return Err(StoreError::refused(
            &bucket.shown,
            format!("asOf={at} is in the future"),
        ));
    }
    let objects = BucketObjects {
        past: Some(bucket.objects_at(at).await?),
        ..BucketObjects::new(bucket.store, bucket.prefix)
    };
    Ok(OpenedBucket {
        objects: Arc::new(objects),
        fault: None,
    })
}

fn with_slash(prefix: &str) -> String {
    match prefix {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// Opens a bucket of Google Cloud Storage in the same way.
pub async fn google(place: &GoogleStore, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let (wanted, blocking) = (place.clone(), host.blocking.clone());
    real::use_ring();
    let client = host.blocking(move || google_client(&wanted, blocking)).await?;

    let objects = BucketObjects::new(client, with_slash(&place.prefix));
    let opened = opened(objects, access, place.conditions, host).await;
    opened.map_err(|e| name_proxy(e, place.proxy.as_deref(), |name| std::env::var(name).ok()))
}

/// Opens a container of Azure Blob Storage in the same way.
pub async fn azure(place: &AzureStore, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let (wanted, blocking) = (place.clone(), host.blocking.clone());
    real::use_ring();
    let client = host.blocking(move || azure_client(&wanted, blocking)).await?;

    let objects = BucketObjects::new(client, with_slash(&place.prefix));
    let opened = opened(objects, access, place.conditions, host).await;
    opened.map_err(|e| name_proxy(e, place.proxy.as_deref(), |name| std::env::var(name).ok()))
}

async fn opened(
    objects: BucketObjects,
    access: Access,
    conditions: Conditions,
    host: &Host,
) -> Result<OpenedBucket, StoreError> {
    let fault = match access {
        Access::Write => probe::admit(&objects, conditions, host).await?,
        // One request shows whether the address and the key are right.
        Access::Read | Access::Probe => match objects.get(layout::CLAIM).await {
            Ok(_) | Err(StoreError::NotFound(_)) => None,
            Err(error) => return Err(error),
        },
    };

    let looks_first = fault == Some(Fault::RejectsConditions);
    Ok(OpenedBucket {
        objects: Arc::new(BucketObjects { looks_first, ..objects }),
        fault,
    })
}

/// Adds to the error of a store that does not respond that the proxy of the environment is not used, if its URI names
/// none.
fn name_proxy(error: StoreError, proxy: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> StoreError {
    let is_set = |name: &&&str| variable(name).is_some_and(|value| !value.is_empty());
    match (error, PROXIES.iter().find(is_set)) {
        (StoreError::Unavailable { key, detail }, Some(name)) if proxy.is_none() => StoreError::Unavailable {
            key,
            detail: format!(
                "{detail}. The proxy in {name} is not used for stores: if the store can only be reached through it, \
                 add proxy=http://HOST:PORT to the store's URI"
            ),
        },
        (error, _) => error,
    }
}

/// The library repeats nothing: [`super::retries`] does.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

/// An endpoint with the bucket in its host name, where the crate expects it. The crate panics on an invalid address.
fn with_bucket(endpoint: &str, bucket: &str) -> Result<String, String> {
    let named = match endpoint.split_once("://") {
        Some((scheme, host)) if !host.starts_with(&format!("{bucket}.")) => format!("{scheme}://{bucket}.{host}"),
        _ => endpoint.to_owned(),
    };
    match reqwest::Url::parse(&named) {
        Ok(_) => Ok(named),
        Err(_) => Err(format!(
            "pathStyle=false puts the bucket into the host name, and {named} is not a valid address: remove \
             pathStyle=false, or give the endpoint by its name"
        )),
    }
}

fn amazon_client(place: &S3Store, blocking: Arc<dyn Blocking>) -> Result<S3Bucket, StoreError> {
    let shown = format!("s3://{}", place.bucket);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = settings("AWS_")
        .map_err(failed)?
        .into_iter()
        .fold(AmazonS3Builder::new(), |builder, (key, value)| {
            builder.with_config(key, value)
        })
        .with_bucket_name(&place.bucket)
        // Several services lack the request that deletes many objects, and this store deletes one at a time anyway.
        .with_disable_bulk_delete(true)
        .with_retry(no_retries());
    if let Some(region) = &place.region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = &place.endpoint {
        let endpoint = match place.path_style {
            Some(false) => with_bucket(endpoint, &place.bucket).map_err(failed)?,
            _ => endpoint.clone(),
        };
        // An S3 endpoint in the environment would take precedence over this one.
        builder = builder
            .with_endpoint(&endpoint)
            .with_config(AmazonS3ConfigKey::S3Endpoint, &endpoint);
    }
    let endpoint = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    let endpoint = endpoint.iter().find_map(|key| builder.get_config_value(key));
    // A bucket with object lock requires a checksum; some other services refuse headers that they do not know.
    let checksum = match place.checksum {
        Some(ChecksumKind::Crc64Nvme) => Some(Checksum::CRC64NVME),
        Some(ChecksumKind::Sha256) => Some(Checksum::SHA256),
        Some(ChecksumKind::None) => None,
        None => endpoint.is_none().then_some(Checksum::CRC64NVME),
    };
    if let Some(checksum) = checksum {
        builder = builder.with_checksum_algorithm(checksum);
    }
    // The library's keys for these settings have no public name.
    let encryption = [
        ("aws_server_side_encryption", place.sse.map(ServerSideEncryption::text)),
        ("aws_sse_kms_key_id", place.sse_kms_key_id.as_deref()),
    ];
    for (key, value) in encryption {
        if let Some(value) = value {
            let key = key.parse().map_err(|e: object_store::Error| failed(e.to_string()))?;
            builder = builder.with_config(key, value);
        }
    }
    if let Some(path_style) = place.path_style.or(place.endpoint.as_ref().map(|_| true)) {
        builder = builder.with_virtual_hosted_style_request(!path_style);
    }
    if let Some(found) = credentials::amazon(place, blocking.clone()).map_err(failed)? {
        builder = builder.with_credentials(found);
    }
    // TLS protects the body already; without it the signature must. SHA-256 of a pack takes as long as sending it.
    builder = builder.with_unsigned_payload(!is_plain(endpoint.as_deref()));
    let connector = Connector::new(
        endpoint.as_deref(),
        place.ca_file.as_deref(),
        place.proxy.as_deref(),
        blocking,
    );
    let connector = connector.map_err(failed)?;
    builder = builder.with_client_options(connector.options());
    let http = connector.connect(&connector.options());
    let built = builder.with_http_connector(connector).build();
    Ok(S3Bucket {
        store: built.map_err(|e| failed(e.to_string()))?,
        http: http.map_err(|e| failed(e.to_string()))?,
        prefix: with_slash(&place.prefix),
        shown: StoreUri::S3(place.clone()).to_string(),
    })
}

fn google_client(place: &GoogleStore, blocking: Arc<dyn Blocking>) -> Result<impl Service + use<>, StoreError> {
    let shown = format!("gs://{}", place.bucket);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = GoogleCloudStorageBuilder::new();
    if let Some(file) = variable("SERVICE_ACCOUNT") {
        builder = builder.with_service_account_path(file);
    }
    builder = settings("GOOGLE_")
        .map_err(failed)?
        .into_iter()
        .fold(builder, |builder, (key, value)| builder.with_config(key, value))
        .with_bucket_name(&place.bucket)
        .with_retry(no_retries());
    if let Some(endpoint) = &place.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    let (endpoint, ca_file) = (place.endpoint.as_deref(), place.ca_file.as_deref());
    let connector = Connector::new(endpoint, ca_file, place.proxy.as_deref(), blocking.clone()).map_err(failed)?;
    builder = builder
        .with_client_options(connector.options())
        .with_http_connector(connector);
    // The library would read the usual file only once. A service account in another variable takes precedence over it.
    let accounts = [GoogleConfigKey::ServiceAccount, GoogleConfigKey::ServiceAccountKey];
    let has_account = accounts.iter().any(|key| builder.get_config_value(key).is_some());
    let usual = variable("GOOGLE_APPLICATION_CREDENTIALS").filter(|_| !has_account);
    if let Some(file) = &place.credentials_file.clone().or(usual.map(Into::into)) {
        builder = credentials::google(builder, file, blocking).map_err(failed)?;
    }
    builder.build().map_err(|e| failed(e.to_string()))
}

fn azure_client(place: &AzureStore, blocking: Arc<dyn Blocking>) -> Result<impl Service + use<>, StoreError> {
    let shown = format!("az://{}", place.container);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = settings("AZURE_")
        .map_err(failed)?
        .into_iter()
        .fold(MicrosoftAzureBuilder::new(), |builder, (key, value)| {
            builder.with_config(key, value)
        })
        .with_container_name(&place.container)
        .with_retry(no_retries());
    if let Some(endpoint) = variable("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint);
    }
    if let Some(account) = &place.account {
        builder = builder.with_account(account);
    }
    if let Some(endpoint) = &place.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    if let Some(file) = &place.key_file {
        builder = builder.with_credentials(credentials::azure(file, blocking.clone()).map_err(failed)?);
    }
    let (endpoint, ca_file) = (place.endpoint.as_deref(), place.ca_file.as_deref());
    let connector = Connector::new(endpoint, ca_file, place.proxy.as_deref(), blocking).map_err(failed)?;
    builder = builder
        .with_client_options(connector.options())
        .with_http_connector(connector);
    builder.build().map_err(|e| failed(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_of_the_environment_is_named_where_a_store_does_not_answer() {
        let silent = || StoreError::unavailable("cluster", "operation timed out");
        let set = |name: &str| (name == "https_proxy").then(|| "http://ann:secret@proxy.example:3128".to_owned());
        let said = name_proxy(silent(), None, set).to_string();
        assert!(said.contains("https_proxy") && said.contains("proxy=http://"), "{said}");
        assert!(!said.contains("secret"), "{said}");
        for unchanged in [
            name_proxy(silent(), Some("http://p:1"), set),
            name_proxy(silent(), None, |_| None),
        ] {
            assert_eq!(unchanged.to_string(), silent().to_string());
        }
    }

    #[test]
    fn a_bucket_is_named_once_in_the_host() {
        let named = "https://backups.s3.example.com";
        assert_eq!(with_bucket("https://s3.example.com", "backups").unwrap(), named);
        assert_eq!(with_bucket(named, "backups").unwrap(), named);
        for address in ["http://127.0.0.1:9000", "http://[::1]:9000"] {
            assert!(with_bucket(address, "backups").unwrap_err().contains("pathStyle"));
        }
    }
}

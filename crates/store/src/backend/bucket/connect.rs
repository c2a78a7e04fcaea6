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
const DIRECTORY_BUCKET_SUFFIX: &str = "--x-s3";

/// An open bucket.
pub struct OpenedBucket {
    /// Its objects.
    pub objects: Arc<dyn Objects>,
    /// What the probe has found, and `conditions=warn` accepts.
    pub fault: Option<Fault>,
}

/// Opens a bucket of a service with the S3 API. For writing, it checks that the bucket is writable and honours conditions.
pub async fn amazon(uri: &S3Store, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let bucket = S3Bucket::connect(uri, host).await?;
    let opened = match uri.as_of {
        Some(at) => open_as_of(bucket, at, access, host).await,
        None => {
            let objects = BucketObjects {
                takes_offsets: !uri.bucket.ends_with(DIRECTORY_BUCKET_SUFFIX),
                ..BucketObjects::new(bucket.store, bucket.prefix)
            };
            open_checked(objects, access, uri.conditions, host).await
        }
    };
    opened.map_err(|error| add_proxy_hint(error, uri.proxy.as_deref(), |name| std::env::var(name).ok()))
}

impl S3Bucket {
    /// Makes no request yet.
    pub async fn connect(uri: &S3Store, host: &Host) -> Result<S3Bucket, StoreError> {
        real::use_aws_lc();
        let wanted = uri.clone();
        let blocking = host.blocking.clone();
        host.blocking(move || amazon_client(&wanted, blocking)).await
    }
}

async fn open_as_of(bucket: S3Bucket, at: Timestamp, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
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
pub async fn google(uri: &GoogleStore, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let wanted = uri.clone();
    let blocking = host.blocking.clone();
    real::use_aws_lc();
    let client = host.blocking(move || google_client(&wanted, blocking)).await?;

    let objects = BucketObjects::new(client, with_slash(&uri.prefix));
    let opened = open_checked(objects, access, uri.conditions, host).await;
    opened.map_err(|error| add_proxy_hint(error, uri.proxy.as_deref(), |name| std::env::var(name).ok()))
}

/// Opens a container of Azure Blob Storage in the same way.
pub async fn azure(uri: &AzureStore, access: Access, host: &Host) -> Result<OpenedBucket, StoreError> {
    let wanted = uri.clone();
    let blocking = host.blocking.clone();
    real::use_aws_lc();
    let client = host.blocking(move || azure_client(&wanted, blocking)).await?;

    let objects = BucketObjects::new(client, with_slash(&uri.prefix));
    let opened = open_checked(objects, access, uri.conditions, host).await;
    opened.map_err(|error| add_proxy_hint(error, uri.proxy.as_deref(), |name| std::env::var(name).ok()))
}

async fn open_checked(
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

    let emulates_conditions = fault == Some(Fault::RejectsConditions);
    Ok(OpenedBucket {
        objects: Arc::new(BucketObjects {
            emulates_conditions,
            ..objects
        }),
        fault,
    })
}

/// Adds to the error of a store that does not respond that the proxy of the environment is not used, if its URI names
/// none.
fn add_proxy_hint(error: StoreError, proxy: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> StoreError {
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

fn amazon_client(uri: &S3Store, blocking: Arc<dyn Blocking>) -> Result<S3Bucket, StoreError> {
    let shown = format!("s3://{}", uri.bucket);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = settings("AWS_")
        .map_err(failed)?
        .into_iter()
        .fold(AmazonS3Builder::new(), |builder, (key, value)| {
            builder.with_config(key, value)
        })
        .with_bucket_name(&uri.bucket)
        // Several services lack the request that deletes many objects, and this store deletes one at a time anyway.
        .with_disable_bulk_delete(true)
        .with_retry(no_retries());

    if let Some(region) = &uri.region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = &uri.endpoint {
        let endpoint = match uri.path_style {
            Some(false) => with_bucket(endpoint, &uri.bucket).map_err(failed)?,
            _ => endpoint.clone(),
        };
        // An S3 endpoint in the environment would take precedence over this one.
        builder = builder
            .with_endpoint(&endpoint)
            .with_config(AmazonS3ConfigKey::S3Endpoint, &endpoint);
    }
    let endpoint = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    let endpoint = endpoint.iter().find_map(|key| builder.get_config_value(key));

    // A bucket with object lock requires a checksum; some other services reject headers that they do not know.
    let checksum = match uri.checksum {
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
        ("aws_server_side_encryption", uri.sse.map(ServerSideEncryption::text)),
        ("aws_sse_kms_key_id", uri.sse_kms_key_id.as_deref()),
    ];
    for (key, value) in encryption {
        if let Some(value) = value {
            let key = key
                .parse()
                .map_err(|error: object_store::Error| failed(error.to_string()))?;
            builder = builder.with_config(key, value);
        }
    }

    if let Some(path_style) = uri.path_style.or(uri.endpoint.as_ref().map(|_| true)) {
        builder = builder.with_virtual_hosted_style_request(!path_style);
    }
    if let Some(found) = credentials::amazon(uri, blocking.clone()).map_err(failed)? {
        builder = builder.with_credentials(found);
    }
    // TLS protects the body already; without it the signature must. SHA-256 of a pack takes as long as sending it.
    builder = builder.with_unsigned_payload(!is_plain(endpoint.as_deref()));

    let connector = Connector::new(
        endpoint.as_deref(),
        uri.ca_file.as_deref(),
        uri.proxy.as_deref(),
        blocking,
    );
    let connector = connector.map_err(failed)?;
    builder = builder.with_client_options(connector.options());

    let http = connector.connect(&connector.options());
    let built = builder.with_http_connector(connector).build();
    Ok(S3Bucket {
        store: built.map_err(|error| failed(error.to_string()))?,
        http: http.map_err(|error| failed(error.to_string()))?,
        prefix: with_slash(&uri.prefix),
        shown: StoreUri::S3(uri.clone()).to_string(),
    })
}

fn google_client(uri: &GoogleStore, blocking: Arc<dyn Blocking>) -> Result<impl Service + use<>, StoreError> {
    let shown = format!("gs://{}", uri.bucket);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = GoogleCloudStorageBuilder::new();
    if let Some(file) = variable("SERVICE_ACCOUNT") {
        builder = builder.with_service_account_path(file);
    }
    builder = settings("GOOGLE_")
        .map_err(failed)?
        .into_iter()
        .fold(builder, |builder, (key, value)| builder.with_config(key, value))
        .with_bucket_name(&uri.bucket)
        // A batch would go to Google's JSON API, and this store deletes one object at a time anyway.
        .with_disable_bulk_delete(true)
        .with_retry(no_retries());
    if let Some(endpoint) = &uri.endpoint {
        builder = builder.with_base_url(endpoint);
    }

    let endpoint = uri.endpoint.as_deref();
    let ca_file = uri.ca_file.as_deref();
    let connector = Connector::new(endpoint, ca_file, uri.proxy.as_deref(), blocking.clone()).map_err(failed)?;
    builder = builder
        .with_client_options(connector.options())
        .with_http_connector(connector);

    // The library would read the usual file only once. A service account in another variable takes precedence over it.
    let accounts = [GoogleConfigKey::ServiceAccount, GoogleConfigKey::ServiceAccountKey];
    let has_account = accounts.iter().any(|key| builder.get_config_value(key).is_some());
    let usual_file = if has_account {
        None
    } else {
        variable("GOOGLE_APPLICATION_CREDENTIALS")
    };
    if let Some(file) = &uri.credentials_file.clone().or(usual_file.map(Into::into)) {
        builder = credentials::google(builder, file, blocking).map_err(failed)?;
    }
    builder.build().map_err(|error| failed(error.to_string()))
}

fn azure_client(uri: &AzureStore, blocking: Arc<dyn Blocking>) -> Result<impl Service + use<>, StoreError> {
    let shown = format!("az://{}", uri.container);
    let failed = |detail: String| StoreError::refused(&shown, detail);
    let mut builder = settings("AZURE_")
        .map_err(failed)?
        .into_iter()
        .fold(MicrosoftAzureBuilder::new(), |builder, (key, value)| {
            builder.with_config(key, value)
        })
        .with_container_name(&uri.container)
        .with_retry(no_retries());

    if let Some(endpoint) = variable("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint);
    }
    if let Some(account) = &uri.account {
        builder = builder.with_account(account);
    }
    if let Some(endpoint) = &uri.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    if let Some(file) = &uri.key_file {
        builder = builder.with_credentials(credentials::azure(file, blocking.clone()).map_err(failed)?);
    }

    let endpoint = uri.endpoint.as_deref();
    let ca_file = uri.ca_file.as_deref();
    let connector = Connector::new(endpoint, ca_file, uri.proxy.as_deref(), blocking).map_err(failed)?;
    builder = builder
        .with_client_options(connector.options())
        .with_http_connector(connector);
    builder.build().map_err(|error| failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_of_the_environment_is_named_where_a_store_does_not_answer() {
        let silent = || StoreError::unavailable("cluster", "operation timed out");
        let set = |name: &str| (name == "https_proxy").then(|| "http://ann:secret@proxy.example:3128".to_owned());
        let said = add_proxy_hint(silent(), None, set).to_string();
        assert!(said.contains("https_proxy") && said.contains("proxy=http://"), "{said}");
        assert!(!said.contains("secret"), "{said}");
        for unchanged in [
            add_proxy_hint(silent(), Some("http://p:1"), set),
            add_proxy_hint(silent(), None, |_| None),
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

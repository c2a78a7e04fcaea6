//! Objects in a bucket of Amazon S3 and compatible services, of Google Cloud Storage, or in a container of Azure Blob
//! Storage. Only this folder uses the crate `object_store`.
//!
//! The promises of [`Objects`] hold because the service acknowledges only what is durable, because reads and listings
//! see every acknowledged write, and because a condition (`If-None-Match: *`; Google's `x-goog-if-generation-match: 0`)
//! lets one of several writers win. Some services do not honour the condition, so [`super::probe`] tests it when a
//! store is opened.
//!
//! The client repeats requests that were throttled or refused for a moment, and this module those that were interrupted.
//! If the first attempt of a `put_new` took effect, the repeated one returns `Exists`, as it does when the caller repeats
//! it; existing bytes are never replaced.

mod client;
mod connect;
mod credentials;
mod locks;
mod s3;
mod versions;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload, WriteMultipart};

use client::{BODY_MAX_BYTES, innermost, is_of_certificate};
pub use connect::{OpenedBucket, amazon, azure, google};
pub use locks::{Extension, LockRule};
pub use s3::S3Bucket;
pub use versions::{Histories, Version, VersionListing};

use crate::objects::{ObjectMeta, Objects, Put, StoreError, check_key, check_prefix, check_range};

/// How often `put_new` retries after a conflict with another writer of the same key that did not write after all.
const CONFLICTS: usize = 5;
/// Pauses before an interrupted request is repeated.
const PAUSES: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_millis(200),
    Duration::from_millis(800),
];
/// Larger objects are uploaded in parts of this size, several at once.
const PART_BYTES: usize = 16 << 20;
const PARTS_AT_ONCE: usize = 4;
/// The most characters of a service's error message that are passed on.
const MESSAGE_MAX_CHARS: usize = 400;

/// A bucket, or a prefix of it.
pub struct BucketObjects {
    store: Arc<dyn ObjectStore>,
    /// Empty, or with a `/` at its end.
    prefix: String,
    /// Whether `put_new` checks for the object and then writes, for a service without conditions: safe only with a
    /// single daemon.
    looks_first: bool,
    /// For a bucket that is read as of a time: the version and the length of each object that it had then.
    past: Option<BTreeMap<String, (String, u64)>>,
}

impl BucketObjects {
    fn path(&self, key: &str) -> Result<Path, StoreError> {
        check_key(key)?;
        Path::parse(format!("{}{key}", self.prefix)).map_err(|e| StoreError::refused(key, e))
    }

    /// The version to read, with its length; `None` for the current one.
    fn version(&self, key: &str) -> Result<Option<&(String, u64)>, StoreError> {
        let found = self.past.as_ref().map(|past| past.get(key));
        found
            .map(|version| version.ok_or_else(|| StoreError::NotFound(key.to_owned())))
            .transpose()
    }

    fn reading(&self, key: &str) -> Result<GetOptions, StoreError> {
        Ok(GetOptions::new().with_version(self.version(key)?.map(|(id, _)| id)))
    }

    async fn put_in_parts(&self, path: &Path, bytes: Bytes) -> Result<(), Error> {
        let upload = self.store.put_multipart(path).await?;
        let mut writing = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        let mut rest = bytes;
        while !rest.is_empty() {
            if let Err(error) = writing.wait_for_capacity(PARTS_AT_ONCE).await {
                // The uploaded parts are not an object yet; the bucket's lifecycle rules remove them.
                let _ = writing.abort().await;
                return Err(error);
            }
            writing.put(rest.split_to(PART_BYTES.min(rest.len())));
        }
        writing.finish().await.map(drop)
    }

    async fn read(&self, key: &str, path: &Path) -> Result<Bytes, StoreError> {
        let found = self
            .store
            .get_opts(path, self.reading(key)?)
            .await
            .map_err(|e| failure(key, &e))?;
        let size = found.meta.size;
        let bytes = found.bytes().await.map_err(|e| failure(key, &e))?;
        if bytes.len() as u64 == size {
            return Ok(bytes);
        }
        let detail = format!("only {} of its {size} bytes were received", bytes.len());
        Err(StoreError::unavailable(key, detail))
    }

    async fn read_range(&self, key: &str, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
        if range.start >= range.end {
            check_range(key, &range, self.head(key, path).await?)?;
            return Ok(Bytes::new());
        }
        let options = self.reading(key)?.with_range(Some(range.clone()));
        let read = async { self.store.get_opts(path, options).await?.bytes().await };
        let error = match read.await {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => return Ok(bytes),
            Ok(bytes) => StoreError::unavailable(
                key,
                format!("{} bytes were received for the range {range:?}", bytes.len()),
            ),
            Err(error) => failure(key, &error),
        };
        if matches!(error, StoreError::NotFound(_)) {
            return Err(error);
        }
        // Services report an invalid range in different ways, and some return the part that exists.
        check_range(key, &range, self.head(key, path).await?)?;
        Err(error)
    }

    async fn list_prefix(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        if let Some(past) = &self.past {
            let below = past
                .range(prefix.to_owned()..)
                .take_while(|(key, _)| key.starts_with(prefix));
            return Ok(below
                .map(|(key, &(_, size))| ObjectMeta { key: key.clone(), size })
                .collect());
        }
        // The crate lists whole folders; other objects in this one are ignored.
        let folder = prefix.rsplit_once('/').map_or("", |(folder, _)| folder);
        let folder = Path::parse(format!("{}{folder}", self.prefix)).map_err(|e| StoreError::refused(prefix, e))?;
        let listed = self.store.list(Some(&folder)).try_filter_map(|meta| {
            let key = meta.location.as_ref().strip_prefix(self.prefix.as_str());
            let key = key.filter(|key| key.starts_with(prefix)).map(str::to_owned);
            std::future::ready(Ok(key.map(|key| ObjectMeta { key, size: meta.size })))
        });
        let mut listed: Vec<_> = listed.try_collect().await.map_err(|e| match failure(prefix, &e) {
            StoreError::NotFound(key) => StoreError::unavailable(&key, "the bucket cannot be listed"),
            other => other,
        })?;
        listed.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(listed)
    }

    async fn head(&self, key: &str, path: &Path) -> Result<u64, StoreError> {
        if let Some((_, size)) = self.version(key)? {
            return Ok(*size);
        }
        Ok(self.store.head(path).await.map_err(|e| failure(key, &e))?.size)
    }
}

/// Repeats a request after each of the [`PAUSES`], as long as it fails with an error that `may_pass`.
async fn repeated<T, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(
    request: impl Fn() -> F,
    may_pass: impl Fn(&E) -> bool,
) -> Result<T, E> {
    for pause in PAUSES {
        match request().await {
            Err(error) if may_pass(&error) => tracing::debug!(%error, "repeating a request"),
            other => return other,
        }
        tokio::time::sleep(pause).await;
    }
    request().await
}

/// Repeats interrupted reads: the client repeats failed requests, but not responses that end early.
async fn again<'a, T>(read: impl Fn() -> BoxFuture<'a, Result<T, StoreError>>) -> Result<T, StoreError> {
    repeated(read, |error| matches!(error, StoreError::Unavailable { .. })).await
}

/// Repeats a write whose connection was reset, which the client does only for requests that it takes for idempotent. MinIO
/// closes a connection without notice after a failed condition, so the next request on it meets that.
async fn uninterrupted<T, F: Future<Output = Result<T, Error>>>(write: impl Fn() -> F) -> Result<T, Error> {
    repeated(write, |error| is_interrupted(error)).await
}

fn is_interrupted(error: &(dyn std::error::Error + 'static)) -> bool {
    match error.downcast_ref::<HttpError>() {
        Some(error) => matches!(error.kind(), HttpErrorKind::Interrupted | HttpErrorKind::Unknown),
        None => error.source().is_some_and(is_interrupted),
    }
}

fn failure(key: &str, error: &Error) -> StoreError {
    let message = error.to_string();
    let has = |codes: [&str; 4]| codes.iter().any(|code| message.contains(code));
    let denied = || {
        let detail = format!("permission denied for the store's credentials: {}", shortened(&message));
        StoreError::unavailable(key, detail)
    };
    match error {
        Error::NotFound { .. } if message.contains("NoSuchBucket") || message.contains("ContainerNotFound") => {
            StoreError::unavailable(key, "the bucket does not exist: create it, or correct the store's URI")
        }
        Error::NotFound { .. } => StoreError::NotFound(key.to_owned()),
        _ if message.contains("InvalidObjectState") || message.contains("BlobArchived") => {
            let detail =
                "it was moved to an archive class: restore it there, and remove the lifecycle rule that moved it";
            StoreError::unavailable(key, detail)
        }
        _ if message.contains("RequestTimeTooSkewed") => {
            StoreError::unavailable(key, "this machine's clock is off by more than 15 minutes: set it")
        }
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => denied(),
        _ if has(["QuotaExceeded", "StorageFull", "InsufficientStorage", "EntityTooLarge"]) => {
            StoreError::Full(key.to_owned())
        }
        // The library gives the error of a listing no kind.
        _ if message.contains("403 Forbidden") || message.contains("401 Unauthorized") => denied(),
        _ if is_of_certificate(error) => {
            let cure = "add caFile=PATH with the CA certificate to the store's URI, and use the host name in it";
            StoreError::unavailable(key, format!("{}: {cure}", innermost(error)))
        }
        _ => match innermost(error).to_string() {
            cause if message.contains(&cause) => StoreError::unavailable(key, shortened(&message)),
            cause => StoreError::unavailable(key, format!("{}: {}", shortened(&message), shortened(&cause))),
        },
    }
}

/// The reason in a service's error message, which is at its end; the beginning of the message if it has none.
fn shortened(message: &str) -> String {
    let between = |name: &str| {
        let (_, rest) = message.split_once(&format!("<{name}>"))?;
        rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
    };
    let reason = match (between("Code"), between("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ => message.to_owned(),
    };
    reason
        .chars()
        .filter(|c| !c.is_control())
        .take(MESSAGE_MAX_CHARS)
        .collect()
}

#[async_trait]
impl Objects for BucketObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        let path = self.path(key)?;
        if self.looks_first {
            return match self.head(key, &path).await {
                Ok(_) => Ok(Put::Exists),
                Err(StoreError::NotFound(_)) => self.put(key, bytes).await.map(|()| Put::Created),
                Err(error) => Err(error),
            };
        }
        for _ in 0..CONFLICTS {
            let create = || {
                self.store
                    .put_opts(&path, PutPayload::from_bytes(bytes.clone()), PutMode::Create.into())
            };
            match uninterrupted(create).await {
                Ok(_) => return Ok(Put::Created),
                Err(Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(failure(key, &error)),
            }
            // Another writer may only be about to write the object: check whether it did.
            match self.head(key, &path).await {
                Ok(_) => return Ok(Put::Exists),
                Err(StoreError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(StoreError::unavailable(
            key,
            "other processes keep writing and removing it",
        ))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let path = self.path(key)?;
        let put = match bytes.len() {
            0..=BODY_MAX_BYTES => self.store.put(&path, PutPayload::from_bytes(bytes)).await.map(drop),
            _ => uninterrupted(|| self.put_in_parts(&path, bytes.clone())).await,
        };
        put.map_err(|e| failure(key, &e))
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        let path = self.path(key)?;
        again(|| self.read(key, &path).boxed()).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let path = self.path(key)?;
        again(|| self.read_range(key, &path, range.clone()).boxed()).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        check_prefix(prefix)?;
        again(|| self.list_prefix(prefix).boxed()).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let path = self.path(key)?;
        match uninterrupted(|| self.store.delete(&path)).await {
            Err(Error::NotFound { .. }) | Ok(()) => Ok(()),
            Err(error) => Err(failure(key, &error)),
        }
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        let path = self.path(key)?;
        again(|| self.head(key, &path).boxed()).await
    }

    fn bills_requests(&self, _key: &str) -> bool {
        true
    }
}

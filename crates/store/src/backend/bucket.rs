//! Objects in a bucket of Amazon S3 and compatible services, of Google Cloud Storage, or in a container of Azure Blob
//! Storage. Only this directory uses the crate `object_store`.
//!
//! The promises of [`Objects`] hold because the service acknowledges only what is durable, because reads and listings
//! see every acknowledged write, and because a condition (`If-None-Match: *`; Google's `x-goog-if-generation-match: 0`)
//! lets one of several writers win. Some services do not honour the condition, so [`super::probe`] tests it.

mod client;
mod connect;
mod credentials;
mod environment;
mod failure;
mod listing;
mod locks;
mod pages;
mod retries;
mod s3;
mod versions;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::list::PaginatedListStore;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload, WriteMultipart};

use client::BODY_MAX_BYTES;
pub use connect::{OpenedBucket, amazon, azure, google};
use failure::{failure, is_rejection, rejection};
pub use locks::{Extension, LockRule};
pub use s3::S3Bucket;
pub use versions::{Histories, Version, VersionListing};

use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError, check_key, check_prefix, check_range};

/// How often `put_new` retries after a conflict with another writer of the same key that did not write after all.
const CONFLICT_ATTEMPTS: usize = 5;
/// Larger objects are uploaded in parts of this size, several at once.
const PART_BYTES: usize = 16 << 20;
const PARTS_AT_ONCE: usize = 4;

/// The library's client of a service.
trait Service: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Service for T {}

/// A bucket, or a prefix of it.
pub struct BucketObjects {
    store: Arc<dyn Service>,
    /// Empty, or with a `/` at its end.
    prefix: String,
    /// Whether a listing can start after a name.
    takes_offsets: bool,
    /// Whether `put_new` checks for the object and then writes, for a service without conditions: safe only with a
    /// single daemon.
    emulates_conditions: bool,
    /// For a bucket that is read as of a time: the version and the length of each object that it had then.
    past: Option<BTreeMap<String, (String, u64)>>,
}

impl BucketObjects {
    fn new(store: impl Service, prefix: String) -> BucketObjects {
        BucketObjects {
            store: Arc::new(store),
            prefix,
            takes_offsets: true,
            emulates_conditions: false,
            past: None,
        }
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        check_key(key)?;
        Path::parse(format!("{}{key}", self.prefix)).map_err(|error| StoreError::refused(key, error))
    }

    /// The version to read, with its length; `None` for the current one.
    fn version(&self, key: &str) -> Result<Option<&(String, u64)>, StoreError> {
        let Some(past) = &self.past else { return Ok(None) };
        match past.get(key) {
            Some(version) => Ok(Some(version)),
            None => Err(StoreError::NotFound(key.to_owned())),
        }
    }

    fn get_options(&self, key: &str) -> Result<GetOptions, StoreError> {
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
            .get_opts(path, self.get_options(key)?)
            .await
            .map_err(|error| failure(key, &error))?;
        let size = found.meta.size;
        let bytes = found.bytes().await.map_err(|error| failure(key, &error))?;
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

        let options = self.get_options(key)?.with_range(Some(range.clone()));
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

    async fn head(&self, key: &str, path: &Path) -> Result<u64, StoreError> {
        if let Some((_, size)) = self.version(key)? {
            return Ok(*size);
        }
        Ok(self.store.head(path).await.map_err(|error| failure(key, &error))?.size)
    }
}

#[async_trait]
impl Objects for BucketObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        let path = self.path(key)?;
        if self.emulates_conditions {
            return match self.head(key, &path).await {
                Ok(_) => Ok(Put::Exists),
                Err(StoreError::NotFound(_)) => self.put(key, bytes).await.map(|()| Put::Created),
                Err(error) => Err(error),
            };
        }

        for _ in 0..CONFLICT_ATTEMPTS {
            let payload = PutPayload::from_bytes(bytes.clone());
            match self.store.put_opts(&path, payload, PutMode::Create.into()).await {
                Ok(_) => return Ok(Put::Created),
                Err(Error::AlreadyExists { .. }) => {}
                Err(error) => {
                    // A service may look at its retention rules or its quota before it looks at the condition.
                    let failed = failure(key, &error);
                    let may_exist = is_rejection(&error) || matches!(failed, StoreError::Full(_));
                    return if may_exist && self.head(key, &path).await.is_ok() {
                        Ok(Put::Exists)
                    } else {
                        Err(failed)
                    };
                }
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
            _ => match self.put_in_parts(&path, bytes.clone()).await {
                // The answer to the last request was lost, and its repetition finds the upload no more.
                Err(Error::NotFound { .. }) => self.put_in_parts(&path, bytes).await,
                put => put,
            },
        };

        match put {
            Err(error) if is_rejection(&error) && self.head(key, &path).await.is_ok() => Err(rejection(key, &error)),
            put => put.map_err(|error| failure(key, &error)),
        }
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.read(key, &self.path(key)?).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.read_range(key, &self.path(key)?, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        check_prefix(prefix)?;
        self.list_prefix(prefix, part).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let path = self.path(key)?;
        match self.store.delete(&path).await {
            Err(Error::NotFound { .. }) | Ok(()) => Ok(()),
            // Credentials that have expired are rejected too, but they cannot read either.
            Err(error) if is_rejection(&error) => match self.head(key, &path).await {
                Ok(_) => Err(rejection(key, &error)),
                Err(StoreError::NotFound(_)) => Ok(()),
                Err(_) => Err(failure(key, &error)),
            },
            Err(error) => Err(failure(key, &error)),
        }
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.head(key, &self.path(key)?).await
    }

    fn bills_requests(&self, _key: &str) -> bool {
        true
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
        self.put_new(key, bytes).await
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    async fn make_durable(&self, _key: &str) -> Result<(), StoreError> {
        Ok(())
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}

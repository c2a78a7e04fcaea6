//! A backing store that seals what is written under its name, and opens what is read. Names and lengths stay visible;
//! lengths are reported as they are without the seal.
//!
//! To open a part of an object one must know where its last chunk ends. So the lengths of listed and written objects
//! are remembered; a length that is unknown or outdated is requested.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_host::Entropy;
use parking_lot::Mutex;

use super::format::{self, CHUNK, SALT, SealError, Span};
use super::secret::DataKey;
use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError, check_key};

/// The most lengths that are remembered, in about 40 bytes each; then all are forgotten and requested again.
const LENGTHS_MAX: usize = 1 << 20;

/// A backing store in which every object is sealed.
pub struct SealedObjects {
    objects: Arc<dyn Objects>,
    key: Arc<DataKey>,
    entropy: Arc<dyn Entropy>,
    /// Sealed lengths of objects with several chunks, by a hash of their names.
    lengths: Mutex<HashMap<u128, u64>>,
}

fn hash(name: &str) -> u128 {
    let hash = blake3::hash(name.as_bytes());
    hash.as_bytes().first_chunk().map_or(0, |b| u128::from_le_bytes(*b))
}

impl SealedObjects {
    /// Objects that are sealed with `key`.
    pub fn new(objects: Arc<dyn Objects>, key: Arc<DataKey>, entropy: Arc<dyn Entropy>) -> SealedObjects {
        SealedObjects {
            objects,
            key,
            entropy,
            lengths: Mutex::default(),
        }
    }

    fn seal(&self, name: &str, plain: &[u8]) -> Result<Bytes, StoreError> {
        let mut salt = [0; SALT];
        self.entropy.fill(&mut salt);
        format::seal(&self.key, name, &salt, plain).map_err(|error| StoreError::refused(name, error))
    }

    fn remember(&self, name: &str, sealed: u64) {
        if sealed <= CHUNK as u64 {
            return;
        }
        let mut lengths = self.lengths.lock();
        if lengths.len() >= LENGTHS_MAX {
            lengths.clear();
        }
        lengths.insert(hash(name), sealed);
    }

    fn remember_if_created(&self, name: &str, sealed: usize, put: Put) -> Put {
        if put == Put::Created {
            self.remember(name, sealed as u64);
        }
        put
    }

    fn remembered_length(&self, name: &str) -> Option<u64> {
        self.lengths.lock().get(&hash(name)).copied()
    }

    /// The present sealed length.
    async fn fetch_length(&self, name: &str) -> Result<u64, StoreError> {
        let sealed = self.objects.size(name).await?;
        self.remember(name, sealed);
        Ok(sealed)
    }

    async fn read_range(&self, name: &str, range: Range<u64>, sealed: u64) -> Result<Bytes, StoreError> {
        let plain = format::plain_len(sealed).ok_or_else(|| StoreError::damaged(name, SealError::Broken))?;
        if range.start > range.end || range.end > plain {
            let detail = format!(
                "bytes {} to {} were requested, but it has {plain}",
                range.start, range.end
            );
            return Err(StoreError::damaged(name, detail));
        }

        let span = Span::of(range, plain);
        let bytes = self.objects.get_range(name, span.at.clone()).await?;
        span.open(&self.key, name, &bytes)
            .map_err(|error| StoreError::damaged(name, error))
    }
}

#[async_trait]
impl Objects for SealedObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        let sealed = self.seal(key, &bytes)?;
        let len = sealed.len();
        let put = self.objects.put_new(key, sealed).await?;
        Ok(self.remember_if_created(key, len, put))
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        let sealed = self.seal(key, &bytes)?;
        let len = sealed.len();
        let put = self.objects.put_new_uncached(key, sealed, room).await?;
        Ok(self.remember_if_created(key, len, put))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let sealed = self.seal(key, &bytes)?;
        let len = sealed.len() as u64;
        self.lengths.lock().remove(&hash(key));
        self.objects.put(key, sealed).await?;
        self.remember(key, len);
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        let sealed = self.objects.get(key).await?;
        format::open(&self.key, key, &sealed).map_err(|error| StoreError::damaged(key, error))
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        check_key(key)?;
        if let Some(sealed) = self.remembered_length(key) {
            match self.read_range(key, range.clone(), sealed).await {
                // Another object may have this name now, of another length.
                Err(error @ StoreError::Damaged { .. }) => match self.fetch_length(key).await? {
                    found if found == sealed => return Err(error),
                    found => return self.read_range(key, range, found).await,
                },
                answer => return answer,
            }
        }

        let sealed = self.fetch_length(key).await?;
        self.read_range(key, range, sealed).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        let mut listed = self.objects.list_part(prefix, part).await?;
        for object in &mut listed {
            self.remember(&object.key, object.size);
            // What cannot be a sealed object has no content; reading it reports damage.
            object.size = format::plain_len(object.size).unwrap_or(0);
        }
        Ok(listed)
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.lengths.lock().remove(&hash(key));
        self.objects.delete(key).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        // As in a listing: what cannot be a sealed object has no content.
        Ok(format::plain_len(self.fetch_length(key).await?).unwrap_or(0))
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.remember(&object.key, format::sealed_len(object.size));
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.objects.make_durable(key).await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.objects.bills_requests(key)
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::keyed(self.key.block_ids())
    }
}

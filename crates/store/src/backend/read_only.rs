//! A store that rejects every change, whatever its key or its mount would allow.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};

/// Passes reads on, and nothing else.
pub struct ReadOnly(pub Arc<dyn Objects>);

/// The error for a change of a store that was opened to read.
pub(super) fn read_only_error(key: &str) -> StoreError {
    StoreError::refused(key, "it was opened read-only")
}

#[async_trait]
impl Objects for ReadOnly {
    async fn put_new(&self, key: &str, _: Bytes) -> Result<Put, StoreError> {
        Err(read_only_error(key))
    }

    async fn put(&self, key: &str, _: Bytes) -> Result<(), StoreError> {
        Err(read_only_error(key))
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.0.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.0.get_range(key, range).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        self.0.list_part(prefix, part).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        Err(read_only_error(key))
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.0.size(key).await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.0.bills_requests(key)
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
        self.put_new(key, bytes).await
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.0.note_size(object);
    }

    async fn make_durable(&self, _key: &str) -> Result<(), StoreError> {
        // Not passed on, because a directory store makes an object durable by writing it again. Only writers depend on
        // durability.
        Ok(())
    }

    fn naming(&self) -> BlockNaming {
        self.0.naming()
    }
}
